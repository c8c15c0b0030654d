// Binds a session id to a worker's name: the second half of the id is a hash of
// its first half and the name. The coordinator can therefore match a
// certificate with a session without a lookup, and a stolen session is of no
// use under another name.
#ifndef COMMON_SECURITY_SESSION_TAG_H_
#define COMMON_SECURITY_SESSION_TAG_H_

#include <string>

#include "absl/strings/str_cat.h"
#include "common/io/digest.h"

namespace diloco {

inline std::string TagSession(absl::string_view random,
                              absl::string_view worker) {
  const absl::string_view head = random.substr(0, 8);
  return absl::StrCat(
      head, Sha256(absl::StrCat(head, worker)).ToBytes().substr(0, 8));
}

inline bool IsSessionOf(absl::string_view session, absl::string_view worker) {
  return session == TagSession(session, worker);
}

}  // namespace diloco

#endif  // COMMON_SECURITY_SESSION_TAG_H_
