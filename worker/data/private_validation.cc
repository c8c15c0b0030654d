#include "worker/data/private_validation.h"

#include <algorithm>
#include <iterator>
#include <limits>
#include <sstream>
#include <utility>

#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"

namespace diloco {

absl::StatusOr<std::string> HoldOutPrivateText(FileSystem* fs,
                                               const NamedText& text,
                                               const TextInputs& inputs,
                                               const std::string& dir,
                                               EncodeOptions& options) {
  RunTextRequest request;
  // The run's length may change, but the choice must not.
  request.scale = {.tokens = uint64_t{1} << 30, .interval_tokens = 1 << 20};
  uint32_t& seq_len = request.scale.seq_len;
  std::istringstream numbers(inputs.site_validation);
  if (!(numbers >> request.validation_tokens >> seq_len) || seq_len == 0) {
    return absl::DataLossError(absl::StrCat(
        "the coordinator's file inputs/", kSiteValidationName, " is damaged"));
  }
  request.texts = {text};
  request.is_chosen = true;  // The fingerprints must fit the site's shard.
  request.tokenizer = inputs.tokenizer;
  request.vocab = std::numeric_limits<int32_t>::max();  // Checked on use.
  request.saved = dir;
  // Only a change of the training files makes the site tokenize again.
  request.uses_own_split = false;
  request.note = [](const std::string&) {};  // Tokenize has the same notes.
  ASSIGN_OR_RETURN(RunText made, MakeRunText(fs, request));
  const uint32_t excerpt = made.recipe.sources[0].excerpt_tokens;
  if (made.validation.empty())
    return absl::InvalidArgumentError(
        "the text is too short, or repeats its documents");
  if (excerpt > 0 && options.excerpt_tokens > 0 &&
      excerpt != options.excerpt_tokens) {
    return absl::InvalidArgumentError(
        "the run's text was divided for sequences of another length");
  }
  options.excerpt_tokens = std::max(options.excerpt_tokens, excerpt);
  std::ranges::copy(made.recipe.held_out, std::back_inserter(options.held_out));
  std::ranges::sort(options.held_out);
  return std::move(made.validation);
}

}  // namespace diloco
