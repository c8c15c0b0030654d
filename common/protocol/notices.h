// A worker looks for these words in a view's notice, to tell an idle run from a
// wait for a peer that is training. Coordinators of all releases write the
// first.
#ifndef COMMON_PROTOCOL_NOTICES_H_
#define COMMON_PROTOCOL_NOTICES_H_

#include "absl/strings/string_view.h"

namespace diloco {

inline constexpr absl::string_view kAwaitsWorkersNotice =
    " waits for more workers";
inline constexpr absl::string_view kNoShareNotice =
    "data.mixture gives this worker's files no share";

}  // namespace diloco

#endif  // COMMON_PROTOCOL_NOTICES_H_
