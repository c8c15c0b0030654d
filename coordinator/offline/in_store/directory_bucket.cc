#include "coordinator/offline/in_store/directory_bucket.h"

#include <algorithm>
#include <vector>

#include "common/base/status_macros.h"

namespace diloco {

absl::Status DirectoryBucket::Write(const std::string& path,
                                    absl::string_view bytes) {
  RETURN_IF_ERROR(fs_->CreateDirs(DirName(path)));
  return WriteFileAtomic(fs_, path, bytes);
}

absl::Status DirectoryBucket::Overwrite(const std::string& key,
                                        absl::string_view bytes) {
  return Write(ReadUrl(key), bytes);
}

absl::Status DirectoryBucket::Create(const std::string& url,
                                     absl::string_view bytes, const Flow&) {
  return fs_->Exists(url) ? absl::AlreadyExistsError(url + " exists")
                          : Write(url, bytes);
}

absl::StatusOr<std::string> DirectoryBucket::Get(const std::string& url,
                                                 uint64_t most, const Flow&) {
  ASSIGN_OR_RETURN(const auto file, fs_->OpenForRead(url));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  if (size > most) return absl::DataLossError(url + " is too long");
  std::string bytes(size, '\0');
  RETURN_IF_ERROR(file->ReadAt(0, absl::MakeSpan(bytes.data(), bytes.size())));
  return bytes;
}

// NOLINTNEXTLINE(misc-no-recursion): keys have few parts.
void DirectoryBucket::Collect(const std::string& name,
                              const std::string& prefix, Page& keys) {
  if (!name.starts_with(prefix) && !prefix.starts_with(name)) return;
  const auto entries = fs_->List(name.empty() ? dir_ : ReadUrl(name));
  if (!entries.ok()) {
    if (!name.empty() && name.starts_with(prefix)) keys.push_back(name);
    return;
  }
  for (const std::string& entry : *entries)
    Collect(name.empty() ? entry : JoinPath(name, entry), prefix, keys);
}

absl::Status DirectoryBucket::ForEachPage(
    const std::string& prefix, const std::string& after,
    absl::FunctionRef<absl::Status(const Page&)> visit) {
  Page keys;
  Collect("", prefix, keys);
  std::erase_if(keys, [&](const std::string& key) { return key <= after; });
  std::sort(keys.begin(), keys.end());
  return visit(keys);
}

absl::Status DirectoryBucket::Remove(const Page& keys) {
  for (const std::string& key : keys) {
    if (fs_->Exists(ReadUrl(key))) RETURN_IF_ERROR(fs_->Remove(ReadUrl(key)));
  }
  return absl::OkStatus();
}

}  // namespace diloco
