// The one loop that uploads an update to a coordinator's disk. It begins, sends
// chunks from where the coordinator stands, and asks for the verdict. It
// resumes after lost connections and restarts of the coordinator.
#ifndef COMMON_TRANSFER_BLOB_UPLOAD_H_
#define COMMON_TRANSFER_BLOB_UPLOAD_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "common/transfer/transfer.h"

namespace diloco {

struct UploadResult {
  v1::Verdict verdict = v1::VERDICT_UNSPECIFIED;  // ACCEPTED, LATE or REFUSED.
  std::string reason;
};

// Returns INVALID_ARGUMENT for a verdict that this build does not know as the
// end of an upload.
absl::StatusOr<UploadResult> FinalVerdict(v1::Verdict verdict,
                                          const std::string& reason);

// Returns the name of an upload in errors and logs.
std::string NameOfUpload(const v1::UpdateKey& key);

// Blocks until there is a verdict or a permanent error, or until `cancel` is
// set (CANCELLED). `value.bytes` and `value.digest` describe `file`. DATA_LOSS
// means that the coordinator twice found another digest, so the local file is
// damaged. On a long, fast link several connections carry the chunks in turn
// (line.h), if the coordinator allows it.
absl::StatusOr<UploadResult> UploadBlob(Transport* transport,
                                        const TransferOptions& options,
                                        CallerIdentity* identity,
                                        const v1::UpdateKey& key,
                                        const v1::UpdateValue& value,
                                        const ReadableFile& file,
                                        const TransferCancel& cancel);

}  // namespace diloco

#endif  // COMMON_TRANSFER_BLOB_UPLOAD_H_
