#include "worker/island/rank_links.h"

#include <unistd.h>

#include <cstdio>
#include <thread>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "common/base/logging.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "worker/sync/device_watch.h"

namespace diloco {
namespace {

constexpr absl::Duration kRankHeartbeat = absl::Milliseconds(200);

// Another thread is about to end the process.
[[noreturn]] void AwaitExit() {
  while (true) pause();
}

// Gloo's errors name a line of its source and a system call, and little else.
std::string WithGlooAdvice(absl::string_view error) {
  if (!absl::StrContains(absl::AsciiStrToLower(error), "gloo"))
    return std::string(error);
  return absl::StrCat(
      error,
      "; Gloo connects every pair of ranks on random TCP ports, so open all "
      "ports between the nodes, give them the same MTU, and name the interface "
      "that joins them in GLOO_SOCKET_IFNAME");
}

}  // namespace

RankMessage ErrorMessage(const absl::Status& status) {
  return {{"op", "error"},
          {"code", status.code()},
          {"text", std::string(status.message())}};
}

absl::Status StatusOfMessage(const RankMessage& message) {
  if (message.at("op") != "error") return absl::OkStatus();
  return {message.at("code").get<absl::StatusCode>(),
          message.at("text").get<std::string>()};
}

void RankLinks::Link::Send(RankMessage message,
                           std::optional<absl::string_view> bytes) {
  RankMessage own;
  if (bytes.has_value() || message.contains("bytes"))
    own.swap(message["bytes"]);
  if (own.is_string()) bytes = own.get_ref<const std::string&>();
  std::string frame;
  RankMessage::to_cbor(message, frame);
  MutexLock lock(&sending);
  socket.Send(frame);
  if (bytes.has_value()) socket.Send(*bytes);
}

absl::StatusOr<RankMessage> RankLinks::Link::Read(
    absl::Duration silence) const {
  ASSIGN_OR_RETURN(const std::string frame, socket.Receive(silence));
  RankMessage message =
      RankMessage::from_cbor(frame, true, /*allow_exceptions=*/false);
  if (message.contains("bytes")) {
    ASSIGN_OR_RETURN(message["bytes"], socket.Receive(silence));
  }
  return message;
}

void RankLinks::Add(int peer, Socket socket) {
  MutexLock lock(&mu_);
  Link& link = links_.emplace(peer, std::move(socket))->second;
  ++listening_;
  std::thread([this, peer, &link] {
    const absl::Status failure = Listen(peer, link);
    {
      MutexLock lock(&mu_);
      --listening_;
      changed_.SignalAll();
    }
    End(hooks_.exit_code(failure), failure.message());
  }).detach();
  std::thread([this, &link] {
    while (true) {
      link.Send({{"op", ShutdownRequested() ? "stop" : "heartbeat"},
                 {"activity", OwnActivity()},
                 {"stage", DeviceWatch::Global().stage()}});
      absl::SleepFor(kRankHeartbeat);
    }
  }).detach();
}

absl::Status RankLinks::Listen(int peer, Link& link) {
  while (true) {
    absl::StatusOr<RankMessage> frame = link.Read(timeout_);
    if (absl::IsDeadlineExceeded(frame.status())) {
      return absl::UnavailableError(absl::StrCat(
          "rank ", peer, " has been silent for ",
          absl::FormatDuration(timeout_),
          " (island.timeout); check its node, and start the island again"));
    }
    if (!frame.ok()) {
      return absl::UnavailableError(
          absl::StrCat("rank ", peer, " is gone (", frame.status().message(),
                       "); see its log, and start the island again"));
    }
    RankMessage& message = *frame;
    if (!message.contains("op")) {
      return absl::InvalidArgumentError(
          absl::StrCat("another program answers in place of rank ", peer,
                       "; check MASTER_ADDR and MASTER_PORT"));
    }
    const RankMessage& op = message["op"];
    if (op == "failed") return StatusOfMessage(message["cause"]);
    if (op == "exit") {
      const std::string error = message["error"];
      if (!error.empty() && hooks_.failed)
        hooks_.failed(error);
      else if (!error.empty())
        DILOCO_LOG(INFO) << "exiting with the island rank=" << rank_ << ": "
                         << error;
      std::_Exit(message["code"]);
    }
    if (op == "stop") RequestShutdown();
    if (op == "stop" || op == "heartbeat") {
      link.activity = message.value("activity", RankActivity::kBusy);
      // Only rank 0 hears from the coordinator.
      if (rank_ != 0) {
        DeviceWatch::Global().SetStage(
            message.value("stage", DeviceWatch::Stage::kTraining));
      }
      continue;
    }
    if (op == "unpinned") {
      if (hooks_.unpinned) hooks_.unpinned(message["details"]);
      continue;
    }
    const RankChannel channel =
        message.value("channel", RankChannel::kTraining);
    MutexLock lock(&mu_);
    link.received[channel].push_back(std::move(message));
    changed_.SignalAll();
  }
}

RankLinks::Link& RankLinks::LinkTo(int peer) {
  MutexLock lock(&mu_);
  return links_.find(peer)->second;
}

void RankLinks::Send(int peer, RankMessage message, RankChannel channel,
                     std::optional<absl::string_view> bytes) {
  if (channel != RankChannel::kTraining) message["channel"] = channel;
  LinkTo(peer).Send(std::move(message), bytes);
}

RankMessage RankLinks::Receive(int peer, RankChannel channel) {
  Link& link = LinkTo(peer);
  MutexLock lock(&mu_);
  std::deque<RankMessage>& queue = link.received[channel];
  if (channel == RankChannel::kTraining) receiving_ = true;
  while (queue.empty()) changed_.Wait(&mu_);
  if (channel == RankChannel::kTraining) receiving_ = false;
  RankMessage message = std::move(queue.front());
  queue.pop_front();
  return message;
}

RankActivity RankLinks::OwnActivity() const {
  if (hooks_.waits_in_collective()) return RankActivity::kInCollective;
  return receiving_ ? RankActivity::kIdle : RankActivity::kBusy;
}

std::map<RankActivity, std::vector<int>> RankLinks::Activities() {
  std::map<RankActivity, std::vector<int>> ranks = {{OwnActivity(), {rank_}}};
  MutexLock lock(&mu_);
  for (const auto& [peer, link] : links_) ranks[link.activity].push_back(peer);
  return ranks;
}

void RankLinks::Fail(absl::Status status) {
  // A collective also fails when a peer dies, and its link names the peer.
  if (absl::IsInternal(status)) {
    absl::SleepFor(absl::Seconds(3));
    // Otherwise a device or the network failed, and a restart may help.
    status = absl::UnavailableError(WithGlooAdvice(status.message()));
  }
  const bool linked = [&] {
    MutexLock lock(&mu_);
    return !links_.empty();
  }();
  if (rank_ == 0 || !linked) End(hooks_.exit_code(status), status.message());
  Send(0, {{"op", "failed"},
           {"cause",
            ErrorMessage({status.code(), absl::StrCat("rank ", rank_, ": ",
                                                      status.message())})}});
  AwaitExit();
}

void RankLinks::Exit(int code) { End(code, ""); }

void RankLinks::End(int code, absl::string_view error) {
  if (ending_.exchange(true)) AwaitExit();
  if (!error.empty() && hooks_.failed)
    hooks_.failed(error);
  else if (!error.empty())
    DILOCO_LOG(ERROR) << "the island ends: " << error;
  if (std::fflush(stdout) != 0 && code == 0) code = 1;
  const RankMessage message = {
      {"op", "exit"}, {"code", code}, {"error", std::string(error)}};
  MutexLock lock(&mu_);
  // On threads, because sending to a stopped rank can block.
  size_t sending = 0;
  for (auto& entry : links_) {
    if (rank_ != 0) break;
    ++sending;
    std::thread([&] {
      entry.second.Send(message);
      MutexLock lock(&mu_);
      --sending;
      changed_.SignalAll();
    }).detach();
  }
  while ((sending > 0 || listening_ > 0) &&
         !changed_.WaitFor(&mu_, absl::Seconds(2)))
    continue;
  if (rank_ == 0) hooks_.before_exit();
  std::_Exit(code);
}

}  // namespace diloco
