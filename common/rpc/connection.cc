#include "common/rpc/connection.h"

#include <grpcpp/completion_queue.h>
#include <grpcpp/generic/generic_stub.h>

#include <algorithm>
#include <list>
#include <map>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "common/base/clock.h"
#include "common/rpc/status_codec.h"
#include "common/rpc/tls.h"
#include "common/security/addresses.h"
#include "common/security/http_proxy.h"

namespace diloco {
namespace {

// Waiting threads look this often whether they should stop.
constexpr absl::Duration kPollEvery = absl::Milliseconds(25);
// While another address keeps the attempt open, one that has refused is dialled
// again this soon: a standby may be about to listen there.
constexpr absl::Duration kRedialRefused = absl::Seconds(1);
// A silent address is dialled a second time after this long, because TCP's own
// retries are far apart by then. The first dial stays open.
constexpr absl::Duration kRedialSilent = absl::Seconds(10);
constexpr absl::Duration kLookUpEvery = absl::Seconds(5);

// Every release of the coordinator answers this call, to anybody.
constexpr char kHealthCheck[] = "/grpc.health.v1.Health/Check";

// The HOST:PORT whose addresses are dialled. Like gRPC, this takes "dns:///" in
// front of a target, and port 443 if it has none.
std::string DialledName(const std::string& target) {
  if (const std::optional<HttpProxy> proxy = ProxyInUse())
    return proxy->address;
  const std::string name = absl::StrReplaceAll(target, {{"dns:///", ""}});
  return absl::StrContains(name, ':') && !name.ends_with(']') ? name
                                                              : name + ":443";
}

// Leaves out what gRPC says before the cause.
std::string WordsOf(const grpc::Status& status) {
  std::string cause = status.error_message();
  for (const absl::string_view lead :
       {"last error: ", "UNKNOWN: ", "UNAVAILABLE: ", "remote host: "}) {
    if (const size_t at = cause.find(lead.data()); at != std::string::npos)
      cause.erase(0, at + lead.size());
  }
  return cause;
}

struct Connected {
  std::string address;
  std::shared_ptr<grpc::Channel> channel;
};

// One attempt to connect, for one thread.
class Attempt {
 public:
  Attempt(std::string target, ChannelKind kind, const Credentials* credentials)
      : target_(std::move(target)),
        name_(DialledName(target_)),
        kind_(kind),
        credentials_(credentials) {}

  ~Attempt() {
    for (Dial& dial : dials_) dial.context.TryCancel();
    queue_.Shutdown();
    void* tag = nullptr;
    for (bool ok = false; queue_.Next(&tag, &ok);) continue;
  }

  absl::StatusOr<Connected> Run(const std::atomic<bool>& stop) {
    const Instant start = Now();
    Instant looked_up = start;
    StartLookup(name_);
    Addresses known = AwaitAddresses(name_, kHeadStart);
    while (!stop && Now() - start < kConnectTime && !AllFailed(known)) {
      DialNext(known.list);
      if (!known.list.empty()) {
        if (std::optional<Connected> connected = AwaitAnswer()) {
          NoteAnswering(name_, connected->address);
          return *std::move(connected);
        }
      }
      if (Now() - looked_up >= kLookUpEvery && !known.list.empty()) {
        looked_up = Now();
        StartLookup(name_);
      }
      known = AwaitAddresses(
          name_, known.list.empty() ? kPollEvery : absl::ZeroDuration());
    }
    return Failure(known);
  }

 private:
  struct Dial {
    Connected to;
    grpc::ClientContext context;
    std::unique_ptr<grpc::GenericClientAsyncResponseReader> call;
    grpc::ByteBuffer reply;
    grpc::Status status;
  };

  static Instant Now() { return Clock::Real()->Now(); }

  bool AllFailed(const Addresses& known) const {
    return !known.looking &&
           std::ranges::all_of(known.list, [this](const std::string& address) {
             return failures_.contains(address);
           });
  }

  // Dials the address that is due first, once the last one has had its start.
  void DialNext(const std::vector<std::string>& addresses) {
    if (addresses.empty() || Now() < next_dial_) return;
    const std::string& address = *std::ranges::min_element(
        addresses, {}, [this](const std::string& one) {
          return due_.try_emplace(one, -absl::InfiniteDuration()).first->second;
        });
    if (Now() < due_[address]) return;
    due_[address] = Now() + kRedialSilent;
    next_dial_ = Now() + kHeadStart;
    Dial& dial = dials_.emplace_back();
    dial.to = {address, MakeChannelAs(credentials_, target_, kind_, address)};
    const grpc::Slice nothing;
    dial.call = grpc::GenericStub(dial.to.channel)
                    .PrepareUnaryCall(&dial.context, kHealthCheck,
                                      grpc::ByteBuffer(&nothing, 1), &queue_);
    dial.call->StartCall();
    dial.call->Finish(&dial.reply, &dial.status, &dial);
  }

