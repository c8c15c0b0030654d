// Makes one worker of the bridges of a site's ranks, with the means of an
// island (worker/island). Rank 0's bridge runs the agent, and each bridge holds
// a share of the global model. A single process is a site of one rank, without
// links.
#ifndef WORKER_PYTHON_BRIDGE_SITE_H_
#define WORKER_PYTHON_BRIDGE_SITE_H_

#include <atomic>
#include <functional>
#include <memory>
#include <string>

#include "common/config/run_settings.h"
#include "worker/island/collective_watch.h"
#include "worker/island/rank_servers.h"
#include "worker/python/bridge/python_replica.h"
#include "worker/python/bridge/rank_watch.h"
#include "worker/sync/trainer.h"

namespace diloco {

class SiteServer;

// Returns whether starting the worker again may get past this failure.
bool MayPass(const absl::Status& failure);

// A Site lives until the process exits. Only Exit and Fail are thread-safe.
class Site {
 public:
  // Both references must outlive this object. In a site of several ranks, rank
  // 0 calls `before_exit` on any thread, once the other bridges have ended.
  Site(PythonClient& client, RankWatch& rank_watch,
       std::function<void()> before_exit)
      : client_(client),
        rank_watch_(rank_watch),
        before_exit_(std::move(before_exit)) {}

  // On rank 0, this has Python start the other bridges, and waits for them.
  // `hello` is Python's first message.
  absl::Status Lead(const nlohmann::json& hello, const std::string& scratch,
                    absl::Duration timeout);
  // Every other rank spends its life in this method.
  [[noreturn]] void Follow(const nlohmann::json& hello);

  // The previous result must have been destroyed. `settings` must outlive the
  // result, which follows their changes.
  absl::StatusOr<std::unique_ptr<Trainer>> MakeTrainer(
      const std::string& worker, const RunSettings& settings,
      const Layout& layout);
  // Returns null in a site of one rank.
  ShareHolders* share_holders() { return client_.ranks > 1 ? all_ : nullptr; }

  // Runs `work` while the model holds the anchors. Each rank keeps its share of
  // the local parameters meanwhile, and puts it back afterwards.
  absl::Status OnGlobalModel(absl::FunctionRef<absl::Status()> work);

  // Exit and Fail end the bridges of all ranks, but return if this bridge has
  // no links.
  void Exit();
  // `cause` is this rank's failure, and is prefixed with the rank's number.
  void Fail(const absl::Status& cause);

 private:
  // Makes the server, and connects the links if there are several ranks.
  void Meet(const nlohmann::json& hello, const std::string& scratch,
            absl::Duration timeout, int listener);
  void WatchRank(const nlohmann::json& hello, absl::Duration timeout);

  PythonClient& client_;
  RankWatch& rank_watch_;
  const std::function<void()> before_exit_;
  RankLinks* links_ = nullptr;
  std::atomic<bool> is_linked_ = false;
  CollectiveWatch* watch_ = nullptr;
  SiteServer* server_ = nullptr;
  RankServers* all_ = nullptr;
  Trainer* trainer_ = nullptr;  // The last result of MakeTrainer.
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_SITE_H_
