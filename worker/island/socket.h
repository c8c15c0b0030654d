// A TCP socket that carries length-prefixed frames.
#ifndef WORKER_ISLAND_SOCKET_H_
#define WORKER_ISLAND_SOCKET_H_

#include <string>
#include <utility>

#include "absl/status/statusor.h"
#include "absl/time/time.h"

namespace diloco {

class Socket {
 public:
  explicit Socket(int fd = -1) : fd_(fd) {}
  Socket(Socket&& other) noexcept : fd_(other.Release()) {}
  Socket& operator=(Socket&& other) noexcept {
    std::swap(fd_, other.fd_);
    return *this;
  }
  ~Socket();

  // On 127.0.0.1 or on all interfaces. Port 0 picks a free one.
  static absl::StatusOr<Socket> Listen(bool loopback, int port);
  // Listens on a free port of one address.
  static absl::StatusOr<Socket> ListenAt(const std::string& host);
  // Listens for other machines that connect to `host`: on its address if that
  // is certain, and otherwise on all interfaces.
  static absl::StatusOr<Socket> ListenFor(const std::string& host, int port);
  static absl::StatusOr<Socket> Connect(const std::string& host, int port);
  absl::StatusOr<Socket> Accept(absl::Duration timeout) const;

  // A failure shows in Receive.
  void Send(absl::string_view frame) const;
  // DEADLINE_EXCEEDED when no byte arrives for `silence`.
  absl::StatusOr<std::string> Receive(absl::Duration silence,
                                      uint32_t limit = UINT32_MAX) const;

  // Returns whether enough bytes have arrived for a frame of this size.
  bool HasFrameOf(size_t size) const;

  struct Address {
    std::string host;
    int port = 0;
    bool loopback() const { return host == "::1" || host.starts_with("127."); }
  };
  Address LocalAddress() const;
  int Release() { return std::exchange(fd_, -1); }

 private:
  static absl::StatusOr<Socket> Bind(const std::string& host, int port);
  void SetOption(int level, int name, int value) const;
  void SetTimeout(int name, absl::Duration timeout) const;
  absl::Status Fill(char* out, size_t size) const;

  int fd_;
};

}  // namespace diloco

#endif  // WORKER_ISLAND_SOCKET_H_
