// Selects BBR as a socket's congestion control. Unlike Linux's default, CUBIC,
// it does not slow down for the random packet loss of a long link.
#ifndef COMMON_BASE_BBR_H_
#define COMMON_BASE_BBR_H_

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

namespace diloco {

// Returns false if the host does not allow BBR. The socket still works then.
inline bool AskForBbr(int fd) {
  constexpr char kName[] = "bbr";
  return setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, kName, sizeof(kName)) == 0;
}

}  // namespace diloco

#endif  // COMMON_BASE_BBR_H_
