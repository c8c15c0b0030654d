#include "coordinator/remote/stored_files.h"

#include <algorithm>
#include <cstdint>
#include <map>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/digest.h"
#include "coordinator/remote/object_names.h"

namespace diloco {

absl::Status TendStoredFiles(Bucket& bucket, const v1::JournalPoint& point,
                             FileSystem* fs, const std::string& dir) {
  std::map<std::string, const v1::StoredCopy*> unseen;
  uint64_t newest = 0;
  for (const v1::StoredCopy& copy : point.files()) {
    if (copy.sha256().empty()) continue;
    unseen[CopyObject(copy.sha256(), copy.serial())] = &copy;
    newest = std::max(newest, copy.serial());
  }
  RETURN_IF_ERROR(
      bucket.ForEachPage(kCopyObjects, "", [&](const Bucket::Page& page) {
        Bucket::Page outdated;
        for (const std::string& key : page) {
          if (unseen.erase(key) == 0 &&
              SerialOfCopy(key).value_or(newest) < newest)
            outdated.push_back(key);
        }
        return bucket.Remove(outdated);
      }));
  for (const auto& [key, copy] : unseen) {
    const auto content = ReadFile(fs, JoinPath(dir, copy->path()));
    if (!content.ok() || Sha256(*content).ToBytes() != copy->sha256()) {
      return absl::DataLossError(absl::StrCat(
          bucket.name(), "/", key, " is missing; it holds ",
          Printable(copy->path()), ". Restore it from the bucket's versions"));
    }
    RETURN_IF_ERROR(bucket.CreateOrCompare(key, *content));
    DILOCO_LOG(WARNING) << "the store had lost a file, which was put back from "
                           "the cache file="
                        << Printable(copy->path());
  }
  return absl::OkStatus();
}

}  // namespace diloco
