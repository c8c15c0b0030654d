// Implements sample.h.
#include "worker/tools/sample.h"

#include <algorithm>
#include <iterator>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"
#include "common/hub/hub.h"
#include "common/io/file_system.h"
#include "common/model/hf_directory.h"
#include "common/tensor/layout.h"
#include "common/text/marker_finder.h"
#include "common/tokenizer/tokenizer.h"
#include "worker/tools/own_tokenizer.h"
#include "worker/train/generator.h"

namespace diloco {
namespace {

absl::StatusOr<std::string> Sample(FileSystem* fs, SampleSettings settings) {
  ASSIGN_OR_RETURN(settings.model, LocateModel(fs, settings.model));
  ASSIGN_OR_RETURN(settings.tokenizer, LocateTokenizer(fs, settings.tokenizer));
  ASSIGN_OR_RETURN(const ModelConfig config, ReadHfConfig(fs, settings.model));
  ASSIGN_OR_RETURN(const Layout layout, BuildLayout(ModelTensors(config), 1));
  std::vector<float> theta(layout.elements);
  RETURN_IF_ERROR(
      ReadHfWeights(fs, settings.model, config, layout, absl::MakeSpan(theta)));
  ASSIGN_OR_RETURN(
      const std::unique_ptr<Tokenizer> tokenizer,
      OpenTokenizer(fs,
                    settings.tokenizer.empty()
                        ? OwnTokenizer(fs, settings.model, config.vocab)
                        : settings.tokenizer,
                    {.special_tokens = settings.special_tokens}));
  const std::string warning = MarkerFinder(*tokenizer).Warning(settings.prompt);
  if (!settings.special_tokens && !warning.empty()) {
    absl::FPrintF(stderr,
                  "sample: %s; pass --special-tokens for a chat prompt\n",
                  warning);
  }
  ASSIGN_OR_RETURN(const std::vector<int32_t> own,
                   tokenizer->Encode(settings.prompt));
  std::vector<int32_t> prompt = tokenizer->prefix();
  // A chat template may have put it there already.
  if (prompt.size() == 1 && !own.empty() && own[0] == prompt[0]) prompt.clear();
  prompt.insert(prompt.end(), own.begin(), own.end());
  SampleOptions options = settings.options;
  ASSIGN_OR_RETURN(options.stop_ids, ReadHfEndIds(fs, settings.model));
  const std::optional<int32_t> end = tokenizer->eos_id();
  if (end.has_value()) options.stop_ids.push_back(*end);
  if (prompt.empty()) {
    if (!end.has_value()) {
      return absl::InvalidArgumentError(
          "--prompt is empty, and this tokenizer has no id that starts a text");
    }
    prompt.push_back(*end);
  }
  ASSIGN_OR_RETURN(
      const std::unique_ptr<Generator> generator,
      MakeGenerator(config, layout, theta, static_cast<int>(settings.threads),
                    settings.device));
  ASSIGN_OR_RETURN(const std::vector<int32_t> generated,
                   generator->Generate(prompt, options));
  // Decoded as one text: pieces at the seam share characters and spaces. The
  // model may have more rows than the tokenizer has ids.
  std::vector<int32_t> all = own;
  std::copy_if(generated.begin(), generated.end(), std::back_inserter(all),
               [&](int32_t id) { return id < tokenizer->size(); });
  return tokenizer->Decode(all);
}

}  // namespace

int RunSample(const SampleSettings& settings, const GivenFlags& flags) {
  if (settings.options.temperature == 0) {
    flags.WarnIfSet({"top-p", "seed"}, "with --temperature 0");
  }
  const absl::StatusOr<std::string> text =
      Sample(FileSystem::Posix(), settings);
  if (!text.ok()) {
    absl::FPrintF(stderr, "sample: %s\n", text.status().message());
    return ExitCodeOfTool(text.status());
  }
  absl::PrintF("%s\n", *text);
  return kExitOk;
}

}  // namespace diloco
