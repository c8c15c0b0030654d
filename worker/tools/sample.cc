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
#include "worker/tools/flags.h"
#include "worker/tools/own_tokenizer.h"
#include "worker/train/generator.h"

namespace diloco {
namespace {

// Far beyond what anybody reads; each one takes memory until the end.
constexpr uint64_t kMaxTokens = 1 << 20;

struct SampleSettings {
  std::string model;
  std::string prompt;
  std::string tokenizer;
  bool special_tokens = false;
  uint64_t threads = 1;
  std::string device = "auto";
  SampleOptions options;
};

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

int RunSample(int argc, char** argv) {
  SampleSettings settings;
  Flags flags("sample", "Continue a prompt with a trained model.");
  flags.Text("model", &settings.model, "Hugging Face directory or hub name");
  flags.Text("prompt", &settings.prompt, "the text to continue");
  flags.Text("tokenizer", &settings.tokenizer,
             "tokenizer.json, a SentencePiece model, a hub name, or bytes "
             "(default: the model's)");
  flags.Switch("special-tokens", &settings.special_tokens,
               "encode text such as </s> as a special token");
  flags.Count("tokens", &settings.options.tokens,
              "maximum number of new tokens", 1, kMaxTokens);
  flags.Real("temperature", &settings.options.temperature,
             "sampling temperature; 0 is greedy");
  flags.Real("top-p", &settings.options.top_p,
             "probability mass for nucleus sampling");
  flags.Count("seed", &settings.options.seed, "sampling seed");
  flags.Text("device", &settings.device, "auto, cpu, cuda or cuda:N");
  flags.Threads(&settings.threads, "compute threads, or auto");
  flags.Require("model");
  if (const auto code = flags.Parse(argc, argv)) return *code;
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
