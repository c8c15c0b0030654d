#include "worker/python/bridge/site.h"

#include <sysexits.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/log_output.h"
#include "common/base/page_buffer.h"
#include "common/base/status_macros.h"
#include "common/base/version.h"
#include "worker/island/leading_trainer.h"
#include "worker/island/rendezvous.h"
#include "worker/python/bridge/transformers_replica.h"

namespace diloco {
namespace {

RankMessage Reply() { return {{"op", "reply"}}; }

RankMessage TensorsOf(const Layout& layout) {
  RankMessage tensors = RankMessage::array();
  for (const TensorSpec& tensor : layout.tensors) {
    const TensorDecl& decl = tensor.decl;
    tensors.push_back({decl.name, decl.shape, decl.tensor_class, decl.decayed,
                       decl.fragment});
  }
  return tensors;
}

absl::StatusOr<Layout> LayoutIn(const RankMessage& request) {
  std::vector<TensorDecl> tensors;
  for (const RankMessage& each : request.at("tensors")) {
    tensors.push_back(
        {each.at(0), each.at(1), each.at(2), each.at(3), each.at(4)});
  }
  return BuildLayout(tensors, request.at("fragments"));
}

// The rank may not be reading its socket, but a thread always reads the log.
void ReportSiteFailure(absl::string_view cause) {
  WriteLogEntry({.time = "",
                 .level = "info",
                 .component = "site_failure",
                 .message = cause});
}

// Returns the names of the replica's buffers that a checkpoint holds.
std::vector<std::string> BuffersOf(const PythonClient& client) {
  return {kStateNames,
          kStateNames + (client.is_transformers ? kStateBuffers : 1)};
}

int ExitCodeOfSite(const absl::Status& failure) {
  return MayPass(failure) ? EX_TEMPFAIL : EXIT_FAILURE;
}

}  // namespace

bool MayPass(const absl::Status& failure) {
  return absl::IsUnavailable(failure) || absl::IsDeadlineExceeded(failure) ||
         absl::IsResourceExhausted(failure);
}

// A rank's share of the local parameters has the ranges of its anchors.
class SiteServer final : public SyncServer {
 public:
  SiteServer(PythonClient& client, int local_ranks, std::string scratch)
      : SyncServer(client.rank, local_ranks, std::move(scratch)),
        client_(client) {}

  // Also answers make, keep and put_back.
  absl::StatusOr<RankMessage> Answer(const RankMessage& request) override {
    const RankMessage& op = request.at("op");
    if (op == "make") {
      RETURN_IF_ERROR(Make(request));
    } else if (op == "keep") {
      ASSIGN_OR_RETURN(kept_, ReadShare(0));
    } else if (op == "put_back") {
      RETURN_IF_ERROR(WriteShare(std::exchange(kept_, {}).span()));
    } else {
      return SyncServer::Answer(request);
    }
    return Reply();
  }

 private:
  absl::Status Make(const RankMessage& request) {
    DropAnchors();
    client_.flatten = request.at("flatten");
    ASSIGN_OR_RETURN(layout_, LayoutIn(request));
    replica_ = std::make_unique<PythonReplica>(client_, layout_);
    if (client_.rank != 0) HoldAnchors(layout_, replica_.get(), client_.ranks);
    return absl::OkStatus();
  }

  absl::Status Follow(const RankMessage& request) override {
    if (request.at("op") == "codec") {
      client_.fp16_up = request.at("fp16").get<bool>();
      return absl::OkStatus();
    }
    const ElementRange range = {request.at("first"), request.at("count")};
    return replica_->WriteState(request.at("buffer"),
                                Division::OnRankZero(range, client_.rank), {});
  }

  uint64_t StateBytes() const override {
    return BuffersOf(client_).size() * anchors().values().size() *
           sizeof(float);
  }

  // The share is read first, since the ranks must read in step whatever their
  // disks do.
  absl::StatusOr<State> ReadState() override {
    State state;
    state.is_copy = true;
    for (uint32_t i = 0; i < layout_.fragments.size(); ++i) {
      const ElementRange own = anchors().division(i).own();
      state.ranges.emplace_back(own.first, own.count);
    }
    absl::Status status;
    for (size_t buffer = 0; buffer < BuffersOf(client_).size(); ++buffer) {
      absl::StatusOr<PageBuffer> share = ReadShare(buffer);
      status.Update(share.status());
      if (!share.ok()) continue;
      const auto copy = std::make_shared<const PageBuffer>(*std::move(share));
      state.values.emplace_back(
          copy->size(), [copy](int64_t first, absl::Span<float> out) {
            std::copy_n(copy->data() + first, out.size(), out.begin());
            return absl::OkStatus();
          });
    }
    RETURN_IF_ERROR(status);
    return state;
  }

  // After an error it reads the remaining fragments too, as the other ranks do.
  absl::StatusOr<PageBuffer> ReadShare(size_t buffer) {
    PageBuffer share(anchors().values().size());
    absl::Span<float> rest = share.span();
    absl::Status status;
    for (uint32_t i = 0; i < layout_.fragments.size(); ++i) {
      const Division& range = anchors().division(i);
      status.Update(
          replica_->ReadState(buffer, range, rest.first(range.own().count)));
      rest.remove_prefix(range.own().count);
    }
    RETURN_IF_ERROR(status);
    return share;
  }

  absl::Status WriteShare(absl::Span<const float> rest) {
    for (uint32_t i = 0; i < layout_.fragments.size(); ++i) {
      const Division& range = anchors().division(i);
      RETURN_IF_ERROR(
          replica_->WriteParts(range, rest.first(range.own().count)));
      rest.remove_prefix(range.own().count);
    }
    return absl::OkStatus();
  }

