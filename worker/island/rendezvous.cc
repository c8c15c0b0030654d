#include "worker/island/rendezvous.h"

#include <algorithm>
#include <set>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/clock.h"
#include "common/base/host_name.h"
#include "common/base/logging.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "worker/island/admission.h"

namespace diloco {
namespace {

constexpr absl::Duration kRendezvousPoll = absl::Milliseconds(50);
constexpr uint32_t kHelloBytes = 1 << 16;
constexpr char kLoopback[] = "127.0.0.1";

// The first frame, in JSON. Only add optional fields, so that any two versions
// can report their difference.
struct Hello {
  int rank = 0;
  int ranks = 0;
  std::string host;
  std::map<std::string, std::string> settings;
  std::string problem;
  bool temporary = false;  // A restart may cure the problem.
};
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE_WITH_DEFAULT(Hello, rank, ranks, host,
                                                settings, problem, temporary)

// Absent if the rank has died since it was admitted.
std::optional<Hello> ReadHello(const Socket& socket) {
  try {
    return RankMessage::parse(
               socket.Receive(absl::Seconds(5), kHelloBytes).value_or(""))
        .get<Hello>();
  } catch (const RankMessage::exception&) {
    return std::nullopt;
  }
}

absl::Status Refuse(const Hello& hello, const std::string& why) {
  return absl::InvalidArgumentError(
      absl::StrCat("rank ", hello.rank, " on ", hello.host, ": ", why));
}

absl::Status Compare(const Hello& own, Hello other) {
  if (other.temporary)
    return absl::UnavailableError(Refuse(other, other.problem).message());
  if (!other.problem.empty()) return Refuse(other, other.problem);
  for (const auto& [key, value] : own.settings) {
    if (other.settings[key] == value) continue;
    return Refuse(
        other,
        absl::StrCat(key, " is \"", other.settings[key], "\", but \"", value,
                     "\" on rank 0; ",
                     key == "device"
                         ? "run one worker for each kind of GPU or CPU"
                         : "give all ranks the same version and settings"));
  }
  return absl::OkStatus();
}

// Returns an address of this host that all ranks can reach.
absl::StatusOr<std::string> GatherRanks(const Placement& place,
                                        const Socket& listener,
                                        const Hello& own,
                                        absl::Duration timeout,
                                        RankLinks& links) {
  RankAdmission admission(listener, place.secret);
  std::set<int> missing;
  for (int rank = 1; rank < own.ranks; ++rank) missing.insert(rank);
  std::string host = kLoopback;
  // A problem is reported only once all ranks are there to hear it.
  absl::Status problem = Compare(own, own);
  const Instant end = Clock::Real()->Now() + timeout;
  while (!missing.empty() && Clock::Real()->Now() < end) {
    if (ShutdownRequested()) return absl::CancelledError();
    std::optional<Socket> socket = admission.Next(kRendezvousPoll);
    const std::optional<Hello> hello =
        socket.has_value() ? ReadHello(*socket) : std::nullopt;
    if (!hello.has_value()) continue;
    if (!socket->LocalAddress().loopback()) host = socket->LocalAddress().host;
    links.Add(hello->rank, *std::move(socket));
    if (hello->ranks != own.ranks) {
      return Refuse(*hello,
                    absl::StrCat("it expects ", hello->ranks,
                                 " ranks, and rank 0 expects ", own.ranks,
                                 "; start the same number on every node"));
    }
    if (missing.erase(hello->rank) == 0) {
      return Refuse(*hello,
                    "another process has that rank; give each node its own "
                    "node rank, and each island its own MASTER_PORT");
    }
    problem.Update(Compare(own, *hello));
  }
  RETURN_IF_ERROR(problem);
  if (missing.empty()) return host;
  const Socket::Address here = listener.LocalAddress();
  return absl::UnavailableError(
      absl::StrCat("rank ", absl::StrJoin(missing, ", "),
                   " did not arrive within ", absl::FormatDuration(timeout),
                   " (island.timeout); check that it started, has this job's "
                   "secret, and can reach port ",
                   here.port, " of ",
                   here.loopback() || place.bridges ? here.host : own.host));
}

absl::StatusOr<GroupAddress> HostRanks(const Placement& place, const Hello& own,
                                       absl::Duration timeout, RankLinks& links,
                                       const PortExchange& exchange_port) {
  Socket listener(place.listener);
  if (place.listener < 0) {
    const int wanted = place.agent_store ? 0 : place.port;
    ASSIGN_OR_RETURN(listener, place.one_node
                                   ? Socket::Listen(/*loopback=*/true, wanted)
                                   : Socket::ListenFor(place.host, wanted));
  }
  if (place.agent_store)
    RETURN_IF_ERROR(
        exchange_port(place.host, place.port, listener.LocalAddress().port)
            .status());
  ASSIGN_OR_RETURN(const std::string host,
                   GatherRanks(place, listener, own, timeout, links));
  Socket store;
  if (!place.bridges) {
    ASSIGN_OR_RETURN(store, Socket::ListenAt(host));
  }
  const int port = place.bridges ? 0 : store.LocalAddress().port;
  for (int rank = 1; rank < place.ranks; ++rank)
    links.Send(rank, {{"op", "welcome"}, {"host", host}, {"port", port}});
  return GroupAddress{0,    place.ranks, host, port, store.Release(),
                      host, timeout};
}

absl::StatusOr<Socket> FindRankZero(const Placement& place,
                                    absl::Duration timeout,
                                    const PortExchange& exchange_port) {
  const std::string host = place.one_node ? kLoopback : place.host;
  const Instant end = Clock::Real()->Now() + timeout;
  do {
    int port = place.port;
    if (place.agent_store) {
      ASSIGN_OR_RETURN(port, exchange_port(place.host, place.port, 0));
    }
    absl::StatusOr<Socket> socket = Socket::Connect(host, port);
    absl::Status met = socket.ok() ? ProveSecret(*socket, place.secret, timeout)
                                   : socket.status();
    if (met.ok()) return socket;
    if (absl::IsInvalidArgument(met)) return met;
    if (Clock::Real()->Now() < end) continue;
    return absl::UnavailableError(absl::StrCat(
        "rank 0 did not arrive within ", absl::FormatDuration(timeout),
        " (island.timeout): ", host, " port ", port, ": ", met.message(),
        "; check that it started, and ",
        place.bridges ? "GLOO_SOCKET_IFNAME" : "MASTER_ADDR"));
  } while (!WaitForShutdown(kRendezvousPoll));
  return absl::CancelledError();
}

}  // namespace

absl::StatusOr<GroupAddress> Rendezvous(
    const Placement& place, absl::Duration timeout,
    const std::map<std::string, std::string>& settings,
    const absl::Status& ready, RankLinks& links,
    const PortExchange& exchange_port) {
  const Hello own = {place.rank,
                     place.ranks,
                     ShortHostName(),
                     settings,
                     std::string(ready.message()),
                     absl::IsUnavailable(ready)};
  DILOCO_LOG(INFO) << "joining the island rank=" << place.rank
                   << " ranks=" << place.ranks << " pid=" << getpid();
  if (place.rank == 0)
    return HostRanks(place, own, timeout, links, exchange_port);
  ASSIGN_OR_RETURN(Socket socket, FindRankZero(place, timeout, exchange_port));
  const Socket::Address here = socket.LocalAddress();
  socket.Send(RankMessage(own).dump(-1, ' ', false,
                                    RankMessage::error_handler_t::replace));
  links.Add(0, std::move(socket));
  const RankMessage welcome = links.Receive(0);
  const std::string host = welcome.at("host");
  return GroupAddress{place.rank, place.ranks,
                      host,       welcome.at("port"),
                      -1,         here.loopback() ? host : here.host,
                      timeout};
}

}  // namespace diloco
