#include "coordinator/export/write_export.h"

#include <utility>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/wire/message_codec.h"
#include "coordinator/export/description.h"
#include "coordinator/export/model_card.h"

namespace diloco {

absl::Status WriteExport(FileSystem* fs,
                         const v1::ExportDescription& description,
                         const ExportTarget& target, const FetchFile& fetch,
                         const std::atomic<bool>& cancel) {
  HfExport contents;
  for (const v1::NamedFile& file : description.tokenizer()) {
    // Names come from the network and become file names here.
    if (!IsPlainFileName(file.name())) {
      return absl::InvalidArgumentError(absl::StrCat(
          "the coordinator names a tokenizer file '",
          absl::CHexEscape(file.name()), "', which is not a plain file name"));
    }
    ASSIGN_OR_RETURN(const Digest digest,
                     DecodeDigest(file.name(), file.file().digest()));
    ASSIGN_OR_RETURN(std::string path,
                     fetch(file.name(), digest, file.file().bytes()));
    contents.tokenizer_files.push_back(std::move(path));
  }
  ASSIGN_OR_RETURN(const ExportedModel model,
                   BuildModel(fs, description, fetch, target.scratch, cancel));
  contents.config = model.config;
  ASSIGN_OR_RETURN(contents.trained, TrainedAsOf(description));
  contents.layout = &model.layout;
  contents.theta = model.theta;
  contents.mapped = model.file.get();
  contents.model_card = ModelCard(description, model.layout.parameters);
  contents.type = target.type;
  contents.shard_bytes = target.shard_bytes;
  contents.cancel = &cancel;
  return WriteHfDirectory(fs, target.dir, contents);
}

}  // namespace diloco
