#include "common/corpus/source_reader.h"

#include <utility>

#include "common/base/status_macros.h"
#include "common/corpus/text_pages.h"
#include "common/hub/hub_file.h"
#include "common/hub/hub_listing.h"

namespace diloco {
namespace {

// A CDN answers late, but sends fast.
constexpr uint64_t kBlocksFromHub = 4;

absl::Status TextHasMoved() {
  return absl::CancelledError("the text has moved");
}

}  // namespace

TextOptions ReadingOf(const RecipeSource& source) {
  TextOptions options = TextOptionsOf(source.spec);
  options.replaces_invalid = !source.strict;
  return options;
}

absl::StatusOr<DocumentReader> OpenDocuments(const RecipeSource& source,
                                             uint32_t file,
                                             NamedFiles::Opener open) {
  const RecipeFile& listed = source.files[file];
  NamedFiles fs;
  fs.Add(listed.name, std::move(open));
  TextOptions options = ReadingOf(source);
  options.small_reads =
      source.small_reads && listed.parts > 1 && listed.compressed();
  return DocumentReader::Open(&fs, listed.name, options);
}

uint64_t StartOfPart(const RecipeFile& file, uint32_t part) {
  return file.bytes * part / file.parts;
}

absl::Status SelectPart(DocumentReader& reader, const RecipeFile& file,
                        uint32_t part) {
  if (file.parts == 1) return absl::OkStatus();
  return reader.Select(StartOfPart(file, part), StartOfPart(file, part + 1),
                       file.bytes);
}

SourceReader::SourceReader(const RecipeSource& source, BlockCache* cache,
                           LocalSource local, RetryRead retry)
    : source_(source),
      options_(ReadingOf(source)),
      cache_(cache),
      local_(std::move(local)),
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
  std::string range;
  const auto resume = [&]() -> absl::Status {
    ASSIGN_OR_RETURN(const std::optional<HubFile> hub, FindOnHub(file));
    if (!hub.has_value()) return TextHasMoved();
    return HubGetRange(UrlPathOf(hub->dataset, hub->name), offset, bytes,
                       redirect, range);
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
  if (!hub.has_value()) {
    if (local_.open == nullptr) return TextHasMoved();
    return [this, index] { return local_.open(index); };
  }
  if (file.parts == 1)
    RETURN_IF_ERROR(retry_(source_.spec.name, file.name, borrow));
  if (copy != nullptr)
    return [copy] { return FileSystem::Posix()->OpenForRead(copy->path()); };
  const auto fetch = [this, index, redirect = std::make_shared<HubRedirect>()](
                         uint64_t offset, uint64_t bytes) {
    return ReadRange(index, offset, bytes, *redirect);
  };
  return [this, fetch, &file] {
    return cache_->Open(JoinPath(source_.spec.name, file.name), file.bytes,
                        kBlocksFromHub, fetch);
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
  return OpenDocuments(source_, file, std::move(open));
}

absl::Status SourceReader::EncodePart(uint32_t index, uint32_t part,
                                      DocumentEncoder& encoder,
                                      DocumentEncoder::Take take) {
  const RecipeFile& file = source_.files[index];
  ASSIGN_OR_RETURN(DocumentReader reader, OpenPart(index, part));
  RETURN_IF_ERROR(SelectPart(reader, file, part));
  RETURN_IF_ERROR(encoder.EncodeAll(reader, take));
  if (!reader.streams() || part + 1 == file.parts) return absl::OkStatus();
  MutexLock lock(&mu_);
  if (streams_.size() == kOpenStreams) streams_.pop_front();
  streams_.push_back({index, part, std::move(reader)});
  return absl::OkStatus();
}

absl::StatusOr<std::string> SourceReader::FetchPage(const TextPiece& piece,
                                                    uint32_t page) {
  std::string frame;
  const auto fetch = [&]() -> absl::Status {
    ASSIGN_OR_RETURN(const std::optional<HubFile> hub, FindOnHub(piece.file));
    if (hub.has_value()) return TextHasMoved();
    ASSIGN_OR_RETURN(frame, local_.read_page(piece.number, page));
    return absl::OkStatus();
  };
  while (frame.empty()) {
    RETURN_IF_ERROR(
        retry_(source_.spec.name, source_.files[piece.file].name, fetch));
  }
  return frame;
}

absl::Status SourceReader::Encode(const TextPiece& piece,
                                  DocumentEncoder& encoder,
                                  DocumentEncoder::Take take) {
  ASSIGN_OR_RETURN(const std::optional<HubFile> hub, FindOnHub(piece.file));
  if (!hub.has_value() && local_.read_page != nullptr) {
    return EncodePages([&](uint32_t page) { return FetchPage(piece, page); },
                       encoder, take);
  }
  absl::StatusOr<bool> more = true;
  const auto pass = [&](const EncodedDocument& document) {
    return more = take(document);
  };
  for (uint32_t i = 0; i < piece.files && more.value_or(false); ++i)
    RETURN_IF_ERROR(EncodePart(piece.file + i, piece.part, encoder, pass));
  return absl::OkStatus();
}

}  // namespace diloco
