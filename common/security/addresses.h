// The IP addresses of the HOST:PORT targets that this process dials. They come
// from the system's resolver, as curl's do, and are remembered, so that a name
// server that is slow or away does not keep a client from reconnecting. All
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
  std::string error;  // Of the last lookup, which then left `list` as it was.
};

// Starts a lookup in the background, unless one is under way.
void StartLookup(const std::string& target);
// Returns what is known once no lookup is under way, or after `wait`.
Addresses AwaitAddresses(const std::string& target, absl::Duration wait);

// Moves `address` to the front.
void NoteAnswering(const std::string& target, const std::string& address);
// A connection to `address` has fallen silent. The second time in a row, the
// address moves to the back: it may accept connections that carry no data.
void NoteSilent(const std::string& target, const std::string& address);

}  // namespace diloco

#endif  // COMMON_SECURITY_ADDRESSES_H_
