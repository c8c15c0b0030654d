// Fuzzes what describes a model or a dataset: the hub's replies, or the small
// files of a directory. The first byte chooses among them. A file is a piece
// with its name in the first line.
#include "absl/strings/match.h"
#include "common/hub/hub_cache.h"
#include "common/hub/hub_listing.h"
#include "common/model/added_tokens.h"
#include "common/model/fragments.h"
#include "common/model/hf_directory.h"
#include "common/model/named_tensors.h"
#include "common/model/tensor_file.h"
#include "common/text/dataset_card.h"
#include "common/text/dataset_directory.h"
#include "tests/fuzz/pieces.h"

namespace diloco::fuzz {
namespace {

constexpr char kRepository[] = "repository";

void CheckStaysInside(const std::string& path) {
  // The system ends a path at its first NUL.
  const std::string seen = "/" + path.substr(0, path.find('\0')) + "/";
  DILOCO_CHECK(!absl::StrContains(seen, "/../"));
}

void PutFiles(FileSystem* fs, const std::string& dir,
              const std::vector<std::string>& pieces) {
  for (const std::string& piece : pieces) {
    const auto [name, content] = Named(piece);
    // A real directory has no entries with these names.
    if (absl::StrContains("/" + name + "/", "//") ||
        absl::StrContains("/" + name + "/", "./"))
      continue;
    PutIfPossible(fs, JoinPath(dir, name), content);
  }
}

// The pieces are a reply, its Link header, and a repository's files in the
// cache. No name in them leads out of the cache.
void FuzzHub(const Pieces& input) {
  UseFixedEnvironment();
  if (const auto listing = ParseRevisionReply(input[0]); listing.ok()) {
    CheckStaysInside(listing->commit);
    for (const std::string& file : FilesBesideWeights(listing->files))
      CheckStaysInside(file);
  }
  if (const auto page = ParseTreeReply(input[0], input[1]); page.ok()) {
    for (const auto& [file, info] : page->files) CheckStaysInside(file);
    DILOCO_CHECK(page->next_query.empty() || page->next_query[0] == '?');
  }
  FaultFileSystem fs;
  const HubName name = {.repo = "owner/name"};
  PutFiles(&fs, DirName(name.InCache("refs")), input.From(2));
  DeferredCommit(&fs, name);
  const std::optional<HubName> pinned = CachedCommit(&fs, name);
  if (!pinned.has_value()) return;
  for (const std::string& file : FindSnapshotGaps(&fs, *pinned).files)
    CheckStaysInside(file);
  if (const auto files = WeightFiles(&fs, pinned->Snapshot()); files.ok())
    for (const std::string& file : *files) CheckStaysInside(file);
}

// The pieces are the split, the subset and the files. Every file that is
// selected exists.
void FuzzDataset(const Pieces& input) {
  FaultFileSystem fs;
  PutFiles(&fs, kRepository, input.From(2));
  ReadDatasetCard(&fs, kRepository).IgnoreError();
  const auto files = FindDatasetFiles(&fs, kRepository,
                                      {.split = input[0], .subset = input[1]},
                                      [](const std::string&) {});
  if (!files.ok()) return;
  for (const std::string& file : *files) DILOCO_CHECK(fs.Exists(file)) << file;
}

void FuzzTensors(FileSystem* fs, const std::string& path) {
  const auto model = ReadTensorFileModel(fs, path);
  if (!model.ok()) return;
  const absl::Status same = CheckWorkerTensors(*model, ModelJson(*model));
  DILOCO_CHECK(same.ok()) << same;
  const auto layout = ModelLayout(*model, {});
  DILOCO_CHECK(layout.ok()) << layout.status();
  ReadTensorFileAttachments(fs, path).IgnoreError();
  if (!path.ends_with(".safetensors")) return;
  ReadTensorFileValues(fs, path, *layout, {}).IgnoreError();
  // The same tensors are read as a model's weights, through their index.
  std::vector<float> theta(layout->elements);
  ReadHfWeights(fs, kRepository, *model, *layout, absl::MakeSpan(theta))
      .IgnoreError();
}

// The pieces are a worker's tensor list, frozen.json and the files.
void FuzzModel(const Pieces& input) {
  if (ParseTensorList(input[0]).ok())
    CheckFrozenTensors(input[1], input[0]).IgnoreError();
  FaultFileSystem fs;
  PutFiles(&fs, kRepository, input.From(2));
  FuzzTensors(&fs, JoinPath(kRepository, kTensorListFile));
  FuzzTensors(&fs, JoinPath(kRepository, "a.safetensors"));
  ReadHfEndIds(&fs, kRepository).IgnoreError();
  const auto companions =
      ReadTokenizerCompanions(&fs, JoinPath(kRepository, "tokenizer.json"));
  if (!companions.ok()) return;
  HfTokenizer tokenizer;
  tokenizer.tokens = {"a", "</s>"};
  tokenizer.vocab = {{"a", 0}, {"</s>", 1}};
  const auto special = ApplyCompanions(*companions, &tokenizer);
  if (!special.ok()) return;
  DILOCO_CHECK(std::max({special->bos, special->eos, special->pad}) <
               tokenizer.size());
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace diloco::fuzz;
  constexpr std::array kParsers = {FuzzHub, FuzzDataset, FuzzModel};
  const Pieces input(data, size);
  kParsers[input.Choice(kParsers.size())](input);
  return 0;
}
