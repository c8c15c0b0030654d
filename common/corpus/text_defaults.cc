#include "common/corpus/text_defaults.h"

#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"
#include "common/text/file_kinds.h"

namespace diloco {

void TextTraits::AddFile(const std::string& name, uint64_t bytes) {
  ++files_;
  if (bytes < 256 << 10 && !HasRecords(KindOfFile(name))) ++articles_;
}

void TextTraits::AddDocument(const EncodedDocument& document) {
  if (!document.marker_warning.empty()) {
    ++with_marker_;
    begins_with_marker_ |= documents_ == 0;
  }
  ++documents_;
  if (document.has_separator_inside) ++with_separator_;
  const bool is_record = document.form == DocumentForm::kJsonLines ||
                         document.form == DocumentForm::kTable;
  (is_record ? has_records_ : has_plain_text_) = true;
  has_paragraphs_ |= document.form == DocumentForm::kParagraphs;
}

bool TextTraits::HasArticles() const {
  return !has_records_ && files_ >= 20 && 10 * articles_ >= 9 * files_;
}

bool TextTraits::HasChats() const {
  return begins_with_marker_ || 10 * with_marker_ > documents_;
}

TextSpec ChooseReading(const NamedText& text, const TextTraits& traits,
                       const Tokenizer& tokenizer) {
  TextSpec spec = text.spec;
  if (spec.documents == "auto" && traits.HasArticles())
    spec.documents = "files";
  if (!text.sets_special_tokens) spec.special_tokens |= traits.HasChats();
  for (const char* end : kDocumentEnds) {
    const std::optional<int32_t> id = tokenizer.IdOf(end);
    if (spec.separator.empty() && id.has_value() && id != tokenizer.eos_id())
      spec.separator = end;
  }
  return spec;
}

std::string DescribeReading(const TextSpec& spec) {
  return absl::StrCat(
      "documents=", Printable(spec.documents),
      " special_tokens=", spec.special_tokens ? "true" : "false", " separator=",
      spec.separator.empty() ? "auto" : QuoteText(spec.separator),
      " bos=", Printable(spec.bos));
}

}  // namespace diloco
