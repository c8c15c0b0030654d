#include "common/tokenizer/text_normalizer.h"

#include <utf8proc.h>

#include <algorithm>
#include <cstdlib>
#include <iterator>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

using NormalizerKind = HfTokenizer::Normalizer::Kind;

utf8proc_option_t OptionsOf(NormalizerKind form) {
  int options = UTF8PROC_STABLE;
  const bool composed =
      form == NormalizerKind::kNfc || form == NormalizerKind::kNfkc;
  options |= composed ? UTF8PROC_COMPOSE : UTF8PROC_DECOMPOSE;
  if (form == NormalizerKind::kNfkc || form == NormalizerKind::kNfkd)
    options |= UTF8PROC_COMPAT;
  return static_cast<utf8proc_option_t>(options);
}

// Characters below these are in the form already and stay so beside each other:
// U+0300 is the first combining mark, and U+00A0 the first with a
// decomposition.
uint8_t FirstChangingByte(NormalizerKind form) {
  return form == NormalizerKind::kNfc ? 0xCC : 0xC2;
}

// Only stretches with characters that may change go through the library; an
// ASCII character is a border that nothing composes across, except with what
// follows it.
void ToForm(NormalizerKind form, absl::string_view text, std::string* out) {
  const uint8_t changing = FirstChangingByte(form);
  const auto byte = [&](size_t i) { return static_cast<uint8_t>(text[i]); };
  size_t done = 0;
  for (size_t at = 0; at < text.size(); ++at) {
    if (byte(at) < changing) continue;
    // From the character before, up to the next ASCII one.
    size_t begin = at;
    if (begin > done) --begin;
    while (begin > done && (byte(begin) & 0xC0) == 0x80) --begin;
    while (at < text.size() && byte(at) >= 0x80) ++at;
    out->append(text.data() + done, begin - done);
    utf8proc_uint8_t* changed = nullptr;
    const utf8proc_ssize_t size = utf8proc_map(
        reinterpret_cast<const utf8proc_uint8_t*>(text.data() + begin),
        static_cast<utf8proc_ssize_t>(at - begin), &changed, OptionsOf(form));
    // It fails only for bytes that are no UTF-8, or without memory.
    if (size > 0) out->append(reinterpret_cast<const char*>(changed), size);
    std::free(changed);
    done = at;
  }
  out->append(text.data() + done, text.size() - done);
}

// As the normalizer Nmt of the package, which is for all Unicode characters.
void ApplyNmt(absl::string_view text, std::string* out) {
  static constexpr absl::string_view kSpaces[] = {
      "\u1680", "\u200B", "\u200C", "\u200D", "\u200E", "\u200F",
      "\u2028", "\u2029", "\u2581", "\uFEFF", "\uFFFD"};
  while (!text.empty()) {
    const absl::string_view one = text.substr(0, Utf8Length(text));
    const char c = one[0];
    text.remove_prefix(one.size());
    if (c == '\t' || c == '\n' || c == '\f' || c == '\r' ||
        std::count(std::begin(kSpaces), std::end(kSpaces), one) > 0) {
      out->push_back(' ');
    } else if ((c > 0 && c < ' ') || c == '\x7f' || one == "\u008F" ||
               one == "\u009F") {
      continue;
    } else {
      out->append(one.data(), one.size());
    }
  }
}

// Several steps that each make the text longer would fill the memory. Unicode's
// forms need 11 times at most, blanks 3 times.
constexpr size_t kMaxGrowth = 64;

void ReplaceAll(const TextPattern& pattern, const std::string& by,
                absl::string_view text, size_t most, RegexScratch* scratch,
                std::string* out) {
  size_t done = 0;
  size_t begin = 0;
  size_t end = 0;
  while (pattern.Find(text, done, scratch, &begin, &end)) {
    // Create has refused those that always do; others do between characters.
    if (begin == end) {
      scratch->status.Update(absl::InvalidArgumentError(
          "a Regex of the tokenizer's normalizer matches an empty text, which "
          "is not supported here"));
      return;
    }
    out->append(text.data() + done, begin - done);
    out->append(by);
    done = end;
    if (out->size() > most) {
      scratch->status.Update(absl::ResourceExhaustedError(
          absl::StrCat("the tokenizer's normalizer makes more than ", most,
                       " bytes of the text")));
      return;
    }
  }
  out->append(text.data() + done, text.size() - done);
}

}  // namespace

