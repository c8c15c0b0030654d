#include "common/text/document_encoder.h"

#include <algorithm>
#include <iterator>
#include <limits>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/data/fingerprint.h"
#include "common/text/passages.h"

namespace diloco {
namespace {

constexpr uint64_t kNotes = 10;

// Whether `separator` would cut a document in two. At its start, or before a
// final newline, it cuts off nothing of worth.
bool HasInside(absl::Span<const int32_t> ids, int32_t separator) {
  const auto is_text = [&](int32_t id) { return id != separator; };
  const auto start = std::find_if(ids.begin(), ids.end(), is_text);
  return std::count_if(std::find(start, ids.end(), separator), ids.end(),
                       is_text) > 1;
}

absl::StatusOr<int32_t> SeparatorOf(const Tokenizer& tokenizer,
                                    const std::string& token) {
  const std::optional<int32_t> id = tokenizer.IdOf(token);
  if (id.has_value()) return *id;
  return absl::InvalidArgumentError(
      absl::StrCat("--separator ", token, ": the tokenizer has no such token"));
}

// Without a tokenizer, the separator is given as an id.
absl::Status PrepareTokenIds(const std::string& separator,
                             EncodeOptions* options) {
  options->on_note(absl::StrCat(
      options->field, " holds token ids; padding that ", kAttentionMask,
      " marks is dropped, and other fields, such as labels, are not used"));
  if (options->tokenizer_file != kBytesTokenizer) return absl::OkStatus();
  if (separator.empty()) {
    options->on_note(
        "nothing is put between documents; --tokenizer or --separator ID adds "
        "an end token where one is missing");
    return absl::OkStatus();
  }
  const int32_t last =
      options->dtype == TokenFormat::kUint16 ? UINT16_MAX : INT32_MAX;
  int32_t id = 0;
  if (!absl::SimpleAtoi(separator, &id) || id < 0 || id > last) {
    return absl::InvalidArgumentError(
        absl::StrCat("--separator ", separator,
                     ": without --tokenizer, expected an id from 0 to ", last));
  }
  options->separator = id;
  return absl::OkStatus();
}

std::vector<TokenFinder::Token> EndMarkers(const Tokenizer& tokenizer,
                                           const EncodeOptions& options,
                                           std::optional<int32_t> separator) {
  if (options.form != DocumentForm::kContinuous || !separator.has_value())
    return {};
  // Corpora have GPT-2's marker, whatever the model's own is.
  std::vector<TokenFinder::Token> markers = {{.text = "<|endoftext|>"}};
  // In a chat, the tokenizer's own marker may end only a turn.
  if (options.special_tokens) return markers;
  const std::vector<std::string> special = tokenizer.special_tokens();
  const auto own = std::ranges::find(
      special, separator,
      [&](const std::string& text) { return tokenizer.IdOf(text); });
  if (own != special.end()) markers.push_back({.text = *own});
  return markers;
}

// A shingle is a run of tokens that its own hash selects, about one in 64. A
// copy of a text therefore has the same shingles, wherever it begins.
constexpr size_t kShingleTokens = 64;
struct Shingle {
  size_t end;
  uint64_t hash;
};

std::vector<Shingle> ShinglesOf(absl::Span<const int32_t> ids) {
  constexpr uint64_t kBase = 0x9E3779B97F4A7C15;
  uint64_t weight = 1;  // This is the factor of the token that leaves the run.
  for (size_t i = 0; i < kShingleTokens; ++i) weight *= kBase;
  std::vector<Shingle> shingles;
  uint64_t hash = 0;
  for (size_t i = 0; i < ids.size(); ++i) {
    if (i >= kShingleTokens)
      hash -= weight * static_cast<uint64_t>(ids[i - kShingleTokens]);
    hash = (hash + static_cast<uint64_t>(ids[i])) * kBase;
    if (i + 1 >= kShingleTokens && hash >> 58 == 1)
      shingles.push_back({i + 1, hash});
  }
  return shingles;
}

}  // namespace

absl::Status ResolveFraming(const Tokenizer& tokenizer, const Framing& framing,
                            EncodeOptions& options) {
  if (options.token_ids)
    RETURN_IF_ERROR(PrepareTokenIds(framing.separator, &options));
  if (!framing.separator.empty() && !options.separator.has_value()) {
    ASSIGN_OR_RETURN(options.separator,
                     SeparatorOf(tokenizer, framing.separator));
  } else if (!tokenizer.eos_id().has_value() &&
             options.tokenizer_file != kBytesTokenizer) {
    options.on_note(
        "the tokenizer does not say which token ends a text: a newline "
        "separates documents; --separator names a token");
  }
  const bool usual = !options.token_ids && !tokenizer.prefix().empty() &&
                     tokenizer.bos_id().has_value();
  if (framing.bos.value_or(usual)) {
    options.bos = tokenizer.bos_id();
    if (!options.bos.has_value()) {
      return absl::InvalidArgumentError(absl::StrCat("--bos: the tokenizer ",
                                                     options.tokenizer_file,
                                                     " has no BOS token"));
    }
  }
  return absl::OkStatus();
}

std::vector<absl::Span<const int32_t>> EncodedDocument::Excerpts(
    uint32_t tokens) const {
  if (tokens == 0 || (!is_passage && ids.size() / 2 <= tokens)) return {ids};
  std::vector<absl::Span<const int32_t>> excerpts;
  for (size_t at = 1; at + tokens < ids.size(); at += tokens)
    excerpts.emplace_back(&ids[at], tokens);
  return excerpts;
}

uint64_t FingerprintOfIds(absl::Span<const int32_t> ids) {
  return Fingerprint(Sha256(absl::string_view(
      reinterpret_cast<const char*>(ids.data()), ids.size() * sizeof(ids[0]))));
}

std::vector<uint64_t> FingerprintsOfPassage(absl::Span<const int32_t> ids) {
  std::vector<uint64_t> hashes;
  std::ranges::transform(ShinglesOf(ids), std::back_inserter(hashes),
                         &Shingle::hash);
  return hashes;
}

DocumentEncoder::DocumentEncoder(const Tokenizer& tokenizer,
                                 const EncodeOptions& options)
    : tokenizer_(tokenizer),
      options_(options),
      separator_(options.separator.has_value() ? options.separator
                                               : tokenizer.eos_id()),
      vocab_(options.token_ids && options.tokenizer_file == kBytesTokenizer
                 ? 0
                 : tokenizer.size()),
      markers_(tokenizer),
      end_markers_(EndMarkers(tokenizer, options, separator_)),
      find_markers_(!options.special_tokens) {}

EncodedDocument DocumentEncoder::Encode(DocumentRecord record,
                                        DocumentForm form) const {
  EncodedDocument document;
  document.form = form;
  document.line = record.line;
  document.null = record.null;
  document.stored = record.stored;
  // A passage loses only its bad lines, and has both an error and ids.
  if (form == DocumentForm::kContinuous && options_.skip_bad) {
    document.status = CheckDecoded(record, form, &document.line);
    if (!document.status.ok())
      record.content = WithoutInvalidLines(record.content, record.begins);
  }
  document.status.Update(
      options_.token_ids ? CopyIds(std::move(record), form, &document)
                         : EncodeRecord(std::move(record), form, &document));
  if (!options_.held_out.empty()) Withhold(&document);
  return document;
}

absl::Status DocumentEncoder::EncodeRecord(DocumentRecord record,
                                           DocumentForm form,
                                           EncodedDocument* document) const {
  bool begins = record.begins;
  const bool ends = record.ends;
  ASSIGN_OR_RETURN(DocumentText text, TextOf(std::move(record), form,
                                             options_.field, &document->line));
  document->has_nul = text.has_nul;
  if (text.text.empty()) return absl::OkStatus();
  if (!separator_.has_value() && ends) text.text.push_back('\n');
  document->text_bytes = text.text.size();
  document->is_passage = !begins || !ends;
  if (form != DocumentForm::kContinuous)
    return AppendText(text.text, begins, ends, document);
  std::vector<absl::string_view> parts(1);
  end_markers_.Split(
      text.text, [&](absl::string_view part) { parts.back() = part; },
      [&](int32_t /*id*/) { parts.emplace_back(); });
  if (ends && parts.size() > 1 &&
      absl::StripAsciiWhitespace(parts.back()).empty())
    parts.pop_back();
  for (const absl::string_view& part : parts) {
    RETURN_IF_ERROR(AppendText(part, std::exchange(begins, true),
                               ends || &part != &parts.back(), document));
  }
  return absl::OkStatus();
}

absl::Status DocumentEncoder::AppendText(absl::string_view text, bool begins,
                                         bool ends,
                                         EncodedDocument* document) const {
  ASSIGN_OR_RETURN(
      const std::vector<int32_t> ids,
      begins ? tokenizer_.Encode(text) : EncodeContinuation(tokenizer_, text));
  if (document->marker_warning.empty() &&
      (find_markers_ || options_.find_all_markers))
    document->marker_warning = markers_.Warning(text);
  Frame(ids, begins, ends, document);
  return absl::OkStatus();
}

absl::Status DocumentEncoder::CopyIds(DocumentRecord record, DocumentForm form,
                                      EncodedDocument* document) const {
  ASSIGN_OR_RETURN(const std::vector<int64_t> ids,
                   IdsOf(std::move(record), form, options_.field));
  const bool narrow = options_.dtype == TokenFormat::kUint16;
  const int64_t end = vocab_ > 0 ? vocab_
                      : narrow   ? kUint16Ids
                                 : std::numeric_limits<int32_t>::max();
  for (const int64_t id : ids) {
    if (id >= 0 && id < end) continue;
    return absl::InvalidArgumentError(
        absl::StrCat("token id ", id, ", expected 0 to ", end - 1,
                     id < 0       ? "; take input_ids, not labels"
                     : vocab_ > 0 ? "; pass the tokenizer that made these ids"
                     : narrow     ? "; pass --dtype uint32"
                                  : ""));
  }
  if (ids.empty()) return absl::OkStatus();
  std::vector<int32_t> own(ids.begin(), ids.end());
  if (own.back() == separator_) own.pop_back();  // Frame adds it.
  Frame(own, /*begins=*/true, /*ends=*/true, document);
  return absl::OkStatus();
}

// Appends `ids`, with BOS before a document and the separator after it.
void DocumentEncoder::Frame(absl::Span<const int32_t> ids, bool begins,
                            bool ends, EncodedDocument* document) const {
  std::vector<int32_t>& all = document->ids;
  const size_t start = all.size();
  // A chat template may have put it there already.
  if (begins && options_.bos.has_value() &&
      (ids.empty() || ids[0] != *options_.bos))
    all.push_back(*options_.bos);
  all.insert(all.end(), ids.begin(), ids.end());
  if (!separator_.has_value()) return;
  document->has_separator_inside |=
      HasInside(absl::MakeSpan(all).subspan(start), *separator_);
  if (ends) all.push_back(*separator_);
}

void DocumentEncoder::Withhold(EncodedDocument* document) const {
  const auto is_held_out = [this](absl::Span<const int32_t> ids) {
    return std::ranges::binary_search(options_.held_out, FingerprintOfIds(ids));
  };
  constexpr int32_t kWithheld = -1;
  std::vector<int32_t>& ids = document->ids;
  document->is_held_out = is_held_out(ids);
  std::vector<Shingle> shingles;
  if (document->form == DocumentForm::kContinuous) shingles = ShinglesOf(ids);
  for (const auto excerpt : document->Excerpts(options_.excerpt_tokens)) {
    if (excerpt.size() < ids.size() && is_held_out(excerpt))
      std::fill_n(&ids[excerpt.data() - ids.data()], excerpt.size(), kWithheld);
  }
  // A copy reaches at most to the far ends of the neighbouring shingles.
  for (size_t i = 0; i < shingles.size(); ++i) {
    if (!std::ranges::binary_search(options_.held_out, shingles[i].hash))
      continue;
    const size_t begin = i > 0 ? shingles[i - 1].end - kShingleTokens : 0;
    const size_t end =
        i + 1 < shingles.size() ? shingles[i + 1].end : ids.size();
    std::fill_n(&ids[begin], end - begin, kWithheld);
  }
  const auto is_withheld = [](int32_t id) { return id == kWithheld; };
  // Without any ids, the document would count as blank.
  if (!ids.empty() && std::ranges::all_of(ids, is_withheld)) {
    document->is_held_out = true;
  } else {
    std::erase_if(ids, is_withheld);
  }
}

absl::StatusOr<bool> DocumentEncoder::Admit(const std::string& path,
                                            const EncodedDocument& document) {
  const auto where = [&] { return absl::StrCat(path, ":", document.line); };
  const auto note = [&](absl::string_view what, absl::string_view done) {
    options_.on_note(absl::StrCat(where(), ": ", what, "; ", done));
  };
  if (!document.status.ok()) {
    if (!options_.skip_bad) return WithContext(document.status, where());
    if (++skipped_ <= kNotes) note(document.status.message(), "left out");
    if (document.form != DocumentForm::kContinuous || document.ids.empty())
      return false;
  }
  if (document.ids.empty()) {
    if (!document.has_nul) {
      blank_.Add(document.null);
    } else if (++skipped_ <= kNotes) {
      note("a NUL character", "left out");
    }
    return false;
  }
  if (!document.marker_warning.empty() && find_markers_.exchange(false))
    note(document.marker_warning, "pass --special-tokens for chat data");
  return !document.is_held_out;
}

void DocumentEncoder::NoteOfReader(const std::string& path,
                                   const std::string& note) {
  if (!note.empty() && reader_notes_.insert(note).second)
    options_.on_note(absl::StrCat(path, ": ", note));
}

void DocumentEncoder::EndInput(const std::string& path) {
  const std::string note = std::exchange(blank_, {}).Note(path);
  if (!note.empty()) options_.on_note(note);
}

absl::Status DocumentEncoder::EncodeAll(DocumentReader& reader, Take take) {
  NoteOfReader(reader.path(), reader.note());
  for (bool more = true; more;) {
    DocumentRecord record;
    ASSIGN_OR_RETURN(more, reader.Next(&record));
    if (!more) break;
    record.stored = reader.StoredSizeOf(record);
    const EncodedDocument document = Encode(std::move(record), reader.form());
    ASSIGN_OR_RETURN(const bool used, Admit(reader.path(), document));
    if (!used) continue;
    ASSIGN_OR_RETURN(more, take(document));
  }
  EndInput(reader.path());
  return absl::OkStatus();
}

}  // namespace diloco
