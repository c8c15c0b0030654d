#include "common/tokenizer/regex.h"

#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

constexpr size_t kFirstStackBytes = 32 << 10;
// A run of a million blanks can take some bytes for each.
constexpr size_t kMaxStackBytes = 256 << 20;
// Steps back in one search; those of real tokenizers need a handful.
constexpr uint32_t kMaxSteps = 1'000'000;

// Oniguruma (Ruby's syntax) to PCRE2 with UTF, UCP and MULTILINE.
class Translation {
 public:
  explicit Translation(absl::string_view pattern) : rest_(pattern) {}

  absl::StatusOr<std::string> Run() {
    while (!rest_.empty()) {
      RETURN_IF_ERROR(in_class_ ? InClass() : Outside());
    }
    if (in_class_) return Unsupported("an unclosed character class");
    return std::move(out_);
  }

 private:
  absl::Status Unsupported(absl::string_view what) const {
    return absl::InvalidArgumentError(
        absl::StrCat(what, " is not supported in a Regex, here before \"",
                     Printable(rest_.substr(0, 20)), "\""));
  }
  void Take(size_t bytes) {
    out_.append(rest_.data(), bytes);
    rest_.remove_prefix(bytes);
  }
  bool Replace(absl::string_view from, absl::string_view to) {
    if (!absl::StartsWith(rest_, from)) return false;
    out_.append(to.data(), to.size());
    rest_.remove_prefix(from.size());
    return true;
  }

  absl::Status Outside() {
    const char c = rest_[0];
    if (c == '\\') return Escape();
    if (c == '[') {
      in_class_ = true;
      Take(absl::StartsWith(rest_, "[^") ? 2 : 1);
      return absl::StartsWith(rest_, "]") ? Unsupported("an empty class")
                                          : absl::OkStatus();
    }
    if (absl::StartsWith(rest_, "(?")) {
      // Anything else, such as an option without a colon, reaches further in
      // one syntax than in the other.
      for (const char* group :
           {"(?:", "(?i:", "(?=", "(?!", "(?<=", "(?<!", "(?>"}) {
        if (absl::StartsWith(rest_, group)) {
          Take(std::string(group).size());
          return absl::OkStatus();
        }
      }
      return Unsupported("this kind of group");
    }
    if (c == '{') return Interval();
    Take(1);
    return absl::OkStatus();
  }

  // {n}, {n,} and {n,m}.
  absl::Status Interval() {
    size_t at = 1;
    while (at < rest_.size() && absl::ascii_isdigit(rest_[at])) ++at;
    bool good = at > 1;
    if (at < rest_.size() && rest_[at] == ',') ++at;
    while (at < rest_.size() && absl::ascii_isdigit(rest_[at])) ++at;
    good = good && at < rest_.size() && rest_[at] == '}';
    if (!good) return Unsupported("a brace that is not {n,m}");
    Take(at + 1);
    // There it repeats the interval, in PCRE2 it forbids to give back.
    return absl::StartsWith(rest_, "+") ? Unsupported("{n,m}+")
                                        : absl::OkStatus();
  }

  absl::Status InClass() {
    if (rest_[0] == '\\') return Escape();
    if (rest_[0] == '[') return Unsupported("a class in a class");
    if (absl::StartsWith(rest_, "&&")) return Unsupported("&&");
    if (rest_[0] == ']') in_class_ = false;
    Take(1);
    return absl::OkStatus();
  }

