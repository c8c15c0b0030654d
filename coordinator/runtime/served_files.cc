#include "coordinator/runtime/served_files.h"

#include <algorithm>
#include <cstdint>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/runtime/leader/store_aggregator.h"

namespace diloco {

absl::StatusOr<ServedFiles> ServedFiles::Load(RunContext& run) {
  ServedFiles files(run);
  if (const auto& content = run.options.eval_content) {
    FileSystem* const fs = run.options.fs;
    const std::string path =
        JoinPath(run.options.state_dir, "inputs/served/valid.npy");
    if (ReadFile(fs, path).value_or("") != *content) {
      RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
      RETURN_IF_ERROR(WriteFileAtomic(fs, path, *content));
    }
    ASSIGN_OR_RETURN(files.eval_shard_, files.Add(path));
  } else if (!run.options.eval_shard.empty()) {
    ASSIGN_OR_RETURN(files.eval_shard_, files.Add(run.options.eval_shard));
  }
  for (const auto& [name, path] : run.options.tokenizer_files) {
    ASSIGN_OR_RETURN(const FileRef ref, files.Add(path));
    files.tokenizer_files_.emplace_back(name, ref);
  }
  return files;
}

absl::StatusOr<FileRef> ServedFiles::Add(const std::string& path) {
  ASSIGN_OR_RETURN(const std::unique_ptr<ReadableFile> file,
                   run_->options.fs->OpenForRead(path));
  FileRef ref;
  ASSIGN_OR_RETURN(ref.bytes, file->Size());
  ASSIGN_OR_RETURN(ref.digest, BlockDigestOfFile(*file));
  inputs_[ref.digest] = {path, ref.bytes};
  return ref;
}

const EvalSet* ServedFiles::FindSet(const Digest& digest) const {
  for (const EvalSet& set : run_->options.policy.eval_sets) {
    if (set.file.digest == digest) return &set;
  }
  return nullptr;
}

absl::StatusOr<ServedFile> ServedFiles::Find(const Digest& digest) const {
  if (const auto it = inputs_.find(digest); it != inputs_.end())
    return it->second;
  if (const EvalSet* set = FindSet(digest)) {
    const auto& [copy, original] = run_->options.eval_set_paths.at(set->name);
    const auto file = run_->options.fs->OpenForRead(copy);
    const bool copied =
        file.ok() && (*file)->Size().value_or(0) == set->file.bytes;
    return ServedFile{copied ? copy : original, set->file.bytes};
  }
  if (run_->store == nullptr) return FindVersionFile(digest);
  return absl::FailedPreconditionError(
      "this run keeps its model in a store; ask Store.LocateFile for it");
}

absl::StatusOr<std::string> ServedFiles::ReadShard(const Digest& digest,
                                                   uint64_t offset,
                                                   uint64_t bytes) const {
  if (!inputs_.contains(digest) && FindSet(digest) == nullptr) {
    return absl::NotFoundError(
        absl::StrCat("no validation shard has the digest ", digest.Short()));
  }
  VerifiedShard& verified = *verified_;
  // All workers ask at once, and each must not load its own copy of the shard.
  MutexLock lock(&verified.mu);
  if (verified.content == nullptr || verified.digest != digest) {
    verified.content.reset();
    ASSIGN_OR_RETURN(const ServedFile file, Find(digest));
    ASSIGN_OR_RETURN(std::string read,
                     ReadFile(run_->options.fs, file.path, UINT64_MAX));
    if (BlockDigest(read) != digest) {
      return absl::DataLossError(absl::StrCat(
          "the validation shard ", file.path,
          " has changed since the coordinator started; put it back"));
    }
    verified.digest = digest;
    verified.content = std::make_shared<const std::string>(std::move(read));
  }
  const std::string& content = *verified.content;
  return content.substr(std::min<uint64_t>(offset, content.size()), bytes);
}

absl::StatusOr<LocatedFile> ServedFiles::Locate(const std::string& reader,
                                                const Digest& digest,
                                                uint32_t first) const {
  if (run_->store == nullptr || inputs_.contains(digest) ||
      FindSet(digest) != nullptr)
    return LocatedFile();
  return run_->store->locator().Locate(reader, digest, first);
}

absl::StatusOr<ServedFile> ServedFiles::FindVersionFile(
    const Digest& digest) const {
  if (const auto found = run_->versions.FindAndPin(
          digest, run_->options.clock->Now() + kReaderPin)) {
    return ServedFile{found->path, found->bytes};
  }
  return absl::NotFoundError(
      absl::StrCat("no file has the digest ", digest.Short(),
                   ": it is no longer kept; resolve again"));
}

}  // namespace diloco
