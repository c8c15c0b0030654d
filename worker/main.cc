// diloco-worker: dispatches to the sub-commands.

#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/edit_distance.h"
#include "common/base/process.h"
#include "common/base/utf8.h"
#include "common/base/version.h"
#include "common/flags/help.h"
#include "common/hub/hub_dataset.h"
#include "common/io/openssl_check.h"
#include "worker/run_command.h"
#include "worker/tools/doctor.h"
#include "worker/tools/download.h"
#include "worker/tools/eval.h"
#include "worker/tools/flags.h"
#include "worker/tools/sample.h"
#include "worker/tools/tokenize_command.h"
#include "worker/tools/train_local.h"
#include "worker/tools/train_tokenizer.h"

namespace {

int StartSimulator(int, char** argv) {
  std::error_code ignored;
  std::string path = std::filesystem::read_symlink("/proc/self/exe", ignored)
                         .replace_filename("diloco-simulate");
  argv[0] = path.data();
  execv(path.c_str(), argv);
  std::fprintf(
      stderr,
      "diloco-worker: cannot start %s: %s; keep it beside diloco-worker. In a "
      "checkout, run cmake --build --preset release --target programs\n",
      path.c_str(), std::strerror(errno));
  return diloco::kExitFailed;
}

struct Command {
  const char* name;
  int (*run)(int argc, char** argv);
  const char* summary;
};

constexpr Command kCommands[] = {
    {"run", diloco::RunWorker, "join a run and train until it ends"},
    {"train-local", diloco::RunTrainLocal, "train without a coordinator"},
    {"doctor", diloco::RunDoctor,
     "check the driver, the libraries and the speed of a device"},
    {"simulate", StartSimulator, "simulate a whole run in virtual time"},
    {"train-tokenizer", diloco::RunTrainTokenizer,
     "train a SentencePiece BPE tokenizer on a text"},
    {"tokenize", diloco::RunTokenize, "convert text into token shards"},
    {"download", diloco::RunDownload,
     "download a model from the Hugging Face hub"},
    {"sample", diloco::RunSample, "generate text from an exported model"},
    {"eval", diloco::RunEval, "measure a model's loss on a shard or text"},
};

void PrintUsage(std::FILE* out) {
  diloco::HelpRows commands;
  for (const Command& command : kCommands) {
    commands.emplace_back(command.name, command.summary);
  }
  commands.emplace_back("version", "print the version");
  const std::string text = absl::StrCat(
      diloco::HelpHeading(
          "diloco-worker COMMAND [flags]",
          "Train in a DiLoCo run, prepare its data and try its models."),
      diloco::HelpSection("commands", commands),
      diloco::HelpSection("exit codes",
                          {{"0", "done"},
                           {"1", "failed; the message says why"},
                           {"2", "wrong usage, or bad configuration or data"},
                           {"3", "refused by the coordinator"},
                           {"4", "incompatible with the coordinator"},
                           {"75", "temporary: start it again"}}),
      "\nMore about a command: diloco-worker COMMAND --help\n");
  std::fputs(text.c_str(), out);
}

int Dispatch(int argc, char** argv) {
  if (argc < 2) {
    std::fputs("diloco-worker: a command is missing\n\n", stderr);
    PrintUsage(stderr);
    return diloco::kExitUsage;
  }
  if (std::strcmp(argv[1], "--help") == 0 || std::strcmp(argv[1], "-h") == 0) {
    PrintUsage(stdout);
    return diloco::kExitOk;
  }
  if (std::strcmp(argv[1], "--version") == 0 ||
      std::strcmp(argv[1], "version") == 0) {
    std::printf("diloco-worker %s\n", diloco::BuildVersion());
    return diloco::kExitOk;
  }
  for (const Command& command : kCommands) {
    if (std::strcmp(argv[1], command.name) == 0) {
      const int code = command.run(argc - 1, argv + 1);
      // What was printed must have arrived, or a script takes nothing for it.
      if (code == diloco::kExitOk &&
          (std::fflush(stdout) != 0 || std::ferror(stdout) != 0)) {
        std::fputs("diloco-worker: cannot write the output\n", stderr);
        return diloco::kExitFailed;
      }
      return code;
    }
  }
  std::vector<std::string> names = {"version"};
  for (const Command& command : kCommands) names.push_back(command.name);
  const std::string nearest = diloco::NearestName(argv[1], names);
  std::fprintf(
      stderr, "diloco-worker: unknown command %s%s See diloco-worker --help\n",
      diloco::Printable(argv[1]).c_str(),
      nearest.empty() ? "."
                      : absl::StrCat("; did you mean ", nearest, "?").c_str());
  return diloco::kExitUsage;
}

}  // namespace

int main(int argc, char** argv) {
  diloco::PrepareProcess();
  diloco::ExitIfOpenSslIsUnusable();
  const int code = Dispatch(argc, argv);
  diloco::DeleteLastDatasetFile();
  // Exit handlers would tear OpenSSL down under gRPC's threads, and LibTorch's
  // take a fifth of a second.
  std::fflush(nullptr);
  std::_Exit(code);
}
