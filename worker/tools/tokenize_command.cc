// The command line of tokenize: a line that shows how far it is, and a table.
#include "worker/tools/tokenize_command.h"

#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <memory>
#include <thread>

#include "absl/strings/str_format.h"
#include "common/base/clock.h"
#include "common/base/status_macros.h"
#include "common/corpus/text_defaults.h"
#include "common/hub/hub.h"
#include "common/text/text_inputs.h"
#include "common/text/tokenize.h"

namespace diloco {
namespace {

// On a terminal a line that changes; in a log a line now and then.
class ProgressLine {
 public:
  void Show(const TokenizeOptions::Progress& progress) {
    const Instant now = Clock::Real()->Now();
    // What an earlier run has done took no time of this one.
    if (!first_.has_value()) first_ = progress;
    if (now - shown_ < (terminal_ ? absl::Milliseconds(200) : kEvery)) return;
    shown_ = now;
    const double seconds = absl::ToDoubleSeconds(now - begin_);
    const auto megabytes = [](uint64_t bytes) {
      return static_cast<double>(bytes) / 1e6;
    };
    std::string how_far;
    if (progress.all > 0 && progress.read > first_->read) {
      const double done = static_cast<double>(progress.read) /
                          static_cast<double>(progress.all);
      const double rate = (megabytes(progress.read) - megabytes(first_->read));
      const double left =
          seconds / rate * (megabytes(progress.all) - megabytes(progress.read));
      const auto filled = static_cast<size_t>(done * kBar);
      how_far = absl::StrFormat(
          "[%s%s] %2.0f%%, %s left, ", std::string(filled, '='),
          std::string(kBar - std::min(filled, kBar), ' '), 100 * done,
          absl::FormatDuration(absl::Seconds(static_cast<int64_t>(left) + 1)));
    }
    absl::FPrintF(
        stderr, "%s%s%s: %d documents, %.1f MB of text, %.1f MB/s, %d tokens%s",
        terminal_ ? "\r\x1b[K" : "", how_far,
        progress.file.substr(progress.file.rfind('/') + 1), progress.documents,
        megabytes(progress.text_bytes),
        megabytes(progress.text_bytes - first_->text_bytes) / seconds,
        progress.tokens, terminal_ ? "" : "\n");
    open_ = terminal_;
  }
  void End() {
    if (open_) std::fputs("\n", stderr);
    open_ = false;
  }

 private:
  static constexpr absl::Duration kEvery = absl::Seconds(10);
  static constexpr size_t kBar = 20;

  const bool terminal_ = isatty(STDERR_FILENO) != 0;
  const Instant begin_ = Clock::Real()->Now();
  Instant shown_ = begin_;
  std::optional<TokenizeOptions::Progress> first_;
  bool open_ = false;
};

void PrintResult(const DatasetManifest& manifest,
                 const TokenizeOptions::Progress& progress) {
  absl::PrintF("%-14s %-6s %12s %10s %12s %7s\n", "shard", "split", "tokens",
               "documents", "text bytes", "max id");
  for (const DatasetManifest::Shard& shard : manifest.shards) {
    absl::PrintF("%-14s %-6s %12d %10d %12d %7d\n", shard.file, shard.split,
                 shard.tokens, shard.documents, shard.text_bytes, shard.max_id);
  }
  if (progress.skipped > 0) {
    absl::PrintF("%d records were not text and were skipped\n",
                 progress.skipped);
  }
}

}  // namespace

int RunTokenize(const TokenizeArguments& a, const GivenFlags& flags) {
  TokenizeOptions options = a.options;
  if (options.valid_every == 0)
    flags.WarnIfSet({"valid-tokens"}, "without --valid-every");
  if (options.tokenizer_file == kBytesTokenizer) {
    flags.WarnIfSet({"special-tokens"}, "without --tokenizer");
  }
  FileSystem* const fs = FileSystem::Posix();
  ProgressLine line;
  TokenizeOptions::Progress last;
  options.on_progress = [&](const TokenizeOptions::Progress& progress) {
    last = progress;
    line.Show(progress);
  };
  options.on_note = [&](const std::string& note) {
    line.End();
    absl::FPrintF(stderr, "tokenize: %s\n", note);
  };
  const auto manifest = [&]() -> absl::StatusOr<DatasetManifest> {
    ASSIGN_OR_RETURN(const Framing framing, a.encode.Apply(flags, options));
    if (a.dtype != "auto") {
      const absl::StatusOr<TokenFormat> format = ParseTokenFormat(a.dtype);
      if (!format.ok()) return WithContext(format.status(), "--dtype");
      options.dtype = *format;
    }
    absl::StatusOr<std::vector<std::string>> inputs =
        FindTextInputs(fs, a.in, options, options.on_note);
    if (!inputs.ok()) return WithContext(inputs.status(), "--in");
    options.in = *std::move(inputs);
    ASSIGN_OR_RETURN(options.tokenizer_file,
                     LocateTokenizer(fs, options.tokenizer_file));
    options.token_ids = HoldsTokenIds(fs, options.in[0], options);
    ASSIGN_OR_RETURN(const std::unique_ptr<Tokenizer> tokenizer,
                     PrepareReading(fs, options.in, framing, options));
    return Tokenize(fs, *tokenizer, options);
  }();
  line.End();
  if (!manifest.ok()) {
    absl::FPrintF(stderr, "tokenize: %s\n", manifest.status().message());
    return ExitCodeOfTool(manifest.status());
  }
  PrintResult(*manifest, last);
  if (options.valid_every > 0 && manifest->shards.back().tokens == 0)
    options.on_note(absl::StrCat("valid.bin is empty, because there are only ",
                                 last.documents,
                                 " documents; lower --valid-every"));
  return kExitOk;
}

}  // namespace diloco
