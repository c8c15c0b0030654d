#include "worker/data/private_text.h"

#include <algorithm>
#include <filesystem>
#include <iterator>
#include <set>
#include <utility>

#include "absl/cleanup/cleanup.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/resources.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/source_checks.h"
#include "common/corpus/text_defaults.h"
#include "common/data/fingerprint.h"
#include "common/data/split_names.h"
#include "common/io/remove_tree.h"
#include "common/text/dataset_directory.h"
#include "common/text/system_files.h"
#include "common/text/text_inputs.h"
#include "common/text/tokenize.h"
#include "worker/data/private_validation.h"

namespace diloco {
namespace {

// Returns a name that changes with everything that decides the shard's bytes.
absl::StatusOr<std::string> NameOfResult(FileSystem* fs, const TextSpec& spec,
                                         const TokenizeOptions& options,
                                         const TokenizerFiles& tokenizer) {
  TextRecipe all;
  all.tokenizer = FingerprintOf(tokenizer);
  all.held_out = options.held_out;
  all.sources.emplace_back().spec = spec;
  all.sources[0].spec.path.clear();
  std::string identity = RecipeToJson(all);
  for (const std::string& path : options.in) {
    identity += path;
    if (IsHubUrl(path)) continue;
    ASSIGN_OR_RETURN(const auto file, fs->OpenForRead(path));
    ASSIGN_OR_RETURN(const Digest samples, SampleDigest(*file, /*count=*/8));
    std::error_code ignored;
    absl::StrAppend(&identity, " ", file->Size().value_or(0), " ",
                    std::filesystem::last_write_time(path, ignored)
                        .time_since_epoch()
                        .count(),
                    samples.ToBytes());
  }
  return Sha256(identity).ToHex().substr(0, 16);
}

absl::StatusOr<TextSpec> ChooseOptions(FileSystem* fs, const NamedText& text,
                                       const TextInputs& inputs,
                                       const std::vector<std::string>& paths) {
  ASSIGN_OR_RETURN(const auto tokenizer,
                   OpenTokenizerFiles(inputs.tokenizer, false));
  ASSIGN_OR_RETURN(
      const TextTraits traits,
      TraitsOf(fs, paths, TextOptionsOf(text.spec), text.spec.skip_bad,
               /*reach=*/UINT64_MAX, *tokenizer));
  TextSpec chosen = ChooseReading(text, traits, *tokenizer);
  if (chosen.documents == "auto" && traits.HasPlainText()) {
    DILOCO_LOG(WARNING)
        << "every blank line of the private text ends a document; for books "
           "and code, give `text` in the worker file `documents: continuous`";
  }
  // The run's text or its masked packing may have fixed the separator.
  const std::string id =
      absl::StrCat(tokenizer->IdOf(chosen.separator).value_or(-1));
  if (inputs.recipe.has_value() ||
      (inputs.document_end != "-1" && inputs.document_end != id))
    chosen.separator = text.spec.separator;
  return chosen;
}

// Returns whether `name` stands for the same unchanged text, listed by a
// release that knew fewer names of splits, or none of system files.
bool NamesEarlierListing(FileSystem* fs, const NamedText& text,
                         TokenizeOptions options,
                         const TokenizerFiles& tokenizer,
                         const std::string& name) {
  if (IsHubUrl(text.path)) return false;
  const auto fits = [&] {
    return NameOfResult(fs, text.spec, options, tokenizer).value_or("") == name;
  };
  TextOptions reading = TextOptionsOf(text.spec);
  for (const std::string& split : {text.spec.split, std::string(kAllSplits)}) {
    reading.split = split;
    const auto found =
        FindTextInputs(fs, text.path, reading, [](const std::string&) {});
    if (!found.ok()) continue;
    options.in = *found;
    if (fits()) return true;
    std::set<std::string> dirs;
    for (const std::string& path : *found) dirs.insert(DirName(path));
    for (const std::string& dir : dirs) {
      const auto entries = fs->List(dir);
      if (!entries.ok()) continue;
      for (const std::string& entry : *entries) {
        if (IsSystemFile(entry)) options.in.push_back(JoinPath(dir, entry));
      }
    }
    std::ranges::sort(options.in, {}, [](const std::string& path) {
      return std::filesystem::path(path);
    });
    if (fits()) return true;
  }
  return false;
}

// A few files, such as a licence, may be in both texts by chance.
absl::Status RefuseCopyOfRunText(FileSystem* fs, const NamedText& text,
                                 const std::vector<std::string>& paths,
                                 const TextRecipe& recipe) {
  const auto field_of = [](const TextSpec& spec) {
    return spec.field.empty() ? std::string("text") : spec.field;
  };
  std::set<std::pair<uint64_t, uint64_t>> of_run;
  for (const RecipeSource& source : recipe.sources) {
    if (field_of(source.spec) != field_of(text.spec)) continue;
    for (const RecipeFile& file : source.files)
      of_run.emplace(file.bytes, file.sample);
  }
  uint64_t all = 0;
  uint64_t shared = 0;
  for (const std::string& path : paths) {
    if (IsHubUrl(path)) continue;
    ASSIGN_OR_RETURN(const auto file, fs->OpenForRead(path));
    ASSIGN_OR_RETURN(const uint64_t size, file->Size());
    ASSIGN_OR_RETURN(const Digest samples, SampleDigest(*file, /*count=*/8));
    all += size;
    if (of_run.contains({size, Fingerprint(samples)})) shared += size;
  }
  if (2 * shared <= all) return absl::OkStatus();
  return absl::InvalidArgumentError(absl::StrCat(
      Printable(text.path),
      " is the run's own data.text, so this site would repeat what the others "
      "train on. The site needs no --text, nor `text` in the worker file: the "
      "coordinator sends it its share"));
}

// Replaces the earlier results in `dir` by one called `name`.
absl::Status WriteResult(FileSystem* fs, const TextSpec& spec,
                         const TextInputs& inputs, TokenizeOptions options,
                         const std::string& dir, const std::string& name,
                         const std::string& validation) {
  options.out = JoinPath(dir, name);
  ASSIGN_OR_RETURN(const std::vector<std::string> earlier, fs->List(dir));
  for (const std::string& other : earlier) {
    if (other != name && other.size() == name.size())
      RemoveTree(fs, JoinPath(dir, other));
  }
  RETURN_IF_ERROR(fs->CreateDirs(JoinPath(options.out, "tokenizer")));
  if (!validation.empty())
    RETURN_IF_ERROR(WriteFileAtomic(
        fs, JoinPath(options.out, kPrivateValidationName), validation));
  for (const auto& [file, content] : inputs.tokenizer)
    RETURN_IF_ERROR(WriteFileAtomic(
        fs, JoinPath(options.out, "tokenizer/" + file), content));
  ASSIGN_OR_RETURN(const auto tokenizer,
                   OpenTokenizerFiles(inputs.tokenizer, spec.special_tokens));
  options.token_ids = HoldsTokenIds(fs, options.in[0], TextOptionsOf(spec));
  RETURN_IF_ERROR(ApplyTextSpec(spec, inputs.tokenizer, *tokenizer, options));
  if (!inputs.tokenizer.empty())
    options.tokenizer_file = JoinPath(options.out, "tokenizer");
  options.threads = UsableCpus();
  options.on_progress =
      [next = Instant()](const TokenizeOptions::Progress& done) mutable {
        if (Clock::Real()->Now() < next) return;
        next = Clock::Real()->Now() + absl::Seconds(10);
        DILOCO_LOG(INFO) << "tokenizing bytes=" << done.read
                         << " of=" << done.all << " tokens=" << done.tokens;
      };
  return Tokenize(fs, *tokenizer, options).status();
}

}  // namespace

absl::StatusOr<std::string> TokenizePrivateText(FileSystem* fs, NamedText text,
                                                const TextInputs& inputs,
                                                const std::string& dir) {
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  if (ResolvedPath(dir).starts_with(ResolvedPath(text.path) + "/"))
    return absl::InvalidArgumentError(text.path +
                                      " contains the scratch directory; move "
                                      "the text into a directory of its own");
  const absl::Cleanup download = DeleteLastDatasetFile;
  TextSpec& spec = text.spec;
  TokenizeOptions options;
  if (inputs.recipe.has_value()) {
    const TextSpec& of_run = inputs.recipe->sources[0].spec;
    if (spec.separator.empty()) spec.separator = of_run.separator;
    if (spec.bos == "auto") spec.bos = of_run.bos;
    spec.special_tokens |= of_run.special_tokens;
    options.held_out = inputs.recipe->held_out;
    for (const RecipeSource& source : inputs.recipe->sources) {
      if (source.held_out.empty())
        options.excerpt_tokens =
            std::max(options.excerpt_tokens, source.excerpt_tokens);
      if (source.strict)
        std::ranges::copy(source.held_out,
                          std::back_inserter(options.held_out));
    }
  }
  std::ranges::copy(inputs.validation_documents,
                    std::back_inserter(options.held_out));
  std::ranges::sort(options.held_out);
  const TextOptions as_given = TextOptionsOf(spec);
  if (inputs.continuous && spec.documents == "auto")
    spec.documents = kContinuousText;
  options.on_note = [](const std::string& note) {
    DILOCO_LOG(INFO) << Printable(WithTextKeys(note));
  };
  // The file `last` spares a restart the sampling, and the hub if that is
  // unavailable. The file's lines name the request, the files that it meant,
  // the result and its options.
  const std::string last_path = JoinPath(dir, "last");
  std::vector<std::string> last =
      absl::StrSplit(ReadFile(fs, last_path).value_or(""), '\n');
  last.resize(4);
  const auto is_finished = [&](const std::string& name) {
    return fs->Exists(JoinPath(JoinPath(dir, name), kManifestName));
  };
  ASSIGN_OR_RETURN(std::string request,
                   NameOfResult(fs, spec, options, inputs.tokenizer));
  request =
      Sha256(absl::StrCat(request, text.path, " ", inputs.document_end, " ",
                          text.sets_special_tokens, inputs.recipe.has_value(),
                          inputs.site_validation))
          .ToHex();
  const auto found =
      FindTextInputs(fs, text.path, TextOptionsOf(spec), options.on_note);
  options.in = found.value_or(options.in);
  ASSIGN_OR_RETURN(const std::string files,
                   NameOfResult(fs, spec, options, inputs.tokenizer));
  if (last[0] == request && is_finished(last[2]) &&
      (last[1] == files || absl::IsDeadlineExceeded(found.status()) ||
       NamesEarlierListing(fs, text, options, inputs.tokenizer, last[1]))) {
    DILOCO_LOG(INFO) << (found.ok() ? "" : "the hub is unavailable; ")
                     << "using the private text's earlier tokens, with "
                     << last[3];
    return JoinPath(dir, last[2] + "/train-0.bin");
  }
  RETURN_IF_ERROR(found.status());
  ASSIGN_OR_RETURN(const TextSpec chosen,
                   ChooseOptions(fs, text, inputs, options.in));
  if (!inputs.document_end.empty()) spec = chosen;
  DILOCO_LOG(INFO) << "reading the private text with " << DescribeReading(spec);
  if (spec != chosen) {
    DILOCO_LOG(WARNING)
        << "this run began under 0.6.0, so the private text keeps its tokens; "
           "these options of `text` in the worker file would suit it better: "
        << DescribeReading(chosen);
  }
  absl::StatusOr<std::string> validation = "";
  if (!inputs.site_validation.empty() && options.in[0] != kStandardInput)
    validation = HoldOutPrivateText(fs, text, inputs, dir, options);
  // A transient error must not change what the site trains on.
  if (!absl::IsInvalidArgument(validation.status()))
    RETURN_IF_ERROR(validation.status());
  ASSIGN_OR_RETURN(const std::string name,
                   NameOfResult(fs, spec, options, inputs.tokenizer));
  if (!is_finished(name)) {
    RETURN_IF_ERROR(CheckReadingOfFiles(fs, options.in, as_given));
    if (inputs.recipe.has_value())
      RETURN_IF_ERROR(
          RefuseCopyOfRunText(fs, text, options.in, *inputs.recipe));
    RETURN_IF_ERROR(WriteResult(fs, spec, inputs, options, dir, name,
                                validation.value_or("")));
  }
  if (!validation.ok()) {
    DILOCO_LOG(WARNING) << "this site gets no validation loss of its own, and "
                           "trains on all of its text: "
                        << Printable(validation.status().message());
  }
  WriteFileAtomic(
      fs, last_path,
      absl::StrJoin({request, files, name, DescribeReading(spec)}, "\n"))
      .IgnoreError();
  return JoinPath(dir, name + "/train-0.bin");
}

}  // namespace diloco
