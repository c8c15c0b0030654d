#include "tests/faulty/mistaken_trainer.h"

#include <utility>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "common/base/status_macros.h"

namespace diloco::sim {
namespace {

class MistakenTrainer final : public Trainer {
 public:
  MistakenTrainer(const Mistake& mistake, const Trainer& right)
      : Trainer(right.layout(), right.replica), mistake_(mistake) {}

  absl::Status Merge(uint32_t fragment, const PartReader& change,
                     MergeMode mode, float mix) override {
    Spoil(fragment, mode, mix);
    RETURN_IF_ERROR(Trainer::Merge(fragment, change, mode, mix));
    return AfterMerge();
  }
  absl::Status Adopt(uint32_t fragment, const Values& values, MergeMode mode,
                     float mix) override {
    Spoil(fragment, mode, mix);
    RETURN_IF_ERROR(Trainer::Adopt(fragment, values, mode, mix));
    return AfterMerge();
  }

 private:
  void Spoil(uint32_t fragment, MergeMode& mode, float& mix) const {
    if (!mistake_.no_merge || mistake_.fragment.value_or(fragment) != fragment)
      return;
    mode = MergeMode::kMix;
    mix = 1;
  }

  absl::Status AfterMerge() {
    if (!mistake_.reset_adamw) return absl::OkStatus();
    const std::vector<float> zeros(static_cast<size_t>(layout().elements));
    for (const char* name : {"exp_avg", "exp_avg_sq"}) {
      RETURN_IF_ERROR(ImportState(name, zeros));
    }
    set_optimizer_steps(0);
    return absl::OkStatus();
  }

  const Mistake mistake_;
};

}  // namespace

absl::StatusOr<Mistake> ParseMistake(absl::string_view text) {
  Mistake mistake;
  absl::string_view rest = text;
  if (text == "reset-adamw") {
    mistake.reset_adamw = true;
    return mistake;
  }
  if (text == "no-merge") {
    mistake.no_merge = true;
    return mistake;
  }
  uint32_t fragment = 0;
  if (absl::ConsumePrefix(&rest, "no-merge:") &&
      absl::SimpleAtoi(rest, &fragment)) {
    mistake.no_merge = true;
    mistake.fragment = fragment;
    return mistake;
  }
  return absl::InvalidArgumentError(
      absl::StrCat("DILOCO_TEST_MISTAKE=", text,
                   ": expected reset-adamw, no-merge or no-merge:FRAGMENT"));
}

std::unique_ptr<Trainer> MakeMistakenTrainer(const Mistake& mistake,
                                             std::unique_ptr<Trainer> right) {
  return std::make_unique<MistakenTrainer>(mistake, *right);
}

}  // namespace diloco::sim
