// Uploads and downloads of a run in a store. The coordinator signs the URLs,
// and the bytes go straight to and from the store. Both outlast failures of
// either.
#ifndef COMMON_TRANSFER_STORE_TRANSFER_H_
#define COMMON_TRANSFER_STORE_TRANSFER_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "common/transfer/blob_upload.h"

namespace diloco {

// The only loop that uploads an update to a store, with the contract of
// UploadBlob.
absl::StatusOr<UploadResult> UploadToStore(Transport* transport,
                                           const TransferOptions& options,
                                           CallerIdentity* identity,
                                           const v1::UpdateKey& key,
                                           const v1::UpdateValue& value,
                                           const ReadableFile& file,
                                           const TransferCancel& cancel);

// Works like DownloadBlob, and falls back on it for a file that is not in a
// store.
absl::Status DownloadFromStore(Transport* transport,
                               const TransferOptions& options,
                               const std::string& session, const Digest& digest,
                               uint64_t bytes, const std::string& path,
                               const TransferCancel& cancel);

}  // namespace diloco

#endif  // COMMON_TRANSFER_STORE_TRANSFER_H_