  absl::Status Escape() {
    // PCRE2's \s has U+180E, which has not been white space since Unicode 6.3.
    if (Replace("\\s", "\\p{White_Space}") ||
        Replace("\\S", "\\P{White_Space}") || Replace("\\d", "\\p{Nd}") ||
        Replace("\\D", "\\P{Nd}")) {
      return absl::OkStatus();
    }
    const char c = rest_.size() > 1 ? rest_[1] : '\0';
    if (c == 'p' || c == 'P') {
      const size_t end = rest_.find('}');
      if (end == absl::string_view::npos || rest_[2] != '{') {
        return Unsupported("a property without braces");
      }
      absl::string_view name = rest_.substr(3, end - 3);
      if (absl::StartsWith(name, "^")) name.remove_prefix(1);
      // General categories; scripts differ in their extensions.
      static constexpr absl::string_view kCategories[] = {
          "L",  "Lu", "Ll", "Lt", "Lm", "Lo", "M",  "Mn", "Mc", "Me", "N",
          "Nd", "Nl", "No", "P",  "Pc", "Pd", "Ps", "Pe", "Pi", "Pf", "Po",
          "S",  "Sm", "Sc", "Sk", "So", "Z",  "Zs", "Zl", "Zp"};
      for (const absl::string_view category : kCategories) {
        if (name != category) continue;
        Take(end + 1);
        return absl::OkStatus();
      }
      return Unsupported(absl::StrCat("the property ", Printable(name)));
    }
    if (absl::ascii_ispunct(c) || c == ' ' || c == 'r' || c == 'n' ||
        c == 't' || c == 'f' || (!in_class_ && (c == 'A' || c == 'z'))) {
      Take(2);
      return absl::OkStatus();
    }
    return Unsupported("this escape");
  }

  absl::string_view rest_;
  std::string out_;
  bool in_class_ = false;
};

std::string MessageOf(int error) {
  char text[200] = {};
  pcre2_get_error_message(error, reinterpret_cast<PCRE2_UCHAR*>(text),
                          sizeof(text));
  return text;
}

}  // namespace

struct RegexScratch::Impl {
  pcre2_match_data* match = pcre2_match_data_create(1, nullptr);
  pcre2_match_context* context = pcre2_match_context_create(nullptr);
  pcre2_jit_stack* stack =
      pcre2_jit_stack_create(kFirstStackBytes, kMaxStackBytes, nullptr);

  Impl() {
    pcre2_jit_stack_assign(context, nullptr, stack);
    pcre2_set_match_limit(context, kMaxSteps);
  }
  ~Impl() {
    pcre2_match_data_free(match);
    pcre2_match_context_free(context);
    pcre2_jit_stack_free(stack);
  }
};

RegexScratch::RegexScratch() : impl_(std::make_unique<Impl>()) {}
RegexScratch::~RegexScratch() = default;

struct Regex::Impl {
  pcre2_code* code = nullptr;
  ~Impl() { pcre2_code_free(code); }
};

Regex::Regex(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
Regex::Regex(Regex&&) noexcept = default;
Regex& Regex::operator=(Regex&&) noexcept = default;
Regex::~Regex() = default;

absl::StatusOr<Regex> Regex::Compile(absl::string_view pattern) {
  ASSIGN_OR_RETURN(const std::string translated, Translation(pattern).Run());
  int error = 0;
  size_t at = 0;
  auto impl = std::make_unique<Impl>();
  impl->code = pcre2_compile(
      reinterpret_cast<PCRE2_SPTR>(translated.data()), translated.size(),
      PCRE2_UTF | PCRE2_UCP | PCRE2_MULTILINE | PCRE2_NEVER_BACKSLASH_C, &error,
      &at, nullptr);
  if (impl->code == nullptr) {
    return absl::InvalidArgumentError(
        absl::StrCat("no valid Regex: ", MessageOf(error)));
  }
  // Where the system forbids it, matching works without, but slowly.
  pcre2_jit_compile(impl->code, PCRE2_JIT_COMPLETE);
  return Regex(std::move(impl));
}

bool Regex::Find(absl::string_view text, size_t from, RegexScratch* scratch,
                 size_t* begin, size_t* end) const {
  const int found = pcre2_match(
      impl_->code, reinterpret_cast<PCRE2_SPTR>(text.data()), text.size(), from,
      PCRE2_NO_UTF_CHECK, scratch->impl_->match, scratch->impl_->context);
  if (found >= 0) {
    const size_t* const span = pcre2_get_ovector_pointer(scratch->impl_->match);
    *begin = span[0];
    *end = span[1];
    return true;
  }
  if (found != PCRE2_ERROR_NOMATCH) {
    scratch->status.Update(absl::ResourceExhaustedError(
        absl::StrCat("a Regex of the tokenizer takes too long to match: ",
                     MessageOf(found))));
  }
  return false;
}

}  // namespace diloco
