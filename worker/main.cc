// diloco-worker: declares the commands and their flags, and runs one.

#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/process.h"
#include "common/base/resources.h"
#include "common/base/version.h"
#include "common/flags/arguments.h"
#include "common/hub/hub_dataset.h"
#include "common/io/openssl_check.h"
#include "common/model/sharding.h"
#include "common/security/http_proxy.h"
#include "common/text/text_inputs.h"
#include "worker/limits.h"
#include "worker/run_command.h"
#include "worker/tools/doctor.h"
#include "worker/tools/download.h"
#include "worker/tools/eval.h"
#include "worker/tools/sample.h"
#include "worker/tools/tokenize_command.h"
#include "worker/tools/tool.h"
#include "worker/tools/train_local.h"
#include "worker/tools/train_tokenizer.h"

namespace diloco {
namespace {

CLI::Option* AddThreads(CLI::App& command, uint64_t& threads,
                        const std::string& help) {
  return AddCount(command, "--threads", threads, help, 1, kMaxThreads,
                  static_cast<uint64_t>(AutoThreads()));
}

void DeclareRanks(CLI::App& command, RankFlags& ranks) {
  AddCount(command, "--ranks", ranks.ranks,
           "processes on this node that train as one island; auto is one "
           "for each GPU",
           1, kMaxRanks, RankFlags::kAuto);
  AddCount(command, "--nodes", ranks.nodes,
           "nodes of the island, which meet at MASTER_ADDR and MASTER_PORT", 1,
           kMaxRanks);
  AddCount(command, "--node-rank", ranks.node_rank,
           "this node's number among --nodes, from 0", 0, kMaxRanks - 1);
}

void DeclareIsland(CLI::App& command, IslandFlags& island) {
  DeclareRanks(command, island.ranks);
  command.add_option("--launcher", island.launcher, "auto, slurm or none");
  command.add_option("--island-shard", island.shard,
                     "auto, none, optimizer or gradients");
  command.add_option("--island-timeout", island.timeout,
                     "how long a rank may be absent or silent");
}

void DeclareText(CLI::App& command, TextOptions& options, bool& json_lines) {
  command.add_option(
      "--field", options.field,
      "JSON field or table column to read, such as content or doc.text "
      "(default: text)");
  command.add_option("--split", options.split,
                     "split to take from a directory, pattern or list, or all "
                     "(default: train)");
  command.add_option(
      "--subset", options.subset,
      "configuration of a dataset repository (default: its default)");
  command.add_option(
      "--encoding", options.encoding,
      "encoding of text files, such as cp1252 (default: UTF-8, or as a "
      "byte order mark says)");
  command.add_flag("--json-lines", json_lines,
                   "skip format detection: read JSON Lines, or paragraphs with "
                   "--json-lines=false");
}

void DeclareEncoding(CLI::App& command, EncodeOptions& options,
                     EncodeFlags& encode) {
  DeclareText(command, options, encode.json_lines);
  command.add_flag("--document-per-line", encode.per_line,
                   "make each line of plain text a document");
  command.add_flag("--document-per-file", encode.per_file,
                   "keep each text file whole, as one document");
  command.add_option("--separator", encode.separator,
                     "token to append to each document (default: as in a run)");
  command.add_flag("--bos", encode.bos,
                   "put the tokenizer's BOS token before each document "
                   "(default: if prompts get it)");
  command.add_flag(
      "--special-tokens", options.special_tokens,
      "encode text such as </s> as a special token (default: in chats)");
  command.add_flag("--skip-bad", options.skip_bad,
                   "skip malformed records instead of stopping");
}

void DeclareRun(CLI::App& command, RunArguments& a) {
  command.footer("An invitation goes in DILOCO_JOIN_TOKEN.\n");
  command.add_option("--config", a.config,
                     "worker file (see deploy/examples/worker.yaml)");
  DeclareRanks(command, a.ranks);
  a.keys = {
      {"device", false, "auto, cpu, cuda or cuda:N (or DILOCO_DEVICE)"},
      {"text", true, "this site's private text (or DILOCO_TEXT)"},
      {"scratch", true,
       "directory for state and credentials (or DILOCO_SCRATCH)"},
      {"coordinator", false, "HOST:PORT (or DILOCO_COORDINATOR)"},
      {"proxy", false, kProxyHelp},
      {"name", false, "this worker's name (or DILOCO_NAME)"},
      {"shard", true, "token file or quoted pattern (or DILOCO_SHARD)"},
      {"data-dir", true, "directory of leased data (or DILOCO_DATA_DIR)"},
      {"idle-timeout", false,
       "leave a paused or waiting run after this long (or "
       "DILOCO_IDLE_TIMEOUT)"},
      {"launcher", false, "auto, slurm or none (or DILOCO_LAUNCHER)", "",
       "island.launcher"},
      {"island-shard", false,
       "auto, none, optimizer or gradients (or DILOCO_ISLAND_SHARD)", "",
       "island.shard"},
      {"island-timeout", false,
       "how long a rank or a device may be silent (or DILOCO_ISLAND_TIMEOUT)",
       "", "island.timeout"}};
  for (KeyFlag& key : a.keys) {
    command.add_option(absl::StrCat("--", key.name), key.value, key.help);
  }
  command.add_option("--field", a.field,
                     "JSON field or table column of --text");
  command.add_option("--split", a.split, "split of --text to read, or all");
  command.add_option("--encoding", a.encoding,
                     "encoding of --text, such as cp1252");
  command.add_flag("--skip-bad", a.skip_bad,
                   "skip malformed records of --text");
  command.add_option("--log-level", a.log_level,
                     "debug, info, warning or error");
  command.add_option("--log-format", a.log_format,
                     "text, or json for one object per line");
  command.add_flag("--take-over", a.take_over,
                   "replace a running worker that has the same name");
  command.add_flag("--check", a.check,
                   "only check settings and data; print settings");
}

void DeclareTrainLocal(CLI::App& command, TrainLocalArguments& a) {
  constexpr uint64_t kMaxCount = 1 << 20;
  constexpr uint64_t kMaxSteps = 1 << 23;  // Tokens still fit 64 bits.
  a.run.train.lr = 3e-3;
  a.run.steps = 100;
  AddList(command, "--data", a.data,
          "comma-separated token shards, which share each batch")
      ->required();
  command.add_option(
      "--split", a.split,
      "split to take if --data has several, such as train, or all");
  AddCount(command, "--steps", a.run.steps, "optimiser steps", 1, kMaxSteps);
  command.add_option("--model", a.model, "model shape: tiny or small");
  AddCount(command, "--layers", a.layers,
           "transformer blocks; 0 in a shape flag keeps the value of --model",
           0, kMaxCount);
  AddCount(command, "--hidden", a.hidden, "width of the residual stream", 0,
           kMaxCount);
  AddCount(command, "--heads", a.heads, "query heads", 0, kMaxCount);
  AddCount(command, "--kv-heads", a.kv_heads, "key/value heads", 0, kMaxCount);
  AddCount(command, "--ffn", a.ffn, "width of the MLP", 0, kMaxCount);
  AddCount(command, "--vocab", a.vocab, "vocabulary size", 1, kMaxCount);
  command.add_flag("--tied", a.tied,
                   "tie the output head to the embedding (default: true)");
  command.add_flag("--qk-norm", a.qk_norm, "normalise queries and keys");
  command.add_flag("--attention-bias", a.attention_bias,
                   "add biases to queries, keys and values");
  AddReal(command, "--z-loss", a.z_loss, "z-loss coefficient");
  command.add_option("--init-from", a.run.init_dir,
                     "Hugging Face directory or hub name to start from");
  AddCount(command, "--seed", a.run.seed,
           "seed for the initial weights and the data order");
  AddCount(command, "--batch", a.run.batch, "sequences per step", 1, kMaxCount);
  AddCount(command, "--seq-len", a.seq_len, "tokens per sequence", 1,
           kMaxCount);
  command.add_option("--dtype", a.dtype,
                     "id width of headerless shards: uint16 or uint32");
  command.add_option("--optimizer", a.optimizer,
                     "inner optimiser: " + OptimizerNames());
  AddReal(command, "--lr", a.run.train.lr, "peak learning rate");
  command.add_option("--schedule", a.schedule,
                     "wsd, cosine, linear or constant");
  AddCount(command, "--warmup-steps", a.run.warmup_steps,
           "steps of linear warm-up", 0, kMaxSteps);
  AddReal(command, "--decay-share", a.run.train.decay_share,
          "wsd: fraction of the steps spent decaying");
  AddReal(command, "--min-lr", a.run.train.min_lr,
          "final learning rate, as a fraction of --lr");
  AddReal(command, "--weight-decay", a.run.train.weight_decay,
          "weight decay, for matrices only");
  AddReal(command, "--clip", a.run.train.clip,
          "maximum gradient norm; 0 disables clipping");
  command.add_option("--eval", a.run.eval, "shard to evaluate on");
  AddCount(command, "--eval-every", a.run.eval_every,
           "steps between evaluations; 0 evaluates only at the end");
  AddCount(command, "--eval-tokens", a.run.eval_tokens,
           "maximum tokens to evaluate; 0 is all");
  command.add_option("--out", a.run.out, "Hugging Face directory to write");
  command.add_option(
      "--tokenizer", a.tokenizer,
      "tokenizer file or directory to copy into --out (default: that of "
      "--init-from)");
  AddThreads(command, a.threads, "compute threads, or auto; 1 is reproducible");
  AddCount(command, "--micro-batch", a.micro_batch,
           "sequences per forward pass; 0 is the whole batch", 0, kMaxCount);
  command.add_option("--device", a.run.device, "auto, cpu, cuda or cuda:N");
  command.add_option("--precision", a.precision,
                     "fp32, or bf16 with fp32 master weights");
  command.add_option("--recompute", a.recompute,
                     "none, or full to recompute activations and save memory");
  AddCount(command, "--log-every", a.log_every,
           "steps between log lines; 0 disables them");
  command.add_flag("--json", a.json, "print a summary as one line of JSON");
  DeclareIsland(command, a.island);
}

void DeclareDoctor(CLI::App& command, DoctorArguments& a) {
  command.add_option("--device", a.device,
                     "the device to test: auto, cpu, cuda or cuda:N");
  command.add_option(
      "--scratch", a.scratch,
      "also check this worker's disk, certificate, clock, link and store");
  command.add_option(
      "--coordinator", a.coordinator,
      "HOST:PORT, instead of the address in DILOCO_JOIN_TOKEN or --scratch");
  command.add_option("--proxy", a.proxy, kProxyHelp);
  command.add_flag("--list-devices", a.list,
                   "only print the usable devices, one a line, and after # why "
                   "others are not");
  DeclareIsland(command, a.island);
}

void DeclareTrainTokenizer(CLI::App& command, TrainTokenizerArguments& a) {
  constexpr uint64_t kMaxVocab = 1 << 24;  // The most that a model may have.
  AddList(command, "--in", a.options.in, kTextInputsHelp)->required();
  command
      .add_option("--out", a.options.out,
                  "model file to write, e.g. tokenizer.model")
      ->required();
  DeclareText(command, a.options, a.json_lines);
  command.add_flag("--skip-bad", a.options.skip_bad,
                   "skip malformed records instead of stopping");
  AddCount(command, "--vocab", a.options.vocab, "vocabulary size", 1,
           kMaxVocab);
  command.add_flag("--dummy-prefix", a.options.dummy_prefix,
                   "prepend a space to every text, as Llama 2 does");
}

void DeclareTokenize(CLI::App& command, TokenizeArguments& a) {
  a.options.threads = UsableCpus();
  AddList(command, "--in", a.in, kTextInputsHelp)->required();
  command
      .add_option("--out", a.options.out,
                  "directory for the shards and dataset.json")
      ->required();
  command.add_option(
      "--tokenizer", a.options.tokenizer_file,
      "tokenizer.json, a SentencePiece model, their directory, a hub "
      "name, or bytes");
  command.add_option("--dtype", a.dtype,
                     "token id width: uint16, uint32 or auto");
  DeclareEncoding(command, a.options, a.encode);
  AddThreads(command, a.options.threads,
             "encoding threads (default: all cores)")
      ->default_str("");
  AddCount(command, "--valid-every", a.options.valid_every,
           "send every n-th document to valid.bin; 0 disables it");
  AddCount(
      command, "--valid-tokens", a.options.valid_tokens,
      "stop adding to valid.bin at so many tokens, such as 10M; 0 is no limit");
  AddCount(
      command, "--max-tokens", a.options.max_tokens,
      "stop after the document that reaches so many tokens; 0 is no limit");
  AddCount(command, "--parts", a.options.parts, "number of training shards");
}

void DeclareDownload(CLI::App& command, DownloadArguments& a) {
  command.footer("Prints the directory that holds the files.\n");
  command.add_option("--model", a.model, "hub name: OWNER/NAME[@REVISION]");
  command.add_option("--tokenizer", a.tokenizer,
                     "instead of --model: only the tokenizer of this hub name");
}

void DeclareSample(CLI::App& command, SampleSettings& a) {
  // Each token takes memory until the end.
  constexpr uint64_t kMaxTokens = 1 << 20;
  command.add_option("--model", a.model, "Hugging Face directory or hub name")
      ->required();
  command.add_option("--prompt", a.prompt, "the text to continue");
  command.add_option(
      "--tokenizer", a.tokenizer,
      "tokenizer.json, a SentencePiece model, a hub name, or bytes "
      "(default: the model's)");
  command.add_flag("--special-tokens", a.special_tokens,
                   "encode text such as </s> as a special token");
  AddCount(command, "--tokens", a.options.tokens,
           "maximum number of new tokens", 1, kMaxTokens);
  AddReal(command, "--temperature", a.options.temperature,
          "sampling temperature; 0 is greedy");
  AddReal(command, "--top-p", a.options.top_p,
          "probability mass for nucleus sampling");
  AddCount(command, "--seed", a.options.seed, "sampling seed");
  command.add_option("--device", a.device, "auto, cpu, cuda or cuda:N");
  AddThreads(command, a.threads, "compute threads, or auto");
}

void DeclareEval(CLI::App& command, EvalArguments& a) {
  constexpr uint64_t kMaxWindow = 1 << 24;
  command
      .add_option("--model", a.options.model,
                  "Hugging Face directory or hub name")
      ->required();
  AddList(command, "--data", a.options.data,
          "shards of token ids, instead of --text");
  AddList(command, "--text", a.options.text, kTextInputsHelp);
  DeclareEncoding(command, a.options, a.encode);
  command.add_option(
      "--tokenizer", a.options.tokenizer,
      "for --text: tokenizer.json, a SentencePiece model, a hub name, or bytes "
      "(default: the model's)");
  command.add_option("--dtype", a.dtype,
                     "id width of a headerless shard: uint16 or uint32");
  AddCount(command, "--seq-len", a.options.seq_len,
           "tokens per sequence; 0 is the model's limit, up to 1024", 0,
           kMaxWindow);
  AddCount(command, "--tokens", a.options.tokens,
           "maximum tokens to evaluate; 0 is all");
  command.add_option("--device", a.options.device, "auto, cpu, cuda or cuda:N");
  AddThreads(command, a.threads, "compute threads, or auto");
  command.add_flag("--json", a.json, "print one line of JSON");
}

int StartSimulator(char** argv) {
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
  return kExitFailed;
}

constexpr char kWorkerFooter[] = R"(exit codes:
  0   done
  1   failed; the message says why
  2   wrong usage, or bad configuration or data
  3   refused by the coordinator
  4   incompatible with the coordinator
  75  temporary: start it again

More about a command: diloco-worker COMMAND --help
)";

// Holds the values of every command's flags, and their defaults until the
// command line is parsed.
struct WorkerArguments {
  RunArguments run;
  TrainLocalArguments train_local;
  DoctorArguments doctor;
  TrainTokenizerArguments train_tokenizer;
  TokenizeArguments tokenize;
  DownloadArguments download;
  SampleSettings sample;
  EvalArguments eval;
};

void DeclareCommands(CLI::App& app, WorkerArguments& a) {
  app.option_defaults()->take_last()->always_capture_default();
  app.require_subcommand(0, 1);
  const auto add = [&app](const char* name, const char* summary) -> CLI::App& {
    return *app.add_subcommand(name, summary);
  };
  DeclareRun(add("run", "join a run and train until it ends"), a.run);
  DeclareTrainLocal(add("train-local", "train without a coordinator"),
                    a.train_local);
  DeclareDoctor(
      add("doctor",
          "check the driver, the libraries and the speed of a device"),
      a.doctor);
  add("simulate", "simulate a whole run in virtual time")
      .footer("For its flags, see diloco-worker simulate --help\n");
  DeclareTrainTokenizer(
      add("train-tokenizer", "train a SentencePiece BPE tokenizer on a text"),
      a.train_tokenizer);
  DeclareTokenize(
      add("tokenize", "convert text, or lists of token ids, into shards"),
      a.tokenize);
  DeclareDownload(
      add("download",
          "download a model or a tokenizer from the Hugging Face hub"),
      a.download);
  DeclareSample(add("sample", "generate text from an exported model"),
                a.sample);
  DeclareEval(add("eval", "measure a model's loss on a shard or text"), a.eval);
  add("version", "print the version");
  app.set_version_flag("--version",
                       absl::StrCat("diloco-worker ", BuildVersion()),
                       "print the version");
  app.footer(kWorkerFooter);  // Commands that are added later would inherit it.
}

int Dispatch(const std::vector<std::string>& args) {
  WorkerArguments a;
  CLI::App app("Train in a DiLoCo run, prepare its data and try its models.",
               "diloco-worker");
  DeclareCommands(app, a);
  const absl::StatusOr<std::string> reply = ParseArguments(app, args);
  if (!reply.ok()) {
    absl::FPrintF(stderr, "diloco-worker: %s\n", reply.status().message());
    return kExitUsage;
  }
  if (!reply->empty()) {
    std::fputs(reply->c_str(), stdout);
    return kExitOk;
  }
  const CLI::App& command = ChosenCommand(app);
  WarnOfIgnoredValues(command);
  const std::string& name = command.get_name();
  GivenFlags flags{name, {}};
  for (const CLI::Option* option : command.parse_order()) {
    flags.names.insert(option->get_single_name());
  }
  if (name == "run") return RunWorker(a.run, flags);
  if (name == "train-local") return RunTrainLocal(a.train_local, flags);
  if (name == "doctor") return RunDoctor(a.doctor);
  if (name == "train-tokenizer")
    return RunTrainTokenizer(a.train_tokenizer, flags);
  if (name == "tokenize") return RunTokenize(a.tokenize, flags);
  if (name == "download") return RunDownload(a.download);
  if (name == "sample") return RunSample(a.sample, flags);
  if (name == "eval") return RunEval(a.eval, flags);
  if (name == "version") {
    std::printf("diloco-worker %s\n", BuildVersion());
    return kExitOk;
  }
  absl::FPrintF(stderr, "diloco-worker: a command is missing\n\n%s",
                HelpText(app));
  return kExitUsage;
}

}  // namespace
}  // namespace diloco

int main(int argc, char** argv) {
  diloco::PrepareProcess();
  diloco::ExitIfOpenSslIsUnusable();
  // The simulator is a program of its own, which parses its own flags.
  if (argc > 1 && std::strcmp(argv[1], "simulate") == 0) {
    return diloco::StartSimulator(argv + 1);
  }
  int code = diloco::Dispatch(std::vector<std::string>(argv + 1, argv + argc));
  // What was printed must have arrived, or a script takes nothing for it.
  if (code == diloco::kExitOk &&
      (std::fflush(stdout) != 0 || std::ferror(stdout) != 0)) {
    std::fputs("diloco-worker: cannot write the output\n", stderr);
    code = diloco::kExitFailed;
  }
  diloco::DeleteLastDatasetFile();
  // Exit handlers would tear OpenSSL down under gRPC's threads, and LibTorch's
  // take a fifth of a second.
  std::fflush(nullptr);
  std::_Exit(code);
}
