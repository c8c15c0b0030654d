#include "coordinator/runtime/served_text.h"

#include "common/base/status_macros.h"
#include "common/corpus/run_text.h"
#include "common/model/byte_tokenizer.h"
#include "common/model/tensor_file.h"
#include "common/model/transformers_model.h"
#include "coordinator/runtime/settings.h"

namespace diloco {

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

absl::StatusOr<std::string> ServedText::Read(const TextRange& range) {
  if (range.name == kDocumentEndName &&
      options_.fs->Exists(JoinPath(options_.state_dir, kTextDefaultsMark)))
    return range.offset > 0 ? "" : absl::StrCat(options_.settings.document_end);
  if (range.name == kSiteValidationName) {
    const std::string path =
        JoinPath(options_.state_dir, "inputs/" + range.name);
    if (!options_.fs->Exists(path))
      return absl::NotFoundError("the run has no such file");
    return range.offset > 0 ? "" : ReadFile(options_.fs, path);
  }
  if (!range.name.empty()) {
    ASSIGN_OR_RETURN(const absl::string_view content, NamedFile(range.name));
    return std::string(absl::ClippedSubstr(content, range.offset, range.bytes));
  }
  const RunText* const text = options_.text.get();
  if (text == nullptr || range.source >= text->roots.size())
    return absl::OutOfRangeError("the run has no such text");
  return ReadLocalSource(options_.fs, text->present[range.source],
                         text->roots[range.source], range.file, range.offset,
                         range.bytes);
}

}  // namespace diloco
