#include "coordinator/cli/initial_file.h"

#include <atomic>
#include <cstdio>
#include <filesystem>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/command.h"
#include "common/base/environment.h"
#include "common/base/exit_codes.h"
#include "common/base/status_macros.h"
#include "common/hub/hub.h"
#include "common/model/transformers_model.h"

namespace diloco {
namespace {

// The package ends with these codes, after a line that gives its reason.
constexpr int kModelRefused = kExitUsage;
constexpr int kWeightsMissing = 66;

// Unlike -m, this imports nothing from the working directory, which may be a
// repository from the hub.
constexpr char kRunModule[] =
    "import sys; sys.path[:] = filter(None, sys.path); import runpy; "
    "runpy.run_module('diloco.train.initial', run_name='__main__')";

struct PythonOutcome {
  int code = 0;
  std::string last_line;
};

std::string PythonProgram() {
  const std::string python = Env("DILOCO_PYTHON");
  return python.empty() ? "python3" : python;
}

// Prints every line of the package but the last, which may be an error.
absl::StatusOr<PythonOutcome> RunInitialModule(
    const InitialFileRequest& request) {
  Command command;
  command.text = "exec";
  command.arguments = {
      PythonProgram(),
      "-c",
      kRunModule,
      "--source=" + request.source,
      "--out=" + request.path,
      "--tokenizer=" + request.tokenizer,
      absl::StrCat("--tokenizer-size=", request.tokenizer_size),
      absl::StrCat("--seed=", request.seed)};
  if (request.from_scratch) command.arguments.emplace_back("--from-scratch");
  if (request.trust_remote_code)
    command.arguments.emplace_back("--trust-remote-code");
  command.limit = absl::Hours(24);
  PythonOutcome outcome;
  command.on_line = [&outcome](absl::string_view line) {
    if (!outcome.last_line.empty())
      absl::FPrintF(stderr, "%s\n", outcome.last_line);
    outcome.last_line = std::string(line);
  };
  const std::atomic<bool> never = false;
  ASSIGN_OR_RETURN(outcome.code, RunCommand(command, Clock::Real(), never));
  return outcome;
}

}  // namespace

std::string InitialFileOf(const std::string& run_file) {
  return std::filesystem::path(run_file).replace_extension(
      ".initial.safetensors");
}

absl::StatusOr<ModelConfig> WriteInitialFile(
    FileSystem* fs, const InitialFileRequest& request) {
  if (fs->Exists(request.path)) {
    return absl::AlreadyExistsError(
        request.path +
        " exists; delete it unless a run or a fork needs it, or give the run "
        "file another name");
  }
  ASSIGN_OR_RETURN(PythonOutcome outcome, RunInitialModule(request));
  if (outcome.code == kWeightsMissing) {
    RETURN_IF_ERROR(FetchWeightsOfAnyFamily(fs, request.source));
    ASSIGN_OR_RETURN(outcome, RunInitialModule(request));
  }
  if (outcome.code == kModelRefused || outcome.code == kWeightsMissing)
    return absl::InvalidArgumentError(outcome.last_line);
  if (outcome.code > 128) {
    return absl::InternalError(absl::StrCat(
        PythonProgram(), " was killed by signal ", outcome.code - 128,
        "; building the model needs memory for one copy of its weights"));
  }
  if (outcome.code != 0) {
    return absl::InvalidArgumentError(absl::StrCat(
        "this model needs the trainer transformers, but ", PythonProgram(),
        " cannot run it (", outcome.last_line,
        "). Install the wheel with its extra, as in pip install "
        "'WHEEL[transformers]', or set DILOCO_PYTHON to a Python that has it"));
  }
  if (!outcome.last_line.empty())
    absl::FPrintF(stderr, "%s\n", outcome.last_line);
  ModelConfig model;
  RETURN_IF_ERROR(ApplyTrainerAttachment(fs, request.path, model));
  return model;
}

}  // namespace diloco
