// Resolves the HOST:PORT targets that this process connects to. Lookups use the
// system's resolver, as curl does, and their results are cached, so that a slow
// or unreachable name server does not keep a client from reconnecting. All
// functions are thread-safe.
#ifndef COMMON_SECURITY_ADDRESSES_H_
#define COMMON_SECURITY_ADDRESSES_H_

#include <string>
#include <vector>

#include "absl/time/time.h"

namespace diloco {

// A client waits this long for a lookup before it uses the addresses that it
// remembers, and for one address before it also dials the next (RFC 8305).
inline constexpr absl::Duration kHeadStart = absl::Milliseconds(250);

struct Addresses {
  // Each is IP:PORT or [IP]:PORT. The one that answered last comes first.
  std::vector<std::string> list;
  bool looking = false;  // A lookup is under way.
  // The last lookup's error, if any. A failed lookup leaves `list` as it was.
  std::string error;
};

// Starts a lookup in the background, unless one is under way.
void StartLookup(const std::string& target);
// Returns what is known once no lookup is under way, or after `wait`.
Addresses AwaitAddresses(const std::string& target, absl::Duration wait);

// Records that `address` has answered, which moves it to the front of the list.
void NoteAnswering(const std::string& target, const std::string& address);
// Records that a connection to `address` has gone silent. The second time in a
// row, the address moves to the back of the list, because it may be accepting
// connections that carry no data.
void NoteSilent(const std::string& target, const std::string& address);

}  // namespace diloco

#endif  // COMMON_SECURITY_ADDRESSES_H_
