// Implements rank 0's replica, which has the other ranks repeat the calls that
// only its own trainer makes.
#ifndef WORKER_PYTHON_BRIDGE_LEADING_REPLICA_H_
#define WORKER_PYTHON_BRIDGE_LEADING_REPLICA_H_

#include "common/config/run_settings.h"
#include "worker/island/rank_links.h"
#include "worker/python/bridge/python_replica.h"

namespace diloco {

class LeadingReplica : public PythonReplica {
 public:
  // All arguments must outlive this object.
  LeadingReplica(PythonClient& client, const Layout& layout,
                 const RunSettings& settings, RankLinks& links)
      : PythonReplica(client, layout),
        client_(client),
        settings_(settings),
        links_(links) {}

  absl::Status WriteParameters(int64_t first,
                               absl::Span<const float> values) override {
    return WriteFromRankZero(0, first, values);
  }
  absl::StatusOr<StepResult> Step(const Batch& batch, double lr) override {
    const bool fp16 =
        settings_.UpCodec(settings_.fragments.count - 1) == Codec::kFp16;
    if (client_.fp16_up.exchange(fp16) != fp16)
      Announce({{"op", "codec"}, {"fp16", fp16}});
    return PythonReplica::Step(batch, lr);
  }

 protected:
  // `buffer` is an index into kStateNames.
  absl::Status WriteFromRankZero(size_t buffer, int64_t first,
                                 absl::Span<const float> values) {
    Announce({{"op", "write"},
              {"buffer", buffer},
              {"first", first},
              {"count", values.size()}});
    return WriteState(
        buffer, Division::OnRankZero({first, std::ssize(values)}, 0), values);
  }

  PythonClient& client_;
  const RunSettings& settings_;

 private:
  void Announce(const RankMessage& request) {
    for (int rank = 1; rank < client_.ranks; ++rank) links_.Send(rank, request);
  }

  RankLinks& links_;
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_LEADING_REPLICA_H_
