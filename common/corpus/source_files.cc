#include "common/corpus/source_files.h"

#include <algorithm>
#include <filesystem>
#include <utility>

#include "absl/cleanup/cleanup.h"
#include "absl/strings/str_replace.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/block_cache.h"
#include "common/corpus/run_tokenizer.h"
#include "common/corpus/text_memo.h"
#include "common/data/fingerprint.h"
#include "common/hub/hub_listing.h"
#include "common/text/file_kinds.h"
#include "common/text/text_inputs.h"

namespace diloco {
namespace {

constexpr uint64_t kBytesOfAToken = 4;
constexpr uint64_t kMiB = 1 << 20;
constexpr uint64_t kLargePiece = 16 * kMiB;

// A large corpus has too many files to sample each as thoroughly as `tokenize`.
absl::StatusOr<uint64_t> SampleOf(const ReadableFile& file) {
  constexpr uint64_t kSamples = 8;
  ASSIGN_OR_RETURN(const Digest digest, SampleDigest(file, kSamples));
  return Fingerprint(digest);
}

// Readers go by a file's content, so its size and its parts must do so too.
absl::Status DetectStorage(const ReadableFile& opened, RecipeFile& file) {
  std::string head(std::min<uint64_t>(file.bytes, 8), '\0');
  RETURN_IF_ERROR(opened.ReadAt(0, absl::MakeSpan(head)));
  const FileStorage found = StorageOfContent(head);
  if (!head.empty() && found != file.storage()) file.stored_as = found;
  return absl::OkStatus();
}

// Small pieces mix a sorted corpus, and large ones save requests.
void CutIntoParts(const RunScale& scale, RecipeSource& source) {
  uint64_t total = 0;
  for (const RecipeFile& file : source.files) total += file.bytes;
  // A piece loses its last partial sequence, and a round should need few.
  source.least_bytes = std::min(
      kLargePiece, kBytesOfAToken * std::max(uint64_t{16} * scale.seq_len,
                                             scale.interval_tokens / 64));
  // The run takes at least 256 pieces. Unless the source fits into the cache,
  // a piece is no smaller than a block, and its share of the pieces is bounded.
  const uint64_t usual =
      std::max({std::min({total / 256, kBytesOfAToken * scale.tokens / 256,
                          kLargePiece}),
                4 * source.least_bytes, total > kCachedTextBytes ? kMiB : 0,
                total / (kMostPieces / 8)});
  // Large parts mix a file that streams, and save requests to the hub. A run
  // that samples such files needs small parts: it reaches more files, and does
  // not end amid the large pieces after it has finished many small ones.
  uint64_t text = 0;  // A low estimate.
  for (const RecipeFile& file : source.files)
    text += file.compressed() ? 2 * file.bytes : file.bytes;
  const bool samples = source.hub.empty() && source.files.size() > 1 &&
                       kBytesOfAToken * scale.tokens < text;
  for (RecipeFile& file : source.files) {
    const bool table = file.storage() >= FileStorage::kArrow;
    const bool csv = !table && KindOfFile(file.name) == FileKind::kCsv;
    file.streams = file.compressed() || csv || !source.spec.encoding.empty();
    // Each part of a table reads its header or footer again.
    uint64_t least = table ? 4 * kMiB : 0;
    // The reader of a CSV file advances by a MiB.
    if (file.streams) least = samples ? kMiB : 4 * kMiB;
    uint64_t wanted = usual;
    const bool small = samples && file.compressed();
    if (small) {
      // A compressed file's parts must hold no more text than the others do.
      wanted = std::max(usual / 3, total / (kMostPieces / 8));
      if (!csv) least = kMiB / 16;
    }
    const bool whole = source.spec.documents == "files" && !table;
    file.parts =
        whole ? 1 : std::max<uint64_t>(1, file.bytes / std::max(wanted, least));
    source.small_reads |= small && file.parts > 1 && wanted < 4 * kMiB;
  }
}

// Returns the source with the files of this split. `hub` is null for local
// files.
absl::StatusOr<RecipeSource> ListSplit(FileSystem* fs, DatasetView* hub,
                                       const NamedText& text,
                                       const std::string& split,
                                       const TextNote& note) {
  RecipeSource source;
  source.spec = text.spec;
  source.spec.split = split;
  source.strict = true;
  const std::string path = hub != nullptr ? hub->url() : text.path;
  source.directory = (hub != nullptr ? hub : fs)->List(path).ok();
  std::filesystem::path root = RootOfSource(path, source.directory);
  if (hub != nullptr) {
    ASSIGN_OR_RETURN(const DatasetUrl url, ParseDatasetUrl(path));
    source.hub = url.name.ToString();
    root = "hf://datasets/" + source.hub;
  }
  ASSIGN_OR_RETURN(
      const std::vector<std::string> paths,
      FindTextInputs(fs, path, TextOptionsOf(source.spec), note, hub));
  if (paths.size() > kMostTextFiles) {
    return absl::InvalidArgumentError(absl::StrCat(
        path, " has ", paths.size(), " files, and the limit is ",
        kMostTextFiles, "; join them into JSON Lines, or name a part"));
  }
  const std::filesystem::path base = root.lexically_normal();
  for (const std::string& one : paths) {
    RecipeFile& file = source.files.emplace_back();
    file.name =
        std::filesystem::path(one).lexically_normal().lexically_relative(base);
    if (!StaysInside(file.name) || file.name == kStandardInput ||
        FindInvalidUtf8(file.name).has_value()) {
      return absl::InvalidArgumentError(absl::StrCat(
          Printable(one), ": expected a file below ", root.string(),
          " with a name in UTF-8; give each directory an entry of its own"));
    }
    if (hub != nullptr) {
      file.bytes = hub->InfoOf(one).bytes;
      file.sample = hub->InfoOf(one).hash;
      continue;
    }
    ASSIGN_OR_RETURN(const auto opened, fs->OpenForRead(one));
    ASSIGN_OR_RETURN(file.bytes, opened->Size());
    ASSIGN_OR_RETURN(file.sample, SampleOf(*opened));
    RETURN_IF_ERROR(DetectStorage(*opened, file));
  }
  return source;
}

absl::StatusOr<ListedSource> ListSplits(FileSystem* fs, const NamedText& text,
                                        const TextNote& note) {
  const absl::Cleanup dataset_card = DeleteLastDatasetFile;
  std::unique_ptr<DatasetView> hub;
  if (IsHubUrl(text.path)) {
    ASSIGN_OR_RETURN(hub, ViewDataset(text.path));
  }
  ListedSource listed;
  // Another split may serve for validation.
  const auto of_training = [&](const std::string& line) {
    note(absl::StrReplaceAll(line,
                             {{"skipped, not in the split",
                               "not trained on, since not in the split"}}));
  };
  ASSIGN_OR_RETURN(listed.training, ListSplit(fs, hub.get(), text,
                                              text.spec.split, of_training));
  auto own =
      ListSplit(fs, hub.get(), text, "validation", [](const std::string&) {});
  if (hub != nullptr) RETURN_IF_ERROR(hub->status());
  if (own.ok() && std::ranges::count(listed.training.files, own->files[0].name,
                                     &RecipeFile::name) == 0)
    listed.validation = *std::move(own);
  return listed;
}

absl::StatusOr<ListedSource> ListSplitsOnce(FileSystem* fs,
                                            const NamedText& text,
                                            const TextNote& note) {
  TextMemo* const memo = TextMemo::current;
  if (memo == nullptr) return ListSplits(fs, text, note);
  for (const TextMemo::Listing& known : memo->listings) {
    if (known.text.path != text.path || known.text.spec != text.spec) continue;
    for (const std::string& line : known.notes) note(line);
    return known.listed;
  }
  std::vector<std::string> notes;
  const auto keep = [&](const std::string& line) {
    note(notes.emplace_back(line));
  };
  ASSIGN_OR_RETURN(ListedSource listed, ListSplits(fs, text, keep));
  memo->listings.push_back({text, listed, std::move(notes)});
  return listed;
}

absl::Status CheckUnchanged(FileSystem* fs, const std::string& path,
                            const RecipeFile& listed) {
  ASSIGN_OR_RETURN(const auto file, fs->OpenForRead(path));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  ASSIGN_OR_RETURN(const uint64_t sample, SampleOf(*file));
  if (size != listed.bytes || sample != listed.sample)
    return absl::DataLossError(path + " has changed since the run began");
  return absl::OkStatus();
}

// Opens its file again for each read.
class ReopenedFile final : public ReadableFile {
 public:
  ReopenedFile(FileSystem* fs, std::string path, uint64_t size)
      : fs_(fs), path_(std::move(path)), size_(size) {}

