// Evaluates the global model on what is held out of the site's private text.
// Only the loss and a count are reported.
#ifndef WORKER_RUNTIME_SITE_EVALUATION_H_
#define WORKER_RUNTIME_SITE_EVALUATION_H_

#include <optional>
#include <string>

#include "worker/runtime/session.h"

namespace diloco {

class SiteEvaluator {
 public:
  explicit SiteEvaluator(AgentSession& session) : s_(session) {}

  // Call it at each join, because a rollback uses version numbers again.
  void Reset();
  // Notes which model the view asks for, and returns whether the worker holds
  // that model and has yet to evaluate it. Also repeats a report that failed.
  bool IsDue(const RunView& view, const BatchSource& data);
  // IsDue must be true.
  absl::Status Evaluate(const RunView& view, const BatchSource& data);
  // Logs the last loss, unless it is in the log already.
  void LogLast();

 private:
  struct Result {
    uint64_t version = 0;
    LossSum sum;
    uint64_t revision = 0;  // The view's revision at the last attempt to send.
  };

  void Send(Result result, const RunView& view);
  void Log(const RunView& view, uint64_t version, double loss);

  AgentSession& s_;
  // The view moves on before a worker with staggered fragments holds the model.
  std::optional<EvalView> wanted_;
  std::optional<uint64_t> evaluated_;  // The newest version that was evaluated.
  std::optional<Result> unsent_;
  uint64_t evaluations_ = 0;
  std::string unlogged_;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_SITE_EVALUATION_H_
