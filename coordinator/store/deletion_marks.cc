#include "coordinator/store/deletion_marks.h"

#include <algorithm>

#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

constexpr char kPrefix[] = "DELETED-";

std::string NameOf(const ModelVersion& model) {
  return absl::StrFormat("%sv%06d-r%06d", kPrefix, model.version, model.round);
}

}  // namespace

absl::Status DeletionMarks::Add(const ModelVersion& model) const {
  RETURN_IF_ERROR(fs_->OpenForWrite(JoinPath(dir_, NameOf(model))).status());
  return fs_->SyncDir(dir_);
}

void DeletionMarks::Remove(const ModelVersion& model) const {
  const std::string path = JoinPath(dir_, NameOf(model));
  // If this fails, the next start removes the mark.
  if (fs_->Exists(path)) fs_->Remove(path).IgnoreError();
}

void DeletionMarks::RemoveAllBut(const std::vector<KeptModel>& models) const {
  std::vector<std::string> stale = Names();
  for (const KeptModel& kept : models) std::erase(stale, NameOf(kept.model));
  for (const std::string& name : stale)
    fs_->Remove(JoinPath(dir_, name)).IgnoreError();
  if (!stale.empty()) fs_->SyncDir(dir_).IgnoreError();
}

std::vector<KeptModel> DeletionMarks::Among(
    std::vector<KeptModel> models) const {
  if (models.empty()) return models;
  const std::vector<std::string> names = Names();
  std::erase_if(models, [&names](const KeptModel& one) {
    return (one.reasons & kKeptByPin) != 0 ||
           !std::ranges::binary_search(names, NameOf(one.model));
  });
  return models;
}

std::vector<std::string> DeletionMarks::Names() const {
  auto names = fs_->List(dir_).value_or(std::vector<std::string>());
  std::erase_if(names, [](const std::string& name) {
    return !name.starts_with(kPrefix);
  });
  return names;
}

}  // namespace diloco
