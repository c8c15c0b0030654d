#include "worker/python/bridge/global_model.h"

#include <algorithm>
#include <cmath>
#include <filesystem>
#include <functional>

#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/protocol/own_evaluation.h"

namespace diloco {
namespace {

// Passes on what the loop has logged. A lost figure never stops training.
void ForwardFigures(AgentSession& session, const nlohmann::json& reply) {
  if (const auto metrics = reply.find("metrics"); metrics != reply.end()) {
    for (const auto& [name, value] : metrics->items()) {
      session.progress.metrics[name] = NumberOrNan(value);
    }
  }
  if (const auto cause = reply.find("data_repeats"); cause != reply.end()) {
    cause->get_to(session.progress.data_repeats);
  }
  const auto validation = reply.find("validation");
  if (validation == reply.end() || session.link->away()) return;
  const auto version = validation->at("version").get<uint64_t>();
  const absl::Status status = session.options.port->ReportEval(
      version, kOwnSlice, NumberOrNan(validation->at("loss_sum")),
      validation->at("tokens").get<uint64_t>());
  if (!status.ok()) {
    DILOCO_LOG(INFO) << "the validation loss was not recorded version="
                     << version << " error=\"" << status.message() << "\"";
  }
}

// Where merges slip, steps come between the parts of a result.
bool IsInMidSync(const AgentSession& session) {
  const std::vector<HeldFragment>& parts = session.local.fragments;
  return session.joined.settings.whole_rounds &&
         std::ranges::any_of(parts, [&parts](const HeldFragment& part) {
           return part.window.round != parts[0].window.round;
         });
}

}  // namespace

absl::Status GlobalModel::Announce(AgentSession& session, uint64_t position,
                                   bool finished) {
  const uint64_t version = ThetaVersion(session.local);
  const std::string& lineage = session.joined.fencing.lineage;
  if (!finished && (version == version_ || IsInMidSync(session)) &&
      lineage == lineage_) {
    return absl::OkStatus();
  }
  version_ = version;
  lineage_ = lineage;
  client_.forward_figures = std::bind_front(ForwardFigures, std::ref(session));
  RETURN_IF_ERROR(client_.link.Send({{"op", "version"},
                                     {"version", version},
                                     {"site", DescribeSite(session)},
                                     {"lineage", ToHex(lineage)},
                                     {"position", position},
                                     {"finished", finished}}));
  ASSIGN_OR_RETURN(const nlohmann::json reply, client_.link.Receive());
  return reply.value("show", false) ? Show(session) : absl::OkStatus();
}

nlohmann::json GlobalModel::DescribeSite(const AgentSession& session) {
  const RunSettings& settings = session.joined.settings;
  const RunView view = session.link->view().value_or(RunView());
  double pace = 0;
  std::optional<uint64_t> step;
  for (const LeaseView& lease : view.leases) {
    pace = std::max(pace, lease.progress_step);
    if (lease.due_step >= lease.round_steps)
      step = std::max(step.value_or(0), lease.due_step - lease.round_steps);
  }
  run_step_ = step.value_or(run_step_);
  const auto tokens =
      static_cast<double>(std::max<uint64_t>(1, view.settings.train.tokens));
  const double share = static_cast<double>(view.folded_tokens) / tokens;
  const auto warmup = static_cast<double>(view.settings.train.warmup_tokens);
  // A lease has no pace if its worker is ahead of the schedule.
  if (pace > 0) length_ = std::llround(1 / pace);
  const uint64_t alone = settings.train.tokens / settings.train.batch_tokens;
  const size_t fragments = session.layout.fragments.size();
  return {{"name", session.options.worker},
          {"scratch", std::filesystem::absolute(session.options.scratch)},
          {"length", std::max<uint64_t>(1, length_.value_or(alone))},
          {"warmup", warmup / tokens},
          {"run_step", run_step_},
          {"run_share", share},
          {"fragments", fragments},
          {"stride", settings.whole_rounds ? fragments : 1}};
}

absl::Status GlobalModel::Show(AgentSession& session) {
  return site_.OnGlobalModel([&]() -> absl::Status {
    session.Report("evaluating");
    RETURN_IF_ERROR(client_.link.Send({{"op", "show"}}));
    ASSIGN_OR_RETURN(const nlohmann::json reply, client_.link.Receive());
    ForwardFigures(session, reply);
    return absl::OkStatus();
  });
}

}  // namespace diloco
