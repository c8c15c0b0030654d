// Expands the value of --in or --text into the files to read.
#ifndef WORKER_TOOLS_TEXT_INPUTS_H_
#define WORKER_TOOLS_TEXT_INPUTS_H_

#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "worker/tools/text_options.h"

namespace diloco {

inline constexpr char kTextInputsHelp[] =
    "text, JSON Lines or CSV (also gzip or Zstandard), Parquet or Arrow: "
    "files, directories, patterns, hf://datasets/..., or - for stdin";

// This note follows the name of an input that contributed nothing.
inline constexpr char kNoTextNote[] = ": contains no text";

// `list` is separated by commas. Directories are read by FindDatasetFiles;
// files and patterns are taken as given. `note` is told of everything that is
// skipped or suspect. Returns NOT_FOUND if an entry does not exist or no file
// is left.
absl::StatusOr<std::vector<std::string>> FindTextInputs(
    FileSystem* local, const std::string& list, const TextOptions& options,
    absl::FunctionRef<void(const std::string&)> note);

}  // namespace diloco

#endif  // WORKER_TOOLS_TEXT_INPUTS_H_
