#include "common/security/addresses.h"

#include <netdb.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <map>
#include <memory>
#include <thread>
#include <utility>

#include "absl/status/statusor.h"
#include "common/base/clock.h"
#include "common/base/host_port.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

struct AddressBook {
  struct Entry : Addresses {
    std::string answered, silent;  // The last address that did so.
  };
  Mutex mu;
  CondVar changed;
  std::map<std::string, Entry> entries ABSL_GUARDED_BY(mu);
};

AddressBook& TheBook() {
  static auto* const book = new AddressBook;
  return *book;
}

absl::StatusOr<std::vector<std::string>> LookUp(const std::string& target) {
  ASSIGN_OR_RETURN(const HostAndPort name, HostAndPort::Parse(target));
  addrinfo hints = {};
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* found = nullptr;
  const int failed = getaddrinfo(name.host.c_str(), nullptr, &hints, &found);
  if (failed != 0) return absl::UnavailableError(gai_strerror(failed));
  const std::unique_ptr<addrinfo, void (*)(addrinfo*)> owned(found,
                                                             freeaddrinfo);
  std::vector<std::string> list;
  for (const addrinfo* at = found; at != nullptr; at = at->ai_next) {
    std::array<char, NI_MAXHOST> ip = {};
    if (getnameinfo(at->ai_addr, at->ai_addrlen, ip.data(), ip.size(), nullptr,
                    0, NI_NUMERICHOST) != 0) {
      continue;
    }
    std::string address = HostAndPort{ip.data(), name.port}.ToString();
    if (std::ranges::count(list, address) == 0)
      list.push_back(std::move(address));
  }
  return list;
}

void MoveToFront(std::vector<std::string>& list, const std::string& address) {
  const auto found = std::ranges::find(list, address);
  if (found != list.end()) std::rotate(list.begin(), found, found + 1);
}

}  // namespace

void StartLookup(const std::string& target) {
  AddressBook& book = TheBook();
  MutexLock lock(&book.mu);
  if (std::exchange(book.entries[target].looking, true)) return;
  // Nothing can interrupt getaddrinfo, so nobody waits for this thread.
  std::thread([&book, target] {
    absl::StatusOr<std::vector<std::string>> found = LookUp(target);
    MutexLock lock(&book.mu);
    AddressBook::Entry& entry = book.entries[target];
    entry.looking = false;
    entry.error = std::string(found.status().message());
    if (found.ok()) entry.list = *std::move(found);
    if (!entry.answered.empty()) MoveToFront(entry.list, entry.answered);
    book.changed.SignalAll();
  }).detach();
}

Addresses AwaitAddresses(const std::string& target, absl::Duration wait) {
  const Instant end = Clock::Real()->Now() + wait;
  AddressBook& book = TheBook();
  MutexLock lock(&book.mu);
  const Addresses& entry = book.entries[target];
  while (entry.looking && Clock::Real()->Now() < end)
    book.changed.WaitFor(&book.mu, end - Clock::Real()->Now());
  return entry;
}

void NoteAnswering(const std::string& target, const std::string& address) {
  AddressBook& book = TheBook();
  MutexLock lock(&book.mu);
  AddressBook::Entry& entry = book.entries[target];
  entry.answered = address;
  MoveToFront(entry.list, address);
}

void NoteSilent(const std::string& target, const std::string& address) {
  AddressBook& book = TheBook();
  MutexLock lock(&book.mu);
  AddressBook::Entry& entry = book.entries[target];
  if (std::exchange(entry.silent, address) != address) return;
  const auto found = std::ranges::find(entry.list, address);
  if (found == entry.list.end()) return;
  std::rotate(found, found + 1, entry.list.end());
  entry.answered = entry.list.front();
}

}  // namespace diloco
