#include "coordinator/cli/run_source.h"

#include <cstdlib>
#include <filesystem>
#include <optional>

#include "common/base/status_macros.h"
#include "common/io/file_system.h"
#include "common/io/remove_tree.h"
#include "coordinator/config/store_config.h"
#include "coordinator/offline/in_store/directory_bucket.h"
#include "coordinator/remote/inventory.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/store/partial_journal.h"
#include "coordinator/store/state_dir.h"

namespace diloco {

absl::StatusOr<std::unique_ptr<RunSource>> RunSource::Open(
    const std::string& path, Need need, const std::string& temporary) {
  FileSystem* const fs = FileSystem::Posix();
  std::unique_ptr<RunSource> source(new RunSource);
  source->dir_ = source->state_dir_ = path;
  StoreSection section;
  std::error_code failed;
  if (std::filesystem::is_regular_file(path, failed)) {
    const absl::StatusOr<StoreSection> read = ReadStoreSection(fs, path);
    // Another file gets the usual error of a path that is no state directory.
    if (!read.ok() && !path.ends_with(".yaml") && !path.ends_with(".yml"))
      return source;
    ASSIGN_OR_RETURN(section, read);
    source->dir_ = source->state_dir_ = section.state_dir;
  } else if (need != kJournal || MissingEarlyRecords(fs, path) > 0) {
    ASSIGN_OR_RETURN(const std::optional<StoreLocation> location,
                     StoreOfStateDir(fs, path));
    section.store = location.value_or(StoreLocation());
  }
  if (section.store.url.empty()) {
    if (fs->Exists(JoinPath(source->dir_, kSettingsFile)))
      source->owner_.emplace(source->dir_);
    if (need != kJournal)
      RETURN_IF_ERROR(CheckIsLocal(fs, source->dir_, kNameTheStore));
    if (IsStoreBackup(fs, source->dir_)) {
      source->backup_ = std::make_unique<DirectoryBucket>(
          fs, JoinPath(source->dir_, kBackupObjects));
    }
    return source;
  }
  source->dir_ = temporary;
  if (temporary.empty()) {
    source->dir_ =
        std::filesystem::temp_directory_path(failed) / "dilococtl-XXXXXX";
    if (mkdtemp(source->dir_.data()) == nullptr)
      return absl::InternalError(
          "cannot make a temporary directory; set TMPDIR");
  }
  source->temporary_ = true;
  ASSIGN_OR_RETURN(source->store_,
                   StoreRun::Open(section.store, source->dir_, section.run,
                                  /*with_secrets=*/need == kSecrets));
  RETURN_IF_ERROR(CheckRestoreFinished(*source->store_->bucket));
  if (source->store_->mirror->log().end().records() == 0)
    return absl::NotFoundError(section.store.url + " holds no run");
  return source;
}

RunSource::~RunSource() {
  store_.reset();
  if (temporary_) RemoveTree(FileSystem::Posix(), dir_);
}

}  // namespace diloco