  PythonClient& client_;
  Layout layout_;
  std::unique_ptr<PythonReplica> replica_;
  PageBuffer kept_;
};

void Site::Meet(const nlohmann::json& hello, const std::string& scratch,
                absl::Duration timeout, int listener) {
  server_ = new SiteServer(client_, hello.at("local_ranks"), scratch);
  links_ = new RankLinks(
      client_.rank, timeout,
      {.exit_code = ExitCodeOfSite,
       .waits_in_collective = [this] { return rank_watch_.rank_waits(); },
       .before_exit = before_exit_,
       .failed = ReportSiteFailure});
  if (client_.ranks == 1) return;
  is_linked_ = true;
  const Placement place = {.rank = client_.rank,
                           .ranks = client_.ranks,
                           .one_node = false,
                           .host = hello.at("host"),
                           .port = hello.value("port", 0),
                           .listener = listener,
                           .bridges = true,
                           .secret = hello.at("secret")};
  const absl::StatusOr<GroupAddress> address =
      Rendezvous(place, timeout, {{"build version", BuildVersion()}},
                 CheckShareDirectory(scratch, client_.rank), *links_);
  if (absl::IsCancelled(address.status())) links_->Exit(EXIT_SUCCESS);
  if (!address.ok()) links_->Fail(address.status());
}

void Site::WatchRank(const nlohmann::json& hello, absl::Duration timeout) {
  const auto any_rank_waits = [this] {
    return links_->Activities().contains(RankActivity::kInCollective);
  };
  const absl::Duration group_timeout =
      absl::Seconds(hello.value("group_timeout", 0.0));
  // A script's own barrier may wait for a rank that saves or evaluates alone.
  const bool has_barriers = client_.ranks > 1 && !client_.is_transformers;
  rank_watch_.Start(
      {.timeout = timeout,
       .group_timeout = group_timeout,
       .device_timeout =
           has_barriers ? std::max(timeout, group_timeout / 2) : timeout,
       .any_rank_waits = any_rank_waits,
       .fail = std::bind_front(&Site::Fail, this)});
}

absl::Status Site::Lead(const nlohmann::json& hello, const std::string& scratch,
                        absl::Duration timeout) {
  Socket listener;
  if (client_.ranks > 1) {
    ASSIGN_OR_RETURN(listener, Socket::ListenAt(hello.at("host")));
    RETURN_IF_ERROR(client_.link.Send(
        {{"op", "meet"},
         {"port", listener.LocalAddress().port},
         {"scratch", std::filesystem::absolute(scratch)},
         {"timeout_ms", absl::ToInt64Milliseconds(timeout)}}));
    RETURN_IF_ERROR(client_.link.Receive().status());
  }
  Meet(hello, scratch, timeout, listener.Release());
  WatchRank(hello, timeout);
  all_ = new RankServers(*links_, client_.ranks, *server_, BuffersOf(client_));
  return absl::OkStatus();
}

void Site::Follow(const nlohmann::json& hello) {
  const absl::Duration timeout =
      absl::Milliseconds(hello.at("timeout_ms").get<int64_t>());
  Meet(hello, hello.at("scratch"), timeout, -1);
  WatchRank(hello, timeout);
  server_->Serve(*links_);
}

absl::StatusOr<std::unique_ptr<Trainer>> Site::MakeTrainer(
    const std::string& worker, const RunSettings& settings,
    const Layout& layout) {
  const char* const flatten = !settings.flatten          ? "off"
                              : settings.flatten_by_role ? "by_role"
                                                         : "by_name";
  RETURN_IF_ERROR(all_->AskAll({{"op", "make"},
                                {"flatten", flatten},
                                {"tensors", TensorsOf(layout)},
                                {"fragments", layout.fragments.size()}})
                      .status());
  std::unique_ptr<LeadingReplica> replica;
  if (client_.is_transformers) {
    auto stock = std::make_unique<TransformersReplica>(
        client_, layout, settings, *links_,
        std::bind_front(&Site::OnGlobalModel, this));
    RETURN_IF_ERROR(stock->Start(worker));
    replica = std::move(stock);
  } else {
    replica =
        std::make_unique<LeadingReplica>(client_, layout, settings, *links_);
  }
  std::unique_ptr<Trainer> trainer;
  if (client_.ranks == 1) {
    trainer = std::make_unique<Trainer>(layout, std::move(replica));
  } else {
    // A transfer may wait for a script that saves its state, for any time. So
    // this watch has no limit, and RankWatch finds a rank that hangs.
    if (watch_ == nullptr)
      watch_ = new CollectiveWatch(*links_, absl::InfiniteDuration());
    trainer = MakeLeadingTrainer(layout, std::move(replica), client_.ranks,
                                 *links_, *watch_, TakeMode::kCopyIfNeeded);
  }
  trainer_ = trainer.get();
  server_->set_anchors(trainer_);
  return trainer;
}

absl::Status Site::OnGlobalModel(absl::FunctionRef<absl::Status()> work) {
  RETURN_IF_ERROR(all_->AskAll({{"op", "keep"}}).status());
  for (uint32_t i = 0; i < trainer_->layout().fragments.size(); ++i)
    RETURN_IF_ERROR(trainer_->Rewind(i));
  // A worker that breaks off to leave still submits its own weights.
  absl::Status worked = work();
  RETURN_IF_ERROR(all_->AskAll({{"op", "put_back"}}).status());
  return worked;
}

void Site::Exit() {
  if (is_linked_) links_->Exit(EXIT_SUCCESS);
}

void Site::Fail(const absl::Status& cause) {
  if (!is_linked_) return;
  // The links add the number of any other rank.
  const char* const rank = client_.rank == 0 ? "rank 0: " : "";
  links_->Fail({cause.code(), absl::StrCat(rank, cause.message())});
}

}  // namespace diloco
