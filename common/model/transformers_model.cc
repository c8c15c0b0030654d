#include "common/model/transformers_model.h"

#include <limits>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/json_text.h"
#include "common/base/status_macros.h"
#include "common/model/tensor_file.h"
#include "nlohmann/json.hpp"

namespace diloco {
namespace {

// Keeps the first error, so that the fields can be read in one expression.
class TrainerJsonReader {
 public:
  explicit TrainerJsonReader(const nlohmann::json& root) : root_(root) {}

  int64_t Count(const char* key, int64_t min, int64_t max) {
    return CountOf(key, At(key), min, max);
  }
  bool Flag(const char* key) {
    Expect(At(key).is_boolean(), key, "true or false");
    return At(key) == true;
  }
  std::string Text(const char* key) {
    Expect(At(key).is_string(), key, "a text");
    return At(key).is_string() ? At(key).get<std::string>() : "";
  }
  std::vector<int32_t> Ids(const char* key) {
    Expect(At(key).is_array(), key, "a list of token ids");
    std::vector<int32_t> ids;
    for (const nlohmann::json& id : At(key)) {
      ids.push_back(static_cast<int32_t>(
          CountOf(key, id, 0, std::numeric_limits<int32_t>::max())));
    }
    return ids;
  }
  const absl::Status& status() const { return status_; }

 private:
  const nlohmann::json& At(const char* key) const {
    return root_.contains(key) ? root_.at(key) : absent_;
  }
  int64_t CountOf(const char* key, const nlohmann::json& value, int64_t min,
                  int64_t max) {
    const bool fits = value.is_number_unsigned() &&
                      std::cmp_greater_equal(value.get<uint64_t>(), min) &&
                      std::cmp_less_equal(value.get<uint64_t>(), max);
    Expect(fits, key, absl::StrCat("a number from ", min, " to ", max));
    return fits ? value.get<int64_t>() : min;
  }
  void Expect(bool holds, const char* key, absl::string_view expected) {
    if (holds) return;
    status_.Update(absl::InvalidArgumentError(
        absl::StrCat(kTrainerAttachment, ": ", key, ": expected ", expected,
                     "; use the release whose config init wrote the file")));
  }

  const nlohmann::json& root_;
  const nlohmann::json absent_;
  absl::Status status_;
};

}  // namespace

absl::Status ApplyTrainerJson(absl::string_view text, ModelConfig& model) {
  constexpr int64_t kMaxLength = 1 << 24;
  constexpr int64_t kMaxActivations = int64_t{1} << 36;
  RETURN_IF_ERROR(WithContext(CheckJsonText(text), kTrainerAttachment));
  const auto root = nlohmann::json::parse(text, nullptr, false);
  TrainerJsonReader in(root);
  in.Count("format", 1, 2);
  model.vocab = in.Count("vocab", 2, kMaxLength);
  model.max_positions = in.Count("positions", 1, kMaxLength);
  model.bos_ids = in.Ids("bos_ids");
  model.eos_ids = in.Ids("eos_ids");
  model.pad_ids = in.Ids("pad_ids");
  model.transformers = {
      .is_new = in.Flag("is_new"),
      .separates_documents = in.Flag("separates_documents"),
      .active_parameters = in.Count("active_parameters", 1, int64_t{1} << 50),
      .activations = in.Count("activations", 0, kMaxActivations),
      .recomputed_activations =
          in.Count("recomputed_activations", 0, kMaxActivations),
      .context_key = in.Text("context_key")};
  if (root.contains("activation_bytes")) {
    model.transformers->activation_bytes =
        in.Count("activation_bytes", 0, kMaxActivations);
    model.transformers->score_bytes =
        in.Count("score_bytes", 0, kMaxActivations);
  }
  return in.status();
}

absl::Status ApplyTrainerAttachment(FileSystem* fs, const std::string& path,
                                    ModelConfig& model) {
  ASSIGN_OR_RETURN(const auto files, ReadTensorFileAttachments(fs, path));
  const auto found = files.find(kTrainerAttachment);
  if (found == files.end())
    return absl::NotFoundError(path + " names no architecture");
  return WithContext(ApplyTrainerJson(found->second, model), path);
}

absl::Status CheckSeedOfInitialFile(FileSystem* fs, const std::string& path,
                                    uint64_t seed) {
  ASSIGN_OR_RETURN(const auto files, ReadTensorFileAttachments(fs, path));
  const auto found = files.find(kTrainerAttachment);
  if (found == files.end()) return absl::OkStatus();
  ModelConfig model;
  RETURN_IF_ERROR(WithContext(ApplyTrainerJson(found->second, model), path));
  // A file that records no seed was made with 1.
  const nlohmann::json made =
      nlohmann::json::parse(found->second, nullptr, false)
          .value("seed", nlohmann::json(1));
  if (!model.transformers->is_new ||
      (made.is_number_integer() && made.get<uint64_t>() == seed))
    return absl::OkStatus();
  return absl::FailedPreconditionError(absl::StrCat(
      "run.seed is ", seed, ", but the random weights in ", path,
      " have the seed ", made.dump(),
      ". Write both files again with dilococtl config init --seed ", seed));
}

}  // namespace diloco
