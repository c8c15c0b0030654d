// Implements train_tokenizer.h.
#include "worker/tools/train_tokenizer.h"

#include <algorithm>
#include <cstdio>
#include <optional>
#include <random>
#include <string_view>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/text/documents.h"
#include "common/text/text_inputs.h"
#include "common/tokenizer/sentencepiece_engine.h"
#include "common/tokenizer/tokenizer.h"
#include "worker/tools/text_flags.h"

namespace diloco {
namespace {

// SentencePiece drops longer sentences; lines are cut before.
constexpr size_t kSentenceBytes = 4096;

// Yields the text's lines in pieces that SentencePiece accepts, and remembers
// what went wrong while reading.
class SentenceSource {
 public:
  SentenceSource(FileSystem* fs, std::vector<std::string> paths,
                 const TrainTokenizerOptions& options)
      : fs_(fs), paths_(std::move(paths)), options_(options) {}

  bool Next(std::string* sentence) {
    while (at_ >= text_.size()) {
      const absl::StatusOr<bool> more = NextText();
      if (!more.ok()) status_ = more.status();
      if (!more.ok() || !*more) return false;
      at_ = 0;
    }
    const std::string_view ahead =
        std::string_view(text_).substr(at_, kSentenceBytes + 1);
    size_t end = at_ + std::min(ahead.find('\n'), ahead.size());
    bool cut = false;
    if (end - at_ > kSentenceBytes) {
      const size_t space = ahead.rfind(' ');
      end = at_ +
            (space != std::string::npos && space > 0 ? space : kSentenceBytes);
      // Not inside a character.
      while ((text_[end] & 0xC0) == 0x80) --end;
      cut = true;
    }
    sentence->assign(text_, at_, end - at_);
    bytes_ += end - at_;
    at_ = cut ? end : end + 1;
    return true;
  }
  const absl::Status& status() const { return status_; }
  // Given so far, without line ends.
  uint64_t bytes() const { return bytes_; }

 private:
  absl::StatusOr<bool> NextRecord(DocumentRecord* record) {
    for (; input_ < paths_.size(); ++input_) {
      const std::string& path = paths_[input_];
      if (!reader_.has_value()) {
        ASSIGN_OR_RETURN(reader_, DocumentReader::Open(fs_, path, options_));
        if (!reader_->note().empty()) {
          DILOCO_LOG(WARNING) << path << ": " << reader_->note();
        }
        bytes_before_ = bytes_;
      }
      ASSIGN_OR_RETURN(const bool more, reader_->Next(record));
      if (more) return true;
      if (bytes_ == bytes_before_ && paths_.size() > 1) {
        DILOCO_LOG(WARNING) << path << kNoTextNote;
      }
      const std::string note = std::exchange(blank_, {}).Note(path);
      if (!note.empty()) DILOCO_LOG(WARNING) << note;
      reader_.reset();
    }
    return false;
  }

  absl::StatusOr<bool> NextText() {
    DocumentRecord record;
    ASSIGN_OR_RETURN(const bool more, NextRecord(&record));
    if (!more) return false;
    uint64_t line = record.line;
    const bool null = record.null;
    absl::StatusOr<DocumentText> text =
        TextOf(std::move(record), reader_->form(), options_.field, &line);
    if (!text.ok()) {
      absl::Status bad =
          WithContext(text.status(), absl::StrCat(reader_->path(), ":", line));
      if (!options_.skip_bad) return bad;
      if (++skipped_ <= 10) {
        DILOCO_LOG(WARNING) << bad.message() << "; left out";
      }
      text_.clear();
      return true;
    }
    text_ = std::move(text->text);
    if (text_.empty()) blank_.Add(null);
    return true;
  }

