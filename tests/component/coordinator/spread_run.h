// A run with the kind of rounds and files that `config init` chooses: pipelined
// fragments, spread snapshots and `sync.weight: normalised`. The run is paused
// between rounds, so that a test decides who takes part in each.
#ifndef TESTS_COMPONENT_COORDINATOR_SPREAD_RUN_H_
#define TESTS_COMPONENT_COORDINATOR_SPREAD_RUN_H_

#include <algorithm>
#include <future>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "tests/component/coordinator/offline_run.h"

namespace diloco {

struct SpreadRun : TestRun {
  static constexpr uint32_t kParts = 4;

  SpreadRun() : TestRun(2) {
    std::vector<TensorDecl> tensors;
    tensors.reserve(kParts);
    for (int i = 0; i < static_cast<int>(kParts); ++i) {
      tensors.push_back(
          {absl::StrCat("w", i), {30, 10}, TensorClass::kMatrix, true, i});
    }
    options.layout = BuildLayout(tensors, kParts).value();
    options.policy.stagger = false;
    options.policy.whole_rounds = true;
    options.policy.interval = 12;
    options.policy.weighting = Weighting::kNormalised;
    options.policy.step.momentum = 0.9;
    options.spread_snapshots = true;
    options.image_every = 4;
    options.keep_images = 2;
    options.keep_every = 0;
    options.keep_in_rounds = true;
    options.settings_text = "outer.lr = 0.7\n";
    options.settings_digest = Sha256(options.settings_text);
  }

  void Begin() {
    REQUIRE(Start().ok());
    Pause(true);
    JoinAll();
  }
  // Starts again in `dir` after a rollback or a restore.
  void BeginAgainIn(const std::string& dir) {
    options.state_dir = dir;
    sessions.clear();
    Begin();
  }

  void OpenRound() {
    Pause(false);
    REQUIRE(Eventually([&] { return Status().fragments[0].open_round > 0; }));
    Pause(true);
  }
  // Workers a, b and c take all, half and a third of their steps, and c has a
  // lower inner rate. The values depend on the model, not on the round's
  // number.
  void Submit(const std::string& worker) {
    const auto view = View(worker);
    REQUIRE(view.ok());
    for (const LeaseView& lease : view->leases) {
      if (lease.delivered) continue;
      TestUpdate update =
          UpdateOf(lease, Values(worker, lease.base_version, 1));
      update.value.steps = std::max(1U, lease.steps / (worker[0] - 'a' + 1));
      update.value.tokens = update.value.steps * options.policy.batch_tokens;
      update.value.lr_sum = update.value.steps * options.policy.inner_lr *
                            (worker == "c" ? 0.1 : 1);
      REQUIRE(Deliver(worker, update).ok());
    }
  }
  void Train(int rounds) {
    for (int i = 0; i < rounds; ++i) {
      const uint64_t version = Status().fragments[0].version;
      OpenRound();
      for (const std::string& worker : workers) Submit(worker);
      for (uint32_t f = 0; f < kParts; ++f)
        REQUIRE(AwaitVersion(version + 1, f).ok());
    }
  }

  std::vector<Digest> Digests() {
    std::vector<Digest> digests;
    for (const auto& fragment : Status().fragments)
      digests.push_back(fragment.digest);
    return digests;
  }
  std::unique_ptr<RunArchive> Archive(const std::string& dir = "") {
    auto archive = RunArchive::Read(&fs, dir.empty() ? options.state_dir : dir);
    INFO(archive.status());
    REQUIRE(archive.ok());
    return *std::move(archive);
  }
  // Returns everything that `dilococtl verify` objects to.
  std::string Problems(const std::string& dir) {
    std::string text;
    const auto good = VerifyStateDir(&fs, dir, [&text](const Finding& finding) {
      if (finding.kind != Finding::Kind::kGood) text += finding.text + "\n";
    });
    return good.ok() ? text : good.status().ToString();
  }
};

}  // namespace diloco

#endif  // TESTS_COMPONENT_COORDINATOR_SPREAD_RUN_H_
