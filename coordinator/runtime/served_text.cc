#include "coordinator/runtime/served_text.h"

#include <algorithm>

#include "absl/strings/str_join.h"
#include "absl/strings/strip.h"
#include "common/base/logging.h"
#include "common/base/resources.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/piece_server.h"
#include "common/corpus/run_text.h"
#include "common/model/byte_tokenizer.h"
#include "common/model/tensor_file.h"
#include "common/model/transformers_model.h"
#include "coordinator/runtime/settings.h"

namespace diloco {
namespace {

// Returns the content of kValidationDocumentsName.
absl::StatusOr<std::string> ValidationDocumentsOfRun(
    FileSystem* fs, const std::string& state_dir) {
  const std::string dir = JoinPath(state_dir, "inputs/eval-text");
  if (fs->Exists(JoinPath(dir, kRecipeName))) {
    ASSIGN_OR_RETURN(const RunText text, LoadRunText(fs, dir));
    // The sites of an earlier run keep their tokens.
    if (text.recipe.sources[0].strict)
      return absl::StrJoin(text.recipe.held_out, " ");
  }
  return absl::NotFoundError("the run has no such file");
}

// Whether `name` is an attachment with tensors that no round changes.
bool HoldsConstants(absl::string_view name) {
  if (!absl::ConsumeSuffix(&name, ".safetensors")) return false;
  return name == "constants" ||
         (absl::ConsumePrefix(&name, "frozen-") &&
          name.find_first_not_of("0123456789") == absl::string_view::npos);
}

absl::StatusOr<std::string> ReadAttachmentRange(
    const CoordinatorOptions& options, const TextRange& range) {
  const std::string path =
      JoinPath(options.state_dir, "inputs/model/files/" + range.name);
  if (!options.fs->Exists(path))
    return absl::NotFoundError("the run has no such file");
  ASSIGN_OR_RETURN(const auto file, options.fs->OpenForRead(path));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  if (range.offset >= size) return std::string();
  const uint64_t left = size - range.offset;
  std::string bytes(range.bytes < left ? range.bytes : left, '\0');
  RETURN_IF_ERROR(file->ReadAt(range.offset, absl::MakeSpan(bytes)));
  return bytes;
}

}  // namespace

absl::StatusOr<absl::string_view> ServedText::NamedFile(
    const std::string& name) {
  if (name == kRecipeName && options_.text != nullptr)
    return options_.text->sent_json;
  if (name == kLocationsName && options_.text != nullptr)
    return options_.text->locations;
  if (name == kPlanAttachment) return options_.plan_json;
  if (name == kTrainerAttachment) return options_.trainer_json;
  if (name == kContinuousName &&
      ParseSettings(options_.settings_text)["data.plain_text"] ==
          kContinuousText)
    return "";
  MutexLock lock(&mu_);
  if (!tokenizer_.has_value()) {
    std::vector<std::string> paths;
    paths.reserve(options_.tokenizer_files.size());
    for (const auto& file : options_.tokenizer_files)
      paths.push_back(file.second);
    const auto files = ReadTokenizerFiles(options_.fs, paths);
    // NOT_FOUND would mean that the run has no tokenizer.
    if (!files.ok()) return absl::DataLossError(files.status().message());
    tokenizer_ = *files;
  }
  if (tokenizer_->empty() && options_.text == nullptr &&
      options_.settings.model.vocab != kByteVocab) {
    return absl::InvalidArgumentError(
        "this run has no data.tokenizer, so its workers need shards: see "
        "diloco-worker tokenize");
  }
  const auto file = tokenizer_->find(name);
  if (file == tokenizer_->end())
    return absl::NotFoundError("the run has no such file");
  return file->second;
}

PieceServer& ServedText::Pieces() {
  constexpr uint64_t kReaderBytes = 8 << 20;  // With buffers and a cached page.
  MutexLock lock(&mu_);
  if (pieces_ != nullptr) return *pieces_;
  PieceServer::Options options;
  options.open = [this](uint32_t source, uint32_t file) {
    return OpenLocalFile(options_.fs, options_.text->present[source],
                         options_.text->roots[source], file);
  };
  options.note = [](const std::string& note) {
    DILOCO_LOG(WARNING) << "data.text: " << Printable(WithTextKeys(note));
  };
  options.max_readers =
      std::clamp<uint64_t>(UsableMemoryBytes() / 4 / kReaderBytes, 128, 4096);
  pieces_ = std::make_shared<PieceServer>(options_.text->recipe, options);
  return *pieces_;
}

absl::StatusOr<std::string> ServedText::Read(const std::string& worker,
                                             const TextRange& range) {
  if (range.name == kDocumentEndName &&
      options_.fs->Exists(JoinPath(options_.state_dir, kTextDefaultsMark)))
    return range.offset > 0 ? "" : absl::StrCat(options_.settings.document_end);
  if (!options_.trainer_json.empty() && HoldsConstants(range.name))
    return ReadAttachmentRange(options_, range);
  if (range.name == kSiteValidationName) {
    const std::string path =
        JoinPath(options_.state_dir, "inputs/" + range.name);
    if (!options_.fs->Exists(path))
      return absl::NotFoundError("the run has no such file");
    return range.offset > 0 ? "" : ReadFile(options_.fs, path);
  }
  if (range.name == kValidationDocumentsName) {
    ASSIGN_OR_RETURN(const std::string all,
                     ValidationDocumentsOfRun(options_.fs, options_.state_dir));
    return std::string(absl::ClippedSubstr(all, range.offset, range.bytes));
  }
  if (!range.name.empty()) {
    ASSIGN_OR_RETURN(const absl::string_view content, NamedFile(range.name));
    return std::string(absl::ClippedSubstr(content, range.offset, range.bytes));
  }
  if (options_.text == nullptr || options_.text->roots.empty())
    return absl::OutOfRangeError("the run has no such text");
  return Pieces().Read(worker, range);
}

}  // namespace diloco
