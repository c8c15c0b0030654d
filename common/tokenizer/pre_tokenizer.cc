#include "common/tokenizer/pre_tokenizer.h"

#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

using Behavior = HfTokenizer::Behavior;
using PreTokenizerKind = HfTokenizer::PreTokenizer::Kind;
using Prefix = HfTokenizer::PreTokenizer::Prefix;

// Takes matches and what lies between them in their order, and joins those
// that belong together.
class Joiner {
 public:
  Joiner(Behavior behavior, absl::string_view text,
         absl::FunctionRef<void(absl::string_view)> out)
      : behavior_(behavior), text_(text), out_(out) {}

  void Add(size_t begin, size_t end, bool match) {
    if (begin == end || (match && behavior_ == Behavior::kRemoved)) return;
    if (end_ > 0 && !Joins(match)) out_(text_.substr(begin_, end_ - begin_));
    if (end_ == 0 || !Joins(match)) begin_ = begin;
    end_ = end;
    last_match_ = match;
  }
  void End() {
    if (end_ > 0) out_(text_.substr(begin_, end_ - begin_));
  }

 private:
  bool Joins(bool match) const {
    switch (behavior_) {
      case Behavior::kContiguous:
        return match == last_match_;
      case Behavior::kMergedWithPrevious:
        return match && !last_match_;
      case Behavior::kMergedWithNext:
        return !match && last_match_;
      case Behavior::kRemoved:
      case Behavior::kIsolated:
        return false;
    }
    return false;
  }

  const Behavior behavior_;
  const absl::string_view text_;
  const absl::FunctionRef<void(absl::string_view)> out_;
  // Of the piece that may still grow; nothing ends at 0.
  size_t begin_ = 0;
  size_t end_ = 0;
  bool last_match_ = false;
};

void SplitAt(const TextPattern& pattern, Behavior behavior, bool invert,
             absl::string_view text, RegexScratch* scratch,
             absl::FunctionRef<void(absl::string_view)> out) {
  Joiner joiner(behavior, text, out);
  size_t at = 0;
  size_t search = 0;
  size_t begin = 0;
  size_t end = 0;
  while (search <= text.size() &&
         pattern.Find(text, search, scratch, &begin, &end)) {
    joiner.Add(at, begin, invert);
    joiner.Add(begin, end, !invert);
    at = end;
    // Behind an empty match the next one is looked for a character further on.
    search = end;
    if (begin == end) {
      do {
        ++search;
      } while (search < text.size() && (text[search] & 0xC0) == 0x80);
    }
  }
  joiner.Add(at, text.size(), invert);
  joiner.End();
}

}  // namespace

absl::StatusOr<TextPattern> TextPattern::Compile(
    const HfTokenizer::Pattern& pattern) {
  TextPattern compiled;
  if (pattern.regex) {
    absl::StatusOr<Regex> regex = Regex::Compile(pattern.text);
    if (!regex.ok()) return WithContext(regex.status(), pattern.path);
    compiled.regex_ = *std::move(regex);
  } else {
    compiled.literal_ = pattern.text;
  }
  return compiled;
}

bool TextPattern::Find(absl::string_view text, size_t from,
                       RegexScratch* scratch, size_t* begin,
                       size_t* end) const {
  if (regex_.has_value()) return regex_->Find(text, from, scratch, begin, end);
  *begin = text.find(literal_, from);
  *end = *begin + literal_.size();
  return *begin != absl::string_view::npos;
}

absl::StatusOr<PreTokenizer> PreTokenizer::Create(
    const std::vector<HfTokenizer::PreTokenizer>& steps) {
  PreTokenizer out;
  for (const HfTokenizer::PreTokenizer& rule : steps) {
    Step step{.rule = rule, .pattern = std::nullopt};
    HfTokenizer::Pattern pattern = rule.pattern;
    if (rule.kind == PreTokenizerKind::kMetaspace && rule.split) {
      pattern = {.text = rule.space, .regex = false, .path = ""};
      step.rule.behavior = Behavior::kMergedWithNext;
    }
    if (!pattern.text.empty()) {
      ASSIGN_OR_RETURN(step.pattern, TextPattern::Compile(pattern));
    }
    out.steps_.push_back(std::move(step));
  }
  return out;
}

void PreTokenizer::Split(
    absl::string_view text, bool first, RegexScratch* scratch,
    absl::FunctionRef<void(absl::string_view)> word) const {
  Run(0, text, first, scratch, word);
}

void PreTokenizer::Run(size_t number, absl::string_view text, bool first,
                       RegexScratch* scratch,
                       absl::FunctionRef<void(absl::string_view)> word) const {
  if (text.empty()) return;
  if (number == steps_.size()) return word(text);
  const Step& step = steps_[number];
  const HfTokenizer::PreTokenizer& rule = step.rule;
  std::string changed;
  if (rule.kind == PreTokenizerKind::kMetaspace) {
    changed = absl::StrReplaceAll(text, {{" ", rule.space}});
    text = changed;
  }
  const absl::string_view space = rule.kind == PreTokenizerKind::kMetaspace
                                      ? absl::string_view(rule.space)
                                      : " ";
  if ((rule.prefix == Prefix::kAlways ||
       (rule.prefix == Prefix::kFirst && first)) &&
      !absl::StartsWith(text, space)) {
    changed = absl::StrCat(space, text);
    text = changed;
  }
  const auto next = [&](absl::string_view piece) {
    Run(number + 1, piece, first && piece.data() == text.data(), scratch, word);
  };
  if (!step.pattern.has_value()) return next(text);
  SplitAt(*step.pattern, rule.behavior, rule.invert, text, scratch, next);
}

}  // namespace diloco
