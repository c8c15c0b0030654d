// Downloads an immutable file from a coordinator by its digest, and resumes
// after failures. Workers fetch snapshots and changes with it, and
// `dilococtl export` a model.
#ifndef COMMON_TRANSFER_BLOB_DOWNLOAD_H_
#define COMMON_TRANSFER_BLOB_DOWNLOAD_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "common/io/digest.h"
#include "common/transfer/transfer.h"

namespace diloco {

// Returns the name of a download in errors and logs.
std::string NameOfDownload(const Digest& digest, const std::string& path);

// Blocks until the file is at `path`, complete and verified, or until there is
// a permanent error or `cancel` is set (CANCELLED). The file is not synced, so
// whoever finds it after a crash must verify it. Meanwhile its bytes are in
// `path`.part, and a later call continues from there.
//
// NOT_FOUND means that the coordinator no longer has it: resolve again.
// DATA_LOSS means that it arrived twice with another digest or size. `session`
// is empty for an operator's tools. On a long, fast link several connections
// carry ranges of it (line.h), which are still written in order.
absl::Status DownloadBlob(Transport* transport, const TransferOptions& options,
                          const std::string& session, const Digest& digest,
                          uint64_t bytes, const std::string& path,
                          const TransferCancel& cancel);

}  // namespace diloco

#endif  // COMMON_TRANSFER_BLOB_DOWNLOAD_H_
