#include "coordinator/config/eval_shard.h"

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/data/dataset_manifest.h"
#include "common/data/npy_shard.h"
#include "common/data/token_file.h"
#include "common/io/digest.h"

namespace diloco {
namespace {

constexpr uint64_t kMaxEvalShardBytes = 64 << 20;

template <typename... Parts>
absl::Status Wrong(const std::string& path, const Parts&... parts) {
  return absl::InvalidArgumentError(absl::StrCat(path, parts...));
}

}  // namespace

absl::StatusOr<EvalShard> ReadEvalShard(FileSystem* fs, const std::string& path,
                                        const RunConfig& config) {
  EvalShard shard{config.eval, ""};
  TokenFormat& format = shard.eval.format;
  format = config.eval.dtype;
  ASSIGN_OR_RETURN(const auto manifest, ManifestOfShard(fs, path));
  if (manifest.has_value()) {
    format = manifest->dtype;
    RETURN_IF_ERROR(CheckTokenizerOfShard(path, manifest->made_with(),
                                          config.data.tokenizers));
  }
  ASSIGN_OR_RETURN(const TokenFile file, TokenFile::Open(fs, path, format));
  // Of a large shard, workers get only the tokens that they evaluate.
  const bool large = file.file_bytes() > kMaxEvalShardBytes;
  const uint64_t tokens =
      large && config.eval.tokens > 0
          ? std::min(file.tokens() - 1, config.eval.tokens) + 1
          : file.tokens();
  if (large &&
      (tokens == file.tokens() ||
       kNpyShardHeader + tokens * sizeof(int32_t) > kMaxEvalShardBytes)) {
    return Wrong(
        path, " has ", file.file_bytes(), " bytes; at most ",
        kMaxEvalShardBytes,
        " (64 MiB) can be sent to workers, so set eval.tokens to at most 16M");
  }
  if (file.layout().format == TokenFormat::kMegatron) {
    return Wrong(path,
                 " needs its .idx, but workers receive only one file: name a "
                 "headerless, llm.c or .npy shard");
  }
  const uint64_t needed = uint64_t{config.train.seq_len} + 1;
  if (config.train.seq_len > 0 && file.tokens() < needed) {
    return Wrong(path, " has ", file.tokens(), " ids; a sequence needs ",
                 needed);
  }
  ASSIGN_OR_RETURN(const TokenFile::Scan scan, file.ScanIds(tokens));
  const std::string advice = file.WidthAdvice(
      scan, manifest.has_value() ? "dtype in its dataset.json" : "eval.dtype");
  if (config.model.vocab > 0 && scan.max_id >= config.model.vocab) {
    return Wrong(path, ": id ", scan.max_text, " at index ", scan.max_position,
                 " is not below the vocabulary of ", config.model.vocab,
                 "; wrong shard, or another dtype than ",
                 TokenFormatName(format), manifest.has_value() ? ", as " : "",
                 manifest.has_value() ? kManifestName : " (eval.dtype)", "?",
                 advice.empty() ? "" : " Here ", advice);
  }
  // The halves of wide ids pass for ids, so only a manifest overrules the scan.
  if (scan.looks_wider && !manifest.has_value()) {
    return Wrong(path, ": ", advice,
                 scan.likely_width == 4
                     ? "; if uint16 is right, state that with "
                       "`dilococtl data index --dtype uint16`"
                     : "");
  }
  if (!advice.empty()) shard.warning = absl::StrCat(path, ": ", advice);
  shard.eval.shard_ids = tokens;
  if (large) {
    std::vector<int32_t> ids(tokens);
    RETURN_IF_ERROR(file.Read(0, absl::MakeSpan(ids)));
    const auto content = std::make_shared<const std::string>(NpyShard(ids));
    shard.eval.shard = ContentFile{path, Sha256(*content), content};
    return shard;
  }
  ASSIGN_OR_RETURN(const std::string content, ReadFile(fs, path));
  shard.eval.shard = ContentFile{path, Sha256(content)};
  shard.file = {BlockDigest(content), content.size()};
  shard.has_header = file.file_bytes() > file.tokens() * file.layout().width;
  return shard;
}

}  // namespace diloco
