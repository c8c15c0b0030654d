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

// Has the other ranks repeat the calls that only rank 0's trainer makes.
class LeadingReplica final : public PythonReplica {
 public:
  LeadingReplica(PythonClient& client, const Layout& layout,
                 const RunSettings& settings, RankLinks& links)
      : PythonReplica(client, layout),
        client_(client),
        settings_(settings),
        links_(links) {}

  absl::Status WriteParameters(int64_t first,
                               absl::Span<const float> values) override {
    Announce({{"op", "write"}, {"first", first}, {"count", values.size()}});
    return PythonReplica::WriteParameters(first, values);
  }
  absl::StatusOr<StepResult> Step(const Batch& batch, double lr) override {
    const bool fp16 =
        settings_.UpCodec(settings_.fragments.count - 1) == Codec::kFp16;
    if (client_.fp16_up.exchange(fp16) != fp16)
      Announce({{"op", "codec"}, {"fp16", fp16}});
    return PythonReplica::Step(batch, lr);
  }

 private:
  void Announce(const RankMessage& request) {
    for (int rank = 1; rank < client_.ranks; ++rank) links_.Send(rank, request);
  }

  PythonClient& client_;
  const RunSettings& settings_;
  RankLinks& links_;
};

// The rank may not be reading its socket, but a thread always reads the log.
void ReportSiteFailure(absl::string_view cause) {
  WriteLogEntry({.time = "",
                 .level = "info",
                 .component = "site_failure",
                 .message = cause});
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
      ASSIGN_OR_RETURN(kept_, ReadShare());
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
    return replica_->WriteParts(Division::OnRankZero(range, client_.rank), {});
  }

  uint64_t StateBytes() const override {
    return anchors().values().size() * sizeof(float);
  }

  // The share is read first, since the ranks must read in step whatever their
  // disks do.
  absl::StatusOr<State> ReadState() override {
    ASSIGN_OR_RETURN(PageBuffer share, ReadShare());
    const auto local = std::make_shared<const PageBuffer>(std::move(share));
    State state;
    state.is_copy = true;
    for (uint32_t i = 0; i < layout_.fragments.size(); ++i) {
      const ElementRange own = anchors().division(i).own();
      state.ranges.emplace_back(own.first, own.count);
    }
    state.values.emplace_back(
        local->size(), [local](int64_t first, absl::Span<float> out) {
          std::copy_n(local->data() + first, out.size(), out.begin());
          return absl::OkStatus();
        });
    return state;
  }

  // After an error it reads the remaining fragments too, as the other ranks do.
  absl::StatusOr<PageBuffer> ReadShare() {
    PageBuffer share(anchors().values().size());
    absl::Span<float> rest = share.span();
    absl::Status status;
    for (uint32_t i = 0; i < layout_.fragments.size(); ++i) {
      const Division& range = anchors().division(i);
      status.Update(replica_->ReadParts(range, rest.first(range.own().count)));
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
  rank_watch_.Start(
      {.timeout = timeout,
       .group_timeout = absl::Seconds(hello.value("group_timeout", 0.0)),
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
  all_ = new RankServers(*links_, client_.ranks, *server_, {kLocalBuffer});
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
    const RunSettings& settings, const Layout& layout) {
  const char* const flatten = !settings.flatten          ? "off"
                              : settings.flatten_by_role ? "by_role"
                                                         : "by_name";
  RETURN_IF_ERROR(all_->AskAll({{"op", "make"},
                                {"flatten", flatten},
                                {"tensors", TensorsOf(layout)},
                                {"fragments", layout.fragments.size()}})
                      .status());
  auto replica =
      std::make_unique<LeadingReplica>(client_, layout, settings, *links_);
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
  server_->set_anchors(trainer.get());
  return trainer;
}

absl::Status Site::KeepingLocal(const std::function<absl::Status()>& work) {
  RETURN_IF_ERROR(all_->AskAll({{"op", "keep"}}).status());
  RETURN_IF_ERROR(work());
  return all_->AskAll({{"op", "put_back"}}).status();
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
