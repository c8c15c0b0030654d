#include "common/corpus/run_tokenizer.h"

#include <algorithm>

#include "common/base/status_macros.h"
#include "common/corpus/named_files.h"
#include "common/corpus/text_memo.h"
#include "common/data/fingerprint.h"
#include "common/model/tokenizer_files.h"

namespace diloco {
namespace {

std::string MainFile(const TokenizerFiles& files) {
  if (files.empty()) return kBytesTokenizer;
  return absl::StrCat(
      "./", files.contains(kTokenizerModel) && !files.contains(kTokenizerJson)
                ? kTokenizerModel
                : kTokenizerJson);
}

}  // namespace

std::vector<std::string> TokenizerFileNames() {
  std::vector<std::string> names = {kTokenizerJson, kTokenizerModel};
  for (const char* name : kTokenizerCompanions) names.emplace_back(name);
  return names;
}

absl::StatusOr<TokenizerFiles> ReadTokenizerFiles(
    FileSystem* fs, const std::vector<std::string>& paths) {
  TokenizerFiles files;
  for (const std::string& path : paths) {
    ASSIGN_OR_RETURN(std::string content, ReadTokenizerFile(fs, path));
    const std::string name = StandardTokenizerName(path, content);
    if (std::ranges::count(TokenizerFileNames(), name) > 0)
      files[name] = std::move(content);
  }
  return files;
}

uint64_t FingerprintOf(const TokenizerFiles& files) {
  std::string all;
  for (const auto& [name, content] : files) {
    if (name != "chat_template.jinja")
      absl::StrAppend(&all, name, Sha256(content).ToBytes());
  }
  return Fingerprint(Sha256(all));
}

absl::StatusOr<std::shared_ptr<const Tokenizer>> OpenTokenizerFiles(
    const TokenizerFiles& files, bool special_tokens) {
  TextMemo* const memo = TextMemo::current;
  if (memo != nullptr) {
    for (const TextMemo::OpenedTokenizer& known : memo->tokenizers) {
      if (known.special_tokens == special_tokens && known.files == files)
        return known.tokenizer;
    }
  }
  NamedFiles fs;
  for (const auto& [name, content] : files) fs.AddContent("./" + name, content);
  ASSIGN_OR_RETURN(
      std::shared_ptr<const Tokenizer> tokenizer,
      OpenTokenizer(&fs, MainFile(files), {.special_tokens = special_tokens}));
  if (memo != nullptr)
    memo->tokenizers.push_back({files, special_tokens, tokenizer});
  return tokenizer;
}

TextOptions TextOptionsOf(const TextSpec& spec) {
  TextOptions options = {.field = spec.field,
                         .encoding = spec.encoding,
                         .split = spec.split,
                         .subset = spec.subset};
  if (spec.documents == kContinuousText)
    options.form = DocumentForm::kContinuous;
  if (spec.documents == "lines") options.form = DocumentForm::kLines;
  if (spec.documents == "files") options.form = DocumentForm::kFiles;
  if (spec.documents == "json_lines") options.form = DocumentForm::kJsonLines;
  options.detect_json = spec.documents != "paragraphs" || !spec.field.empty();
  return options;
}

absl::Status ApplyTextSpec(const TextSpec& spec, const TokenizerFiles& files,
                           const Tokenizer& tokenizer, EncodeOptions& options) {
  static_cast<TextOptions&>(options) = TextOptionsOf(spec);
  options.tokenizer_file = MainFile(files);
  options.special_tokens = spec.special_tokens;
  options.skip_bad = spec.skip_bad;
  Framing framing = {.separator = spec.separator};
  if (spec.bos != "auto") framing.bos = spec.bos == "true";
  return ResolveFraming(tokenizer, framing, options);
}

}  // namespace diloco
