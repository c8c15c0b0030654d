// Implements tokenizer.h: plain bytes, and which file is what.
#include "common/tokenizer/tokenizer.h"

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/model/added_tokens.h"
#include "common/model/hf_tokenizer.h"
#include "common/model/tokenizer_files.h"
#include "common/tokenizer/hugging_face_tokenizer.h"
#include "common/tokenizer/sentencepiece_tokenizer.h"

namespace diloco {
namespace {

class BytesTokenizer final : public Tokenizer {
 public:
  absl::StatusOr<std::vector<int32_t>> Encode(
      absl::string_view text) const override {
    std::vector<int32_t> ids;
    ids.reserve(text.size());
    for (const char c : text) ids.push_back(static_cast<uint8_t>(c));
    return ids;
  }
  absl::StatusOr<std::string> Decode(
      absl::Span<const int32_t> ids) const override {
    RETURN_IF_ERROR(CheckTokenIds(ids, size()));
    return std::string(ids.begin(), ids.end());
  }
  int32_t size() const override { return 256; }
  std::optional<int32_t> eos_id() const override { return std::nullopt; }
  std::optional<int32_t> IdOf(absl::string_view token) const override {
    return token.size() == 1
               ? std::optional<int32_t>(static_cast<uint8_t>(token[0]))
               : std::nullopt;
  }
};

absl::StatusOr<std::unique_ptr<Tokenizer>> OpenFile(
    FileSystem* fs, const std::string& path, const TokenizerOptions& options) {
  ASSIGN_OR_RETURN(const std::string content, ReadTokenizerFile(fs, path));
  TokenizerCompanions companions;
  if (HasCompanions(path, content)) {
    ASSIGN_OR_RETURN(companions, ReadTokenizerCompanions(fs, path));
  }
  if (!IsJsonTokenizer(content)) {
    return MakeSentencePieceTokenizer(path, content, companions, options);
  }
  ASSIGN_OR_RETURN(HfTokenizer file, ParseHfTokenizer(path, content));
  const auto special = ApplyCompanions(companions, &file);
  if (!special.ok()) return WithContext(special.status(), DirName(path));
  return MakeHuggingFaceTokenizer(path, std::move(file), *special, options);
}

}  // namespace

absl::Status CheckTokenIds(absl::Span<const int32_t> ids, int32_t size) {
  for (size_t i = 0; i < ids.size(); ++i) {
    if (ids[i] >= 0 && ids[i] < size) continue;
    return absl::InvalidArgumentError(absl::StrCat(
        "token id ", ids[i], " at position ", i, ", the tokenizer has ", size));
  }
  return absl::OkStatus();
}

absl::StatusOr<std::string> FindTokenizerFile(FileSystem* fs,
                                              const std::string& name) {
  if (!fs->List(name).ok()) return name;
  for (const char* file : {kTokenizerJson, kTokenizerModel}) {
    if (IsListed(fs, JoinPath(name, file))) return JoinPath(name, file);
  }
  return absl::NotFoundError(absl::StrCat(
      name, ": the directory has neither ", kTokenizerJson, " nor ",
      kTokenizerModel,
      fs->Exists(JoinPath(name, "merges.txt"))
          ? "; AutoTokenizer.from_pretrained(DIR).save_pretrained(DIR) makes "
            "one of vocab.json and merges.txt"
          : "; name the file itself if it has another name"));
}

absl::StatusOr<std::unique_ptr<Tokenizer>> OpenTokenizer(
    FileSystem* fs, const std::string& name, const TokenizerOptions& options) {
  if (name == kBytesTokenizer) {
    return std::unique_ptr<Tokenizer>(std::make_unique<BytesTokenizer>());
  }
  ASSIGN_OR_RETURN(const std::string file, FindTokenizerFile(fs, name));
  return OpenFile(fs, file, options);
}

}  // namespace diloco
