// Implements eval.h.
#include "worker/tools/eval.h"

#include <unistd.h>

#include <algorithm>
#include <cmath>
#include <memory>
#include <nlohmann/json.hpp>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/corpus/text_defaults.h"
#include "common/hub/hub.h"
#include "common/io/pattern.h"
#include "common/model/hf_directory.h"
#include "common/model/tokenizer_files.h"
#include "common/model/tokenizer_ids.h"
#include "common/tensor/layout.h"
#include "common/text/documents.h"
#include "common/text/text_inputs.h"
#include "common/tokenizer/tokenizer.h"
#include "worker/data/token_dataset.h"
#include "worker/tools/bytes_per_token.h"
#include "worker/tools/own_tokenizer.h"
#include "worker/train/evaluator.h"

namespace diloco {
namespace {

constexpr uint64_t kLongestWindow = 1024;  // Unless asked for.
constexpr uint64_t kTokensAtATime = 8192;

// What is predicted: windows of seq_len + 1 ids that share their ends.
struct Windows {
  uint64_t whole = 0;
  uint64_t rest = 0;  // Predictions in the shorter one behind them.
  std::function<absl::StatusOr<std::vector<int32_t>>(uint64_t first,
                                                     uint64_t count)>
      read;
  std::vector<int32_t> rest_ids;
  std::optional<double> bytes_per_token;
};

absl::StatusOr<Windows> OfShard(FileSystem* fs, const EvalOptions& options,
                                uint32_t seq_len, int64_t vocab) {
  const std::vector<std::string> paths = SplitPaths(fs, options.data);
  ASSIGN_OR_RETURN(std::vector<TokenShard> shards,
                   OpenTokenShards(fs, paths, options.format));
  // The model's files may be large: read only where the shard's is known.
  std::vector<Digest> tokenizers;
  std::string made_with;
  RETURN_IF_ERROR(CheckSameTokenizer(shards, &made_with));
  if (!made_with.empty()) {
    RETURN_IF_ERROR(
        CheckTokenizerFiles(fs, HfTokenizerFiles(fs, options.model)));
    tokenizers = TokenizersOf(fs, options.model);
  }
  ASSIGN_OR_RETURN(
      TokenDataset opened,
      TokenDataset::FromShards(std::move(shards),
                               {.seq_len = seq_len,
                                .vocab = static_cast<uint64_t>(vocab),
                                .tokenizers = std::move(tokenizers)}));
  const auto dataset = std::make_shared<TokenDataset>(std::move(opened));
  Windows windows;
  windows.whole = dataset->windows();
  windows.read = [dataset](uint64_t first, uint64_t count) {
    return dataset->InOrder(first, count);
  };
  if (paths.size() == 1) windows.bytes_per_token = BytesPerToken(fs, paths[0]);
  return windows;
}

absl::StatusOr<Windows> OfText(FileSystem* fs, EvalOptions options,
                               uint32_t seq_len, int64_t vocab) {
  options.tokenizer_file = options.tokenizer.empty()
                               ? OwnTokenizer(fs, options.model, vocab)
                               : options.tokenizer;
  options.on_note = [](const std::string& note) {
    DILOCO_LOG(WARNING) << note;
  };
  ASSIGN_OR_RETURN(const auto paths,
                   FindTextInputs(fs, options.text, options, options.on_note));
  ASSIGN_OR_RETURN(const std::unique_ptr<Tokenizer> tokenizer,
                   PrepareReading(fs, paths, options.framing, options));
  if (!options.tokenizer.empty() && !TokenizersOf(fs, options.model).empty()) {
    ASSIGN_OR_RETURN(const std::string file,
                     FindTokenizerFile(fs, options.tokenizer));
    if (file == kBytesTokenizer || !IsTokenizerOf(fs, options.model, {file})) {
      DILOCO_LOG(WARNING) << "--tokenizer " << options.tokenizer
                          << " is not the tokenizer of " << options.model;
    }
  }
  DocumentEncoder encoder(*tokenizer, options);
  std::vector<int32_t> encoded;
  uint64_t bytes = 0;
  const auto wants_more = [&] {
    return options.tokens == 0 || encoded.empty() ||
           encoded.size() - 1 <= options.tokens;
  };
  const auto take =
      [&](const EncodedDocument& document) -> absl::StatusOr<bool> {
    absl::Span<const int32_t> ids = document.ids;
    uint64_t text_bytes = document.text_bytes;
    // Bits per byte must not depend on how far a passage reaches past --tokens.
    if (document.form == DocumentForm::kContinuous && options.tokens > 0 &&
        encoded.size() + ids.size() > options.tokens + 2) {
      ids = ids.first(options.tokens + 2 - encoded.size());
      const size_t first_of_text = ids.front() == options.bos ? 1 : 0;
      ASSIGN_OR_RETURN(const std::string text,
                       tokenizer->Decode(ids.subspan(first_of_text)));
      text_bytes = text.size();
    }
    encoded.insert(encoded.end(), ids.begin(), ids.end());
    bytes += text_bytes;
    return wants_more();
  };
  for (const std::string& path : paths) {
    if (!wants_more()) break;
    const uint64_t before = bytes;
    ASSIGN_OR_RETURN(DocumentReader reader,
                     DocumentReader::Open(fs, path, options));
    RETURN_IF_ERROR(encoder.EncodeAll(reader, take));
    if (bytes == before && paths.size() > 1)
      options.on_note(path + kNoTextNote);
  }
  if (encoded.size() < 2) {
    return absl::InvalidArgumentError(
        absl::StrCat(options.text, ": ", encoded.size(),
                     " tokens of text; at least 2 are needed to predict one"));
  }
  const auto beyond =
      std::find_if(encoded.begin(), encoded.end(),
                   [vocab](int32_t id) { return id < 0 || id >= vocab; });
  if (beyond != encoded.end()) {
    return absl::InvalidArgumentError(absl::StrCat(
        options.text, ": token ", beyond - encoded.begin(), " is ", *beyond,
        ", the model has ", vocab, " rows; give its own --tokenizer"));
  }
  Windows windows;
  windows.bytes_per_token =
      static_cast<double>(bytes) / static_cast<double>(encoded.size());
  const uint64_t predicted = encoded.size() - 1;
  windows.whole = predicted / seq_len;
  windows.rest = predicted % seq_len;
  windows.rest_ids.assign(
      encoded.begin() + static_cast<int64_t>(windows.whole * seq_len),
      encoded.end());
  const auto ids = std::make_shared<std::vector<int32_t>>(std::move(encoded));
  windows.read = [ids, seq_len](
                     uint64_t first,
                     uint64_t count) -> absl::StatusOr<std::vector<int32_t>> {
    std::vector<int32_t> out;
    out.reserve(count * (seq_len + 1));
    for (uint64_t w = first; w < first + count; ++w) {
      const auto at = ids->begin() + static_cast<int64_t>(w * seq_len);
      out.insert(out.end(), at, at + seq_len + 1);
    }
    return out;
  };
  return windows;
}

}  // namespace

absl::StatusOr<EvalReport> EvaluateModel(
    FileSystem* fs, const EvalOptions& options,
    const std::function<void(uint64_t, uint64_t)>& on_progress) {
  if (options.data.empty() == options.text.empty()) {
    return absl::InvalidArgumentError(
        "give either --data (a shard of token ids) or --text (a text file)");
  }
  ASSIGN_OR_RETURN(const ModelConfig config, ReadHfConfig(fs, options.model));
  const auto positions = static_cast<uint64_t>(config.max_positions);
  const uint64_t length = options.seq_len > 0
                              ? options.seq_len
                              : std::min(positions, kLongestWindow);
  if (length > positions) {
    return absl::InvalidArgumentError(absl::StrCat(
        "--seq-len ", length, ": the model has ", PositionsText(config)));
  }
  const auto seq_len = static_cast<uint32_t>(length);
  ASSIGN_OR_RETURN(const Windows windows,
                   options.text.empty()
                       ? OfShard(fs, options, seq_len, config.vocab)
                       : OfText(fs, options, seq_len, config.vocab));
  ASSIGN_OR_RETURN(const Layout layout, BuildLayout(ModelTensors(config), 1));
  std::vector<float> theta(static_cast<size_t>(layout.elements));
  RETURN_IF_ERROR(
      ReadHfWeights(fs, options.model, config, layout, absl::MakeSpan(theta)));
  ASSIGN_OR_RETURN(
      const std::unique_ptr<Evaluator> evaluator,
      MakeEvaluator(config, layout, theta, options.threads, options.device));
  uint64_t whole = windows.whole;
  uint64_t rest = windows.rest;
  std::vector<int32_t> rest_ids = windows.rest_ids;
  if (options.tokens > 0 && options.tokens < whole * length + rest) {
    if (options.tokens < length && whole > 0) {
      ASSIGN_OR_RETURN(rest_ids, windows.read(0, 1));
    }
    whole = std::min(whole, options.tokens / length);
    rest = whole > 0 ? 0 : options.tokens;
    if (whole == 0) rest_ids.resize(rest + 1);
  }
  const uint64_t all = whole * length + rest;
  const uint64_t at_a_time = std::max<uint64_t>(kTokensAtATime / length, 1);
  LossSum total;
  const auto add = [&](std::vector<int32_t> ids, uint64_t count) {
    Batch batch;
    batch.windows = static_cast<int64_t>(count);
    batch.ids_per_window = static_cast<int64_t>(ids.size() / count);
    batch.ids = std::move(ids);
    const absl::StatusOr<LossSum> sum = evaluator->Evaluate(batch);
    if (!sum.ok()) return sum.status();
    total.loss_sum += sum->loss_sum;
    total.tokens += sum->tokens;
    on_progress(total.tokens, all);
    return absl::OkStatus();
  };
  for (uint64_t first = 0; first < whole; first += at_a_time) {
    const uint64_t count = std::min(at_a_time, whole - first);
    ASSIGN_OR_RETURN(std::vector<int32_t> ids, windows.read(first, count));
    RETURN_IF_ERROR(add(std::move(ids), count));
  }
  if (rest > 0) RETURN_IF_ERROR(add(std::move(rest_ids), 1));
  EvalReport report;
  report.tokens = total.tokens;
  report.loss = total.loss_sum / static_cast<double>(total.tokens);
  if (windows.bytes_per_token.has_value()) {
    report.bits_per_byte =
        report.loss / std::log(2.0) / *windows.bytes_per_token;
  }
  return report;
}

int RunEval(const EvalArguments& a, const GivenFlags& flags) {
  EvalOptions options = a.options;
  if (options.text.empty()) {
    flags.WarnIfSet({"tokenizer", "field", "split", "subset", "encoding",
                     "json-lines", "document-per-line", "document-per-file",
                     "separator", "bos", "special-tokens", "skip-bad"},
                    "without --text");
  } else {
    flags.WarnIfSet({"dtype"}, "with --text");
  }
  const bool show = ::isatty(STDERR_FILENO) != 0;
  absl::StatusOr<EvalReport> report = [&]() -> absl::StatusOr<EvalReport> {
    ASSIGN_OR_RETURN(options.framing, a.encode.Apply(flags, options));
    ASSIGN_OR_RETURN(options.format, ParseTokenFormat(a.dtype));
    options.threads = static_cast<int>(a.threads);
    FileSystem* const fs = FileSystem::Posix();
    ASSIGN_OR_RETURN(options.model, LocateModel(fs, options.model));
    ASSIGN_OR_RETURN(options.tokenizer, LocateTokenizer(fs, options.tokenizer));
    return EvaluateModel(fs, options, [&](uint64_t done, uint64_t all) {
      if (!show) return;
      absl::FPrintF(stderr, "\reval: %d of %d tokens", done, all);
      if (done == all) absl::FPrintF(stderr, "\n");
    });
  }();
  if (!report.ok()) {
    absl::FPrintF(stderr, "eval: %s\n", report.status().message());
    return ExitCodeOfTool(report.status());
  }
  const double perplexity = std::exp(report->loss);
  if (a.json) {
    nlohmann::ordered_json out;
    out["loss"] = report->loss;
    out["perplexity"] = perplexity;
    out["tokens"] = report->tokens;
    if (report->bits_per_byte.has_value()) {
      out["bits_per_byte"] = *report->bits_per_byte;
    }
    absl::PrintF("%s\n", out.dump());
    return kExitOk;
  }
  absl::PrintF("loss %.4f nats per token, perplexity %.2f, over %d tokens",
               report->loss, perplexity, report->tokens);
  if (report->bits_per_byte.has_value()) {
    absl::PrintF(", %.4f bits per byte", *report->bits_per_byte);
  }
  absl::PrintF("\n");
  return kExitOk;
}

}  // namespace diloco
