#include "common/corpus/text_defaults.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/source_checks.h"
#include "common/hub/hub_dataset.h"
#include "common/text/file_kinds.h"

namespace diloco {
namespace {

// Adds the first documents of each of `parts` parts. The later reading reports
// bad records.
absl::Status SampleFile(FileSystem* fs, const std::string& path,
                        const TextOptions& options, uint64_t parts,
                        uint64_t reach, DocumentEncoder& encoder,
                        TextTraits& traits) {
  constexpr uint64_t kBytesOfAPart = 64 << 10;
  ASSIGN_OR_RETURN(const std::string local, LocalFileOf(path));
  ASSIGN_OR_RETURN(const auto file, fs->OpenForRead(local));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  ASSIGN_OR_RETURN(DocumentReader reader,
                   DocumentReader::Open(fs, path, options));
  // A small table or compressed file may have all its documents in one part.
  uint64_t bytes = 0, most = size < 4 << 20 ? 4 * kBytesOfAPart * parts : 0;
  const auto look =
      [&](const EncodedDocument& document) -> absl::StatusOr<bool> {
    traits.AddDocument(document);
    return (bytes += document.text_bytes) < most;
  };
  for (uint64_t part = 0; part < parts; ++part) {
    if (reader.streams() && size * part / parts > reach) break;
    if (part > 0 && !reader.streams()) {
      ASSIGN_OR_RETURN(reader, DocumentReader::Open(fs, path, options));
    }
    RETURN_IF_ERROR(
        reader.Select(size * part / parts, size * (part + 1) / parts, size));
    most += kBytesOfAPart;
    if (!encoder.EncodeAll(reader, look).ok()) break;
  }
  return absl::OkStatus();
}

}  // namespace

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

absl::StatusOr<TextTraits> TraitsOf(FileSystem* fs,
                                    const std::vector<std::string>& paths,
                                    const TextOptions& text, bool skip_bad,
                                    uint64_t reach,
                                    const Tokenizer& tokenizer) {
  constexpr size_t kSamples = 32;
  // Each file on the hub is a whole download.
  const size_t files =
      std::min<size_t>(paths.size(), IsHubUrl(paths[0]) ? 1 : kSamples);
  EncodeOptions options;
  static_cast<TextOptions&>(options) = text;
  options.find_all_markers = true;
  options.skip_bad = skip_bad;
  DocumentEncoder encoder(tokenizer, options);
  TextTraits traits;
  for (size_t i = 0; i < paths.size() && paths[i] != kStandardInput; ++i) {
    if (const auto file = fs->OpenForRead(paths[i]); file.ok())
      traits.AddFile(paths[i], (*file)->Size().value_or(0));
    if (i * files % paths.size() < files)
      RETURN_IF_ERROR(SampleFile(fs, paths[i], options, kSamples / files, reach,
                                 encoder, traits));
  }
  return traits;
}

std::string ChooseSeparator(const Tokenizer& tokenizer) {
  for (const char* end : kDocumentEnds) {
    const std::optional<int32_t> id = tokenizer.IdOf(end);
    if (id.has_value() && id != tokenizer.eos_id()) return end;
  }
  return "";
}

TextSpec ChooseReading(const NamedText& text, const TextTraits& traits,
                       const Tokenizer& tokenizer) {
  TextSpec spec = text.spec;
  if (spec.documents == "auto" && traits.HasArticles())
    spec.documents = "files";
  if (!text.sets_special_tokens) spec.special_tokens |= traits.HasChats();
  if (spec.separator.empty()) spec.separator = ChooseSeparator(tokenizer);
  return spec;
}

absl::StatusOr<std::unique_ptr<Tokenizer>> PrepareReading(
    FileSystem* fs, const std::vector<std::string>& paths, Framing framing,
    EncodeOptions& options) {
  constexpr uint64_t kReach = 4 << 20;  // The command should begin at once.
  RETURN_IF_ERROR(CheckReadingOfFiles(fs, paths, options));
  const auto open = [&] {
    return OpenTokenizer(fs, options.tokenizer_file,
                         {.special_tokens = options.special_tokens});
  };
  ASSIGN_OR_RETURN(std::unique_ptr<Tokenizer> tokenizer, open());
  if (!framing.sets_special_tokens && !options.special_tokens &&
      !options.token_ids && !tokenizer->special_tokens().empty()) {
    ASSIGN_OR_RETURN(
        const TextTraits traits,
        TraitsOf(fs, paths, options, options.skip_bad, kReach, *tokenizer));
    if (traits.HasChats()) {
      options.on_note("the text has chat markers, which become their tokens");
      options.special_tokens = true;
      ASSIGN_OR_RETURN(tokenizer, open());
    }
  }
  if (framing.separator.empty())
    framing.separator = ChooseSeparator(*tokenizer);
  RETURN_IF_ERROR(ResolveFraming(*tokenizer, framing, options));
  return tokenizer;
}

std::string DescribeReading(const TextSpec& spec) {
  return absl::StrCat(
      "documents=", Printable(spec.documents),
      " special_tokens=", spec.special_tokens ? "true" : "false", " separator=",
      spec.separator.empty() ? "auto" : QuoteText(spec.separator),
      " bos=", Printable(spec.bos));
}

}  // namespace diloco
