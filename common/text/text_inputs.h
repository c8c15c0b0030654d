// Expands the value of --in or --text into the files to read.
#ifndef COMMON_TEXT_TEXT_INPUTS_H_
#define COMMON_TEXT_TEXT_INPUTS_H_

#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "common/hub/hub_dataset.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "common/text/text_options.h"

namespace diloco {

inline constexpr char kTextInputsHelp[] =
    "text, JSON Lines or CSV (also gzip or Zstandard), Parquet or Arrow: "
    "files, directories, patterns, hf://datasets/..., or - for stdin";

// The note that follows the name of an input that contributed nothing.
inline constexpr char kNoTextNote[] = ": contains no text";

// `list` is separated by commas. Directories are read by FindDatasetFiles and
// patterns by SelectMatchedFiles, and neither may take in a secret. The list
// itself goes through SelectListedPaths. `note` is told of everything that is
// skipped or suspect. Returns NOT_FOUND if an entry does not exist or no file
// is left. A caller that has a `view` of the hub URL saves a second listing.
absl::StatusOr<std::vector<std::string>> FindTextInputs(
    FileSystem* local, const std::string& list, const TextOptions& given,
    absl::FunctionRef<void(const std::string&)> note,
    DatasetView* view = nullptr);

// Identifies a file of any size quickly, by evenly spread samples.
absl::StatusOr<Digest> SampleDigest(const ReadableFile& file,
                                    uint64_t count = 64);

}  // namespace diloco

#endif  // COMMON_TEXT_TEXT_INPUTS_H_
