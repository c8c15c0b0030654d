#include "common/corpus/source_reader.h"

#include <algorithm>
#include <utility>

#include "common/base/status_macros.h"
#include "common/hub/hub_file.h"
#include "common/hub/hub_listing.h"

namespace diloco {
namespace {

// A worker continues eight files, and meanwhile begins short visits of others.
constexpr size_t kOpenStreams = 32;
// A CDN answers late, but sends fast.
constexpr uint64_t kBlocksFromHub = 4;

}  // namespace

SourceReader::SourceReader(const RecipeSource& source, BlockCache* cache,
                           ReadSource read, RetryRead retry)
    : source_(source),
      options_(TextOptionsOf(source.spec)),
      cache_(cache),
      read_(std::move(read)),
      retry_(std::move(retry)),
      location_{source.spec.name, source.hub} {}

void SourceReader::MoveTo(TextLocation location) {
  MutexLock lock(&mu_);
  if (location.text == location_.text) location_ = std::move(location);
}

absl::StatusOr<std::optional<SourceReader::HubFile>> SourceReader::FindOnHub(
    uint32_t file) {
  MutexLock lock(&mu_);
  std::optional<HubName> hub = ParseHubName(location_.hub);
  if (!hub.has_value()) return std::nullopt;
  hub->dataset = true;
  std::string name = source_.files[file].name;
  if (!StaysInside(name.replace(0, location_.from.size(), location_.to)))
    return absl::InvalidArgumentError("its location is outside the dataset");
  return HubFile{*hub, name};
}

absl::StatusOr<std::string> SourceReader::ReadRange(uint32_t file,
                                                    uint64_t offset,
                                                    uint64_t bytes,
                                                    HubRedirect& redirect) {
  constexpr uint64_t kSlice = 256 << 10;  // A failure loses no more than this.
  std::string range;
  const auto resume = [&]() -> absl::Status {
    ASSIGN_OR_RETURN(const std::optional<HubFile> hub, FindOnHub(file));
    if (hub.has_value())
      return HubGetRange(UrlPathOf(hub->dataset, hub->name), offset, bytes,
                         redirect, range);
    while (range.size() < bytes) {
      ASSIGN_OR_RETURN(const std::string more,
                       read_(file, offset + range.size(),
                             std::min(kSlice, bytes - range.size())));
      range += more;
    }
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(retry_(source_.spec.name, source_.files[file].name, resume));
  return range;
}

absl::StatusOr<NamedFiles::Opener> SourceReader::Fetch(uint32_t index) {
  const RecipeFile& file = source_.files[index];
  std::shared_ptr<BorrowedFile> copy;
  const auto borrow = [&]() -> absl::Status {
    ASSIGN_OR_RETURN(const std::optional<HubFile> hub, FindOnHub(index));
    if (!hub.has_value()) return absl::OkStatus();
    ASSIGN_OR_RETURN(copy, BorrowHubFile(hub->dataset, hub->name));
    return absl::OkStatus();
  };
  ASSIGN_OR_RETURN(const std::optional<HubFile> hub, FindOnHub(index));
  if (hub.has_value() && file.parts == 1)
    RETURN_IF_ERROR(retry_(source_.spec.name, file.name, borrow));
  if (copy != nullptr)
    return [copy] { return FileSystem::Posix()->OpenForRead(copy->path()); };
  const auto fetch = [this, index, redirect = std::make_shared<HubRedirect>()](
                         uint64_t offset, uint64_t bytes) {
    return ReadRange(index, offset, bytes, *redirect);
  };
  return [this, fetch, &file, ahead = hub.has_value() ? kBlocksFromHub : 1] {
    return cache_->Open(JoinPath(source_.spec.name, file.name), file.bytes,
                        ahead, fetch);
  };
}

bool SourceReader::HoldsIds(uint32_t file) {
  if (options_.field.empty()) return false;
  const std::string& name = source_.files[file].name;
  NamedFiles fs;
  if (auto open = Fetch(file); open.ok()) fs.Add(name, *std::move(open));
  return HoldsTokenIds(&fs, name, options_);
}

absl::StatusOr<DocumentReader> SourceReader::OpenPart(uint32_t file,
                                                      uint32_t part) {
  {
    MutexLock lock(&mu_);
    // With two readers of the file, the nearer one has less to skip.
    auto found = streams_.end();
    for (auto it = streams_.begin(); it != streams_.end(); ++it) {
      if (it->file == file && it->part < part &&
          (found == streams_.end() || it->part > found->part))
        found = it;
    }
    if (found != streams_.end()) {
      DocumentReader reader = std::move(found->reader);
      streams_.erase(found);
      return reader;
    }
  }
  ASSIGN_OR_RETURN(NamedFiles::Opener open, Fetch(file));
  NamedFiles fs;
  fs.Add(source_.files[file].name, std::move(open));
  TextOptions options = options_;
  options.small_reads = source_.small_reads && source_.files[file].parts > 1 &&
                        source_.files[file].compressed();
  return DocumentReader::Open(&fs, source_.files[file].name, options);
}

absl::Status SourceReader::EncodePart(uint32_t index, uint32_t part,
                                      DocumentEncoder& encoder,
                                      DocumentEncoder::Take take) {
  const RecipeFile& file = source_.files[index];
  ASSIGN_OR_RETURN(DocumentReader reader, OpenPart(index, part));
  if (file.parts > 1) {
    RETURN_IF_ERROR(reader.Select(file.bytes * part / file.parts,
                                  file.bytes * (part + 1) / file.parts,
                                  file.bytes));
  }
  RETURN_IF_ERROR(encoder.EncodeAll(reader, take));
  if (!reader.streams() || part + 1 == file.parts) return absl::OkStatus();
  MutexLock lock(&mu_);
  if (streams_.size() == kOpenStreams) streams_.pop_front();
  streams_.push_back({index, part, std::move(reader)});
  return absl::OkStatus();
}

// The coordinator sends small files together, which saves their round trips.
absl::Status SourceReader::EncodeGroup(const TextPiece& piece,
                                       DocumentEncoder& encoder,
                                       DocumentEncoder::Take take) {
  const auto files =
      absl::MakeConstSpan(source_.files).subspan(piece.file, piece.files);
  ASSIGN_OR_RETURN(const std::optional<HubFile> hub, FindOnHub(piece.file));
  std::string all;
  if (!hub.has_value()) {
    uint64_t bytes = 0;
    for (const RecipeFile& file : files) bytes += file.bytes;
    HubRedirect none;
    ASSIGN_OR_RETURN(all, ReadRange(piece.file, 0, bytes, none));
  }
  absl::string_view rest = all;
  absl::StatusOr<bool> more = true;
  const auto pass = [&](const EncodedDocument& document) {
    return more = take(document);
  };
  for (uint32_t i = 0; i < files.size() && more.value_or(false); ++i) {
    if (hub.has_value()) {
      RETURN_IF_ERROR(EncodePart(piece.file + i, 0, encoder, pass));
      continue;
    }
    NamedFiles fs;
    fs.AddContent(files[i].name, rest.substr(0, files[i].bytes));
    rest.remove_prefix(files[i].bytes);
    ASSIGN_OR_RETURN(DocumentReader reader,
                     DocumentReader::Open(&fs, files[i].name, options_));
    RETURN_IF_ERROR(encoder.EncodeAll(reader, pass));
  }
  return absl::OkStatus();
}

absl::Status SourceReader::Encode(const TextPiece& piece,
                                  DocumentEncoder& encoder,
                                  DocumentEncoder::Take take) {
  return piece.files > 1 ? EncodeGroup(piece, encoder, take)
                         : EncodePart(piece.file, piece.part, encoder, take);
}

}  // namespace diloco
