// Recognises the placeholder that git checks out when git-lfs is missing.
#ifndef COMMON_BASE_LFS_POINTER_H_
#define COMMON_BASE_LFS_POINTER_H_

#include "absl/status/status.h"
#include "absl/strings/match.h"
#include "absl/strings/string_view.h"

namespace diloco {

inline constexpr absl::string_view kLfsPointerStart = "version https://git-lfs";

// INVALID_ARGUMENT if `head`, the start of a file, is that of a pointer. The
// caller adds the file's name.
inline absl::Status RefuseLfsPointer(absl::string_view head) {
  if (!absl::StartsWith(head, kLfsPointerStart)) return absl::OkStatus();
  return absl::InvalidArgumentError(
      "this is a Git LFS pointer, not the file itself: install git-lfs and run "
      "`git lfs pull` in its repository");
}

}  // namespace diloco

#endif  // COMMON_BASE_LFS_POINTER_H_