size_t WhiteSpaceLength(absl::string_view text) {
  static constexpr absl::string_view kWide[] = {
      "\u0085", "\u00A0", "\u1680", "\u2000", "\u2001", "\u2002", "\u2003",
      "\u2004", "\u2005", "\u2006", "\u2007", "\u2008", "\u2009", "\u200A",
      "\u2028", "\u2029", "\u202F", "\u205F", "\u3000"};
  if (text.empty()) return 0;
  if (text[0] == ' ' || (text[0] >= '\t' && text[0] <= '\r')) return 1;
  for (const absl::string_view space : kWide) {
    if (absl::StartsWith(text, space)) return space.size();
  }
  return 0;
}

size_t WhiteSpaceBehind(absl::string_view text) {
  size_t begin = text.size();
  while (begin > 0) {
    size_t at = begin - 1;
    while (at > 0 && (text[at] & 0xC0) == 0x80) --at;
    if (WhiteSpaceLength(text.substr(at)) == 0) break;
    begin = at;
  }
  return text.size() - begin;
}

absl::StatusOr<TextNormalizer> TextNormalizer::Create(
    const std::vector<HfTokenizer::Normalizer>& steps) {
  TextNormalizer out;
  RegexScratch scratch;
  for (const HfTokenizer::Normalizer& rule : steps) {
    Step step{.rule = rule, .pattern = std::nullopt, .charsmap = std::nullopt};
    if (rule.kind == NormalizerKind::kPrecompiled) {
      absl::StatusOr<Charsmap> charsmap = Charsmap::Parse(rule.text);
      if (!charsmap.ok()) {
        return WithContext(charsmap.status(), rule.pattern.path);
      }
      step.charsmap = *std::move(charsmap);
    }
    if (rule.kind == NormalizerKind::kReplace) {
      ASSIGN_OR_RETURN(step.pattern, TextPattern::Compile(rule.pattern));
      size_t begin = 0;
      size_t end = 0;
      if (step.pattern->Find("", 0, &scratch, &begin, &end)) {
        return absl::InvalidArgumentError(absl::StrCat(
            rule.pattern.path,
            ": a Regex that matches an empty text is not supported here"));
      }
    }
    out.steps_.push_back(std::move(step));
  }
  return out;
}

absl::string_view TextNormalizer::Normalize(absl::string_view text,
                                            RegexScratch* scratch,
                                            std::string* buffer) const {
  const size_t most = 4096 + kMaxGrowth * text.size();
  for (const Step& step : steps_) {
    const HfTokenizer::Normalizer& rule = step.rule;
    if (text.empty()) return text;
    if (rule.kind == NormalizerKind::kStrip) {
      while (rule.left && WhiteSpaceLength(text) > 0) {
        text.remove_prefix(WhiteSpaceLength(text));
      }
      if (rule.right) text.remove_suffix(WhiteSpaceBehind(text));
      continue;
    }
    std::string changed;
    changed.reserve(text.size() + text.size() / 2);
    if (rule.kind == NormalizerKind::kPrepend) {
      absl::StrAppend(&changed, rule.text, text);
    } else if (rule.kind == NormalizerKind::kReplace) {
      ReplaceAll(*step.pattern, rule.text, text, most, scratch, &changed);
    } else if (rule.kind == NormalizerKind::kNmt) {
      ApplyNmt(text, &changed);
    } else if (rule.kind == NormalizerKind::kPrecompiled) {
      step.charsmap->Apply(text, &changed);
    } else {
      ToForm(rule.kind, text, &changed);
    }
    // `text` may lie in it.
    *buffer = std::move(changed);
    text = *buffer;
  }
  return text;
}

}  // namespace diloco
