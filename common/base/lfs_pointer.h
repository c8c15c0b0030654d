// Recognises the placeholder that git checks out when git-lfs is missing.
#ifndef COMMON_BASE_LFS_POINTER_H_
#define COMMON_BASE_LFS_POINTER_H_

#include "absl/status/status.h"
#include "absl/strings/match.h"
#include "absl/strings/string_view.h"

namespace diloco {

inline constexpr absl::string_view kLfsPointerStart = "version https://git-lfs";

// Returns INVALID_ARGUMENT if `head`, the first bytes of a file, shows that the
// file is a Git LFS pointer. The caller adds the file's name to the error.
inline absl::Status RefuseLfsPointer(absl::string_view head) {
  if (!absl::StartsWith(head, kLfsPointerStart)) return absl::OkStatus();
  return absl::InvalidArgumentError(
      "this is a Git LFS pointer, not the file itself: install git-lfs and run "
      "`git lfs pull` in its repository");
}

}  // namespace diloco

#endif  // COMMON_BASE_LFS_POINTER_H_