  absl::Status ReadAt(uint64_t offset, absl::Span<char> out) const override {
    ASSIGN_OR_RETURN(const auto file, fs_->OpenForRead(path_));
    return file->ReadAt(offset, out);
  }
  absl::StatusOr<uint64_t> Size() const override { return size_; }
  absl::StatusOr<absl::Span<const char>> Map() override {
    return absl::UnimplementedError(path_ + " cannot be mapped");
  }

 private:
  FileSystem* const fs_;
  const std::string path_;
  const uint64_t size_;
};

}  // namespace

std::string RootOfSource(const std::string& path, bool directory) {
  return directory ? path : DirName(path.substr(0, path.find_first_of("*?[,")));
}

absl::StatusOr<ListedSource> ListSource(FileSystem* fs, const NamedText& text,
                                        const RunScale& scale,
                                        const TextNote& note) {
  ASSIGN_OR_RETURN(ListedSource listed, ListSplitsOnce(fs, text, note));
  CutIntoParts(scale, listed.training);
  if (listed.validation.has_value()) CutIntoParts(scale, *listed.validation);
  return listed;
}

void NotePoorPieces(const RecipeSource& source, uint64_t block_bytes,
                    const TextNote& note) {
  constexpr uint64_t kStreamsToMix = 20;
  constexpr uint64_t kHugePiece = 4 * kLargePiece;
  uint64_t total = 0, longest_stream = 0, largest_piece = 0;
  for (const RecipeFile& file : source.files) {
    total += file.bytes;
    largest_piece = std::max(largest_piece, file.bytes / file.parts);
    if (file.streams && file.parts > 2 && file.bytes >= 12 * kMiB)
      longest_stream = std::max(longest_stream, file.bytes);
  }
  if (longest_stream * kStreamsToMix > total) {
    note(source.spec.path +
         " has large files that can only be read in order, from their start. "
         "If they are sorted, training sees one topic after another: use "
         "Parquet or uncompressed "
         "JSON Lines, or at least ten files for each site");
  }
  if (std::max(largest_piece, block_bytes) > kHugePiece) {
    note(absl::StrCat(source.spec.path, " is read in pieces of up to ",
                      std::max(largest_piece, block_bytes) / 1'000'000,
                      " MB, which delay the first step and mix poorly; ",
                      block_bytes > largest_piece
                          ? "write it with smaller row groups or batches"
                          : "name a part of it, such as a sample"));
  }
}

absl::StatusOr<std::unique_ptr<ReadableFile>> OpenLocalFile(
    FileSystem* fs, const RecipeSource& source, const std::string& root,
    uint32_t file) {
  if (!source.hub.empty() || file >= source.files.size())
    return absl::OutOfRangeError("the coordinator has no such file of text");
  const RecipeFile& listed = source.files[file];
  const std::string path = JoinPath(root, listed.name);
  if (const absl::Status same = CheckUnchanged(fs, path, listed); !same.ok()) {
    return absl::DataLossError(absl::StrCat(
        same.message(), "; put the original back on the coordinator"));
  }
  return std::make_unique<ReopenedFile>(fs, path, listed.bytes);
}

}  // namespace diloco
