// Reads a run's text from the coordinator, behind all other downloads.
#ifndef COMMON_TRANSFER_TEXT_DOWNLOAD_H_
#define COMMON_TRANSFER_TEXT_DOWNLOAD_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/transfer/transfer.h"

namespace diloco {

// Returns the bytes of `request`, which may be any number, or fewer if the text
// ends first. Resumes after a cut for as long as that brings more bytes.
absl::StatusOr<std::string> DownloadText(Transport* transport,
                                         TransferOptions options,
                                         const v1::ReadTextRequest& request,
                                         const TransferCancel& cancel);

}  // namespace diloco

#endif  // COMMON_TRANSFER_TEXT_DOWNLOAD_H_
