#include "worker/data/shard_maker.h"

#include <algorithm>
#include <map>
#include <sstream>
#include <utility>

#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/text_defaults.h"
#include "common/corpus/text_pages.h"
#include "common/data/fingerprint.h"

namespace diloco {

absl::StatusOr<TextInputs> FetchTextInputs(const ReadRunText& read) {
  constexpr uint64_t kLargestInput = 256 << 20;
  TextInputs inputs;
  std::vector<std::string> names = TokenizerFileNames();
  names.insert(names.end(), {kRecipeName, kDocumentEndName, kContinuousName,
                             kSiteValidationName, kValidationDocumentsName});
  for (const std::string& name : names) {
    absl::StatusOr<std::string> content =
        read({.name = name, .bytes = kLargestInput});
    if (absl::IsNotFound(content.status())) continue;
    RETURN_IF_ERROR(content.status());
    if (name == kRecipeName) {
      ASSIGN_OR_RETURN(inputs.recipe, ParseRecipe(*content));
    } else if (name == kDocumentEndName) {
      inputs.document_end = *content;
    } else if (name == kContinuousName) {
      inputs.continuous = true;
    } else if (name == kSiteValidationName) {
      inputs.site_validation = *content;
    } else if (name == kValidationDocumentsName) {
      std::istringstream numbers(*content);
      for (uint64_t fingerprint = 0; numbers >> fingerprint;)
        inputs.validation_documents.push_back(fingerprint);
    } else {
      inputs.tokenizer[name] = *std::move(content);
    }
  }
  return inputs;
}

std::string TextShardName(uint32_t piece) {
  return absl::StrCat("piece-", piece, ".bin");
}

ShardMaker::ShardMaker(FileSystem* fs, std::string dir, TextRecipe recipe)
    : fs_(fs),
      dir_(std::move(dir)),
      recipe_(std::move(recipe)),
      pieces_(PiecesOf(recipe_)) {}

absl::StatusOr<std::unique_ptr<ShardMaker>> ShardMaker::Create(
    FileSystem* fs, std::string dir, const ReadRunText& read,
    const RetryRead& retry) {
  ASSIGN_OR_RETURN(TextInputs inputs, FetchTextInputs(read));
  if (!inputs.recipe.has_value() ||
      inputs.recipe->tokenizer != FingerprintOf(inputs.tokenizer))
    return absl::DataLossError(
        "the coordinator has no recipe for its tokenizer; restart it");
  std::unique_ptr<ShardMaker> maker(
      new ShardMaker(fs, std::move(dir), *std::move(inputs.recipe)));
  const auto read_page = [read](uint32_t piece, uint32_t page) {
    return read({.piece = piece, .page = page, .bytes = kMaxTextFrameBytes});
  };
  std::map<bool, std::shared_ptr<const Tokenizer>> tokenizers;
  for (uint32_t i = 0; i < maker->recipe_.sources.size(); ++i) {
    const RecipeSource& listed = maker->recipe_.sources[i];
    const bool special = listed.spec.special_tokens;
    if (!tokenizers.contains(special)) {
      ASSIGN_OR_RETURN(tokenizers[special],
                       OpenTokenizerFiles(inputs.tokenizer, special));
    }
    Source& source = maker->sources_.emplace_back();
    source.tokenizer = tokenizers[special];
    source.options.token_ids = listed.token_ids;
    RETURN_IF_ERROR(ApplyTextSpec(listed.spec, inputs.tokenizer,
                                  *source.tokenizer, source.options));
    source.options.held_out = maker->recipe_.held_out;
    std::ranges::copy(listed.held_out,
                      std::back_inserter(source.options.held_out));
    std::ranges::sort(source.options.held_out);
    source.options.excerpt_tokens = listed.excerpt_tokens;
    source.options.on_note = [](const std::string& note) {
      DILOCO_LOG(WARNING) << Printable(WithTextKeys(note));
    };
    source.reader = std::make_unique<SourceReader>(
        listed, &maker->cache_, LocalSource{.read_page = read_page}, retry);
    DILOCO_LOG(INFO) << "reading text=" << QuoteText(listed.spec.name) << " "
                     << DescribeReading(listed.spec);
  }
  RETURN_IF_ERROR(maker->FollowLocations(read));
  return maker;
}

absl::Status ShardMaker::FollowLocations(const ReadRunText& read) {
  const auto json = read({.name = kLocationsName, .bytes = 1 << 20});
  if (absl::IsNotFound(json.status())) return absl::OkStatus();  // From 0.6.0.
  RETURN_IF_ERROR(json.status());
  ASSIGN_OR_RETURN(const std::vector<TextLocation> locations,
                   ParseLocations(*json));
  for (size_t i = 0; i < std::min(locations.size(), sources_.size()); ++i)
    sources_[i].reader->MoveTo(locations[i]);
  return absl::OkStatus();
}

std::string ShardMaker::NameOfText(uint32_t piece) const {
  return piece < pieces_.size()
             ? recipe_.sources[pieces_[piece].source].spec.name
             : "";
}

bool ShardMaker::ShareStream(uint32_t a, uint32_t b) const {
  return std::max(a, b) < pieces_.size() &&
         pieces_[a].source == pieces_[b].source &&
         pieces_[a].file == pieces_[b].file &&
         recipe_.sources[pieces_[a].source].files[pieces_[a].file].streams;
}

absl::StatusOr<TextShard> ShardMaker::Describe(uint32_t piece) const {
  ASSIGN_OR_RETURN(const auto file,
                   fs_->OpenForRead(JoinPath(dir_, TextShardName(piece))));
  ASSIGN_OR_RETURN(const uint64_t bytes, file->Size());
  ASSIGN_OR_RETURN(const Digest digest, BlockDigestOfFile(*file));
  return TextShard{piece, bytes / sizeof(int32_t), Fingerprint(digest) | 1};
}

// A shard is not made durable, because a restart checks its fingerprint.
absl::Status ShardMaker::Write(uint32_t piece,
                               const std::atomic<bool>& cancel) {
  constexpr size_t kBufferBytes = 1 << 20;
  const Source& source = sources_[pieces_[piece].source];
  const std::string path = JoinPath(dir_, TextShardName(piece));
  RETURN_IF_ERROR(fs_->CreateDirs(dir_));
  if (fs_->Exists(path)) RETURN_IF_ERROR(fs_->Remove(path));
  ASSIGN_OR_RETURN(const auto file, fs_->OpenForWrite(path));
  std::string buffer;
  uint64_t written = 0;
  DocumentEncoder encoder(*source.tokenizer, source.options);
  RETURN_IF_ERROR(source.reader->Encode(
      pieces_[piece], encoder,
      [&](const EncodedDocument& document) -> absl::StatusOr<bool> {
        if (cancel) return absl::CancelledError("the worker is stopping");
        buffer.append(reinterpret_cast<const char*>(document.ids.data()),
                      document.ids.size() * sizeof(int32_t));
        if (buffer.size() < kBufferBytes) return true;
        RETURN_IF_ERROR(file->WriteAt(written, buffer));
        written += buffer.size();
        buffer.clear();
        return true;
      }));
  return file->WriteAt(written, buffer);
}

absl::StatusOr<TextShard> ShardMaker::Make(const TextShard& wanted,
                                           const std::atomic<bool>& cancel) {
  if (wanted.piece >= pieces_.size())
    return absl::OutOfRangeError(
        absl::StrCat("the recipe has no piece ", wanted.piece));
  const bool known = wanted.fingerprint != 0;
  if (known && Describe(wanted.piece).value_or(TextShard()) == wanted)
    return wanted;
  const absl::Status written = Write(wanted.piece, cancel);
  absl::StatusOr<TextShard> made =
      written.ok() ? Describe(wanted.piece) : written;
  if (made.ok() && (!known || *made == wanted)) return made;
  cache_.Clear();  // The next attempt must see a file that has been put back.
  if (!made.ok()) return made;
  const TextPiece& piece = pieces_[wanted.piece];
  return absl::DataLossError(
      absl::StrCat(recipe_.sources[piece.source].files[piece.file].name,
                   piece.files > 1 ? " or a file after it" : "",
                   " gives other tokens than earlier in this run. Either the "
                   "file has changed, or this worker's release tokenizes "
                   "differently; use the same files and release everywhere"));
}

}  // namespace diloco
