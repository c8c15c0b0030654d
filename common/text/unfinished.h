// unfinished.json: how far tokenize has come, so that a run that was killed
// goes on there. Used by tokenize.
#ifndef COMMON_TEXT_UNFINISHED_H_
#define COMMON_TEXT_UNFINISHED_H_

#include <cstdint>
#include <string>

#include "absl/status/statusor.h"
#include "common/data/dataset_manifest.h"
#include "common/text/documents.h"
#include "common/text/tokenize.h"

namespace diloco {

struct Unfinished {
  std::string job;     // Digest of all that decides the bytes.
  uint64_t input = 0;  // The file that it stands in, and where.
  TextPlace place;
  uint64_t training = 0;               // Documents for training.
  TokenizeOptions::Progress progress;  // Without `file`, `read` and `all`.
  DatasetManifest dataset;             // The shards as they were saved.
  // Not empty: the work was done and its files were taking their places. Where
  // there is no dataset.json these are of no dataset, and go.
  std::vector<std::string> replaced;
};

std::string UnfinishedToJson(const Unfinished& unfinished);
// INVALID_ARGUMENT for what is damaged; `name` is the file in the message.
absl::StatusOr<Unfinished> ParseUnfinished(const std::string& name,
                                           const std::string& text);

}  // namespace diloco

#endif  // COMMON_TEXT_UNFINISHED_H_