  FileSystem* const fs_;
  const std::vector<std::string> paths_;
  size_t input_ = 0;
  std::optional<DocumentReader> reader_;
  uint64_t bytes_before_ = 0;  // Of earlier inputs.
  const TrainTokenizerOptions& options_;
  BlankRecords blank_;  // Of the current input.
  uint64_t skipped_ = 0;
  std::string text_;
  size_t at_ = 0;
  uint64_t bytes_ = 0;
  absl::Status status_;
};

struct SampledLine {
  uint64_t lot = 0;
  uint64_t number = 0;
  std::string text;
};

// Returns as many lines as fit into `max_bytes`, in their order. Each line
// draws a lot and the lowest stay, so every line has the same chance. The seed
// is fixed.
std::vector<SampledLine> SampleLines(SentenceSource& source,
                                     uint64_t max_bytes) {
  // Very short lines need more memory than their bytes.
  const auto cost = [](const SampledLine& line) {
    return std::max<uint64_t>(line.text.size(), 32);
  };
  std::vector<SampledLine> kept;  // This heap has the highest lot first.
  std::mt19937_64 random;
  uint64_t lowest_dropped = UINT64_MAX;
  uint64_t filled = 0;
  for (SampledLine line; source.Next(&line.text); ++line.number) {
    line.lot = random();
    if (line.text.empty() || line.lot >= lowest_dropped) continue;
    filled += cost(line);
    kept.push_back(line);
    std::ranges::push_heap(kept, {}, &SampledLine::lot);
    for (; filled > max_bytes; kept.pop_back()) {
      std::ranges::pop_heap(kept, {}, &SampledLine::lot);
      lowest_dropped = kept.back().lot;
      filled -= cost(kept.back());
    }
  }
  std::ranges::sort(kept, {}, &SampledLine::number);
  uint64_t bytes = 0;
  for (const SampledLine& line : kept) bytes += line.text.size();
  if (bytes < source.bytes() && source.status().ok()) {
    DILOCO_LOG(WARNING) << "training on a sample of " << bytes
                        << " of the text's " << source.bytes()
                        << " bytes, drawn evenly from all its lines";
  }
  return kept;
}

// SentencePiece's complaints that come from the text, in words of ours.
absl::Status Explain(const TrainTokenizerOptions& options, uint64_t bytes,
                     const std::string& error) {
  if (bytes == 0) {
    return absl::InvalidArgumentError(absl::StrCat(
        options.in, ": there is no text in it; name a file with text"));
  }
  unsigned long most = 0;
  unsigned long asked = 0;
  unsigned long fewest = 0;
  const size_t high = error.find("Vocabulary size too high");
  const size_t small = error.find("smaller than required_chars. ");
  if (high != std::string::npos) {
    const size_t at = error.find("<= ", high);
    if (at != std::string::npos) {
      std::sscanf(error.c_str() + at, "<= %lu", &most);
    }
    return absl::InvalidArgumentError(absl::StrCat(
        options.in, ": its ", bytes, " bytes are too little text for --vocab ",
        options.vocab, "; use more text, or --vocab ", most, " at most"));
  }
  if (small != std::string::npos &&
      std::sscanf(error.c_str() + small,
                  "smaller than required_chars. %lu vs %lu", &asked,
                  &fewest) == 2) {
    return absl::InvalidArgumentError(absl::StrCat(
        options.in, ": --vocab ", options.vocab,
        " is too small: its characters, the 256 bytes and the special pieces "
        "alone are ",
        fewest, "; use --vocab ", fewest, " at least"));
  }
  return absl::InternalError(
      absl::StrCat(options.in, ": SentencePiece cannot make ", options.vocab,
                   " pieces of it: ", error));
}

}  // namespace

absl::Status TrainTokenizer(FileSystem* fs,
                            const TrainTokenizerOptions& options) {
  ASSIGN_OR_RETURN(
      std::vector<std::string> paths,
      FindTextInputs(fs, options.in, options, [](const std::string& note) {
        DILOCO_LOG(WARNING) << note;
      }));
  ASSIGN_OR_RETURN(const std::string out, fs->FollowLinks(options.out));
  for (const std::string& path : paths) {
    ASSIGN_OR_RETURN(const std::string in, fs->FollowLinks(path));
    if (absl::StripPrefix(in, "./") != absl::StripPrefix(out, "./")) continue;
    return absl::InvalidArgumentError(absl::StrCat(
        options.out, ": the model would replace the text: name another --out"));
  }
  SentenceSource source(fs, std::move(paths), options);
  // Nothing is read before SentencePiece asks, which shows that it is there.
  std::optional<std::vector<SampledLine>> lines;
  size_t given = 0;
  const auto next = [&](std::string* sentence) {
    if (!lines.has_value()) lines = SampleLines(source, options.sample_bytes);
    if (given == lines->size() || !source.status().ok()) {
      *lines = std::vector<SampledLine>();
      given = 0;
      return false;
    }
    *sentence = std::move((*lines)[given++].text);
    return true;
  };
  std::string model;
  const std::string error = TrainSentencePiece(
      {{"model_type", "bpe"},
       {"vocab_size", absl::StrCat(options.vocab)},
       {"normalization_rule_name", "identity"},
       {"remove_extra_whitespaces", "false"},
       {"add_dummy_prefix", options.dummy_prefix ? "true" : "false"},
       {"user_defined_symbols", "\n"},
       {"byte_fallback", "true"},
       // Of the text; the rarest characters are made of bytes, and leave their
       // places to words.
       {"character_coverage", "0.9995"},
       {"num_threads", "1"},
       // Errors are returned, and said by us.
       {"minloglevel", "2"}},
      next, &model);
  RETURN_IF_ERROR(source.status());
  // The library is missing, which no other text would mend.
  if (!error.empty() && !lines.has_value())
    return absl::FailedPreconditionError(error);
  if (!error.empty()) return Explain(options, source.bytes(), error);
  return WriteFileAtomic(fs, options.out, model);
}

int RunTrainTokenizer(const TrainTokenizerArguments& a,
                      const GivenFlags& flags) {
  TrainTokenizerOptions options = a.options;
  ApplyJsonLines(a.json_lines, flags, options);
  absl::FPrintF(stderr, "train-tokenizer: making %d pieces from %s\n",
                options.vocab, options.in);
  const Instant begin = Clock::Real()->Now();
  const absl::Status status = TrainTokenizer(FileSystem::Posix(), options);
  if (!status.ok()) {
    absl::FPrintF(stderr, "train-tokenizer: %s\n", status.message());
    return ExitCodeOfTool(status);
  }
  absl::PrintF("%s: %d pieces, %.1f s\n", options.out, options.vocab,
               absl::ToDoubleSeconds(Clock::Real()->Now() - begin));
  return kExitOk;
}

}  // namespace diloco