  std::optional<Connected> AwaitAnswer() {
    void* tag = nullptr;
    bool ok = false;
    if (queue_.AsyncNext(&tag, &ok, TimeSpan(kPollEvery)) !=
        grpc::CompletionQueue::GOT_EVENT) {
      return std::nullopt;
    }
    const Dial& dial = *static_cast<Dial*>(tag);
    // A refusal of the call also proves the connection.
    if (dial.status.ok() ||
        dial.to.channel->GetState(false) == GRPC_CHANNEL_READY) {
      return dial.to;
    }
    failures_[dial.to.address] = dial.status;
    due_[dial.to.address] = Now() + kRedialRefused;
    next_dial_ = Now();
    // The failed dial's channel would keep dialling by itself.
    dials_.remove_if([tag](const Dial& one) { return &one == tag; });
    return std::nullopt;
  }

  absl::Status Failure(const Addresses& known) const {
    if (known.list.empty()) {
      return FromGrpcStatus(
          {grpc::StatusCode::UNAVAILABLE,
           absl::StrCat(
               "DNS resolution failed for ", name_, ": ",
               known.looking ? "no name server answers" : known.error)});
    }
    if (ProxyInUse().has_value() && !failures_.empty()) {
      // An address of the proxy that answered says more than one that did not.
      for (const auto& [address, failure] : failures_) {
        if (absl::StrContains(failure.error_message(), "HTTP proxy returned"))
          return FromGrpcStatus(failure);
      }
      return FromGrpcStatus(failures_.begin()->second);
    }
    std::vector<std::string> outcomes;
    for (const std::string& address : known.list) {
      const auto failure = failures_.find(address);
      outcomes.push_back(absl::StrCat(
          address, " (",
          failure == failures_.end() ? "timed out" : WordsOf(failure->second),
          ")"));
    }
    return WithProxyNote(absl::UnavailableError("failed to connect to " +
                                                absl::StrJoin(outcomes, ", ")));
  }

  const std::string target_, name_;
  const ChannelKind kind_;
  const Credentials* const credentials_;
  grpc::CompletionQueue queue_;
  std::list<Dial> dials_;
  std::map<std::string, Instant> due_;
  std::map<std::string, grpc::Status> failures_;
  Instant next_dial_ = Now();
};

}  // namespace

Connection::Connection(std::string target, ChannelKind kind)
    : target_(std::move(target)), kind_(kind) {}

Connection::Connection(std::string target, ChannelKind kind,
                       const Credentials* credentials)
    : target_(std::move(target)),
      kind_(kind),
      own_credentials_(credentials == nullptr
                           ? nullptr
                           : std::make_shared<Credentials>(*credentials)) {}

Connection::~Connection() {
  closing_ = true;
  if (attempt_.joinable()) attempt_.join();
}

std::shared_ptr<const Credentials> Connection::WantedCredentials() const {
  return own_credentials_.has_value() ? *own_credentials_ : CredentialsInUse();
}

absl::StatusOr<std::shared_ptr<grpc::Channel>> Connection::Get(
    absl::Duration wait, const std::function<bool()>& cancelled) {
  const Instant end = Clock::Real()->Now() + wait;
  MutexLock lock(&mu_);
  // A channel would present its first certificate for ever, and would redial
  // only its own address.
  if (channel_ != nullptr && (credentials_ != WantedCredentials() ||
                              channel_->GetState(false) != GRPC_CHANNEL_READY))
    channel_.reset();
  const uint64_t ended_before = attempts_ended_;
  while (channel_ == nullptr) {
    if (attempts_ended_ != ended_before && !outcome_.ok()) return outcome_;
    if (cancelled && cancelled())
      return absl::CancelledError("stopped while connecting");
    if (!connecting_) StartAttempt();
    if (Clock::Real()->Now() >= end) {
      const Addresses known =
          AwaitAddresses(DialledName(target_), absl::ZeroDuration());
      return absl::DeadlineExceededError(
          known.list.empty() ? "no name server has answered yet"
                             : absl::StrCat("no answer yet from ",
                                            absl::StrJoin(known.list, ", ")));
    }
    changed_.WaitFor(&mu_, kPollEvery);
  }
  return channel_;
}

void Connection::StartAttempt() {
  if (attempt_.joinable()) attempt_.join();
  KeepGrpc();
  connecting_ = true;
  attempt_ = std::thread([this, credentials = WantedCredentials()] {
    absl::StatusOr<Connected> connected =
        Attempt(target_, kind_, credentials.get()).Run(closing_);
    MutexLock lock(&mu_);
    connecting_ = false;
    ++attempts_ended_;
    outcome_ = connected.status();
    if (connected.ok()) {
      channel_ = std::move(connected->channel);
      address_ = std::move(connected->address);
      credentials_ = credentials;
    }
    changed_.SignalAll();
  });
}

std::shared_ptr<grpc::Channel> Connection::Another() const {
  MutexLock lock(&mu_);
  return MakeChannelAs(credentials_.get(), target_, kind_, address_);
}

TcpPeer Connection::peer() const {
  MutexLock lock(&mu_);
  return PeerOfAddress(address_);
}

bool Connection::Drop(const std::shared_ptr<grpc::Channel>& silent) {
  MutexLock lock(&mu_);
  if (channel_ == nullptr || channel_ != silent) return false;
  channel_.reset();
  NoteSilent(DialledName(target_), address_);
  return true;
}

void Connection::Forget() {
  MutexLock lock(&mu_);
  channel_.reset();
}

}  // namespace diloco
