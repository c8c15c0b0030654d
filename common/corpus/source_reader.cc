#include "common/corpus/source_reader.h"

#include <algorithm>
#include <utility>

#include "common/base/status_macros.h"
#include "common/hub/hub_file.h"

namespace diloco {
namespace {

constexpr size_t kOpenStreams = 16;
// Each request to the hub pays for a redirect and two handshakes.
constexpr uint64_t kBlocksFromHub = 4;

}  // namespace

SourceReader::SourceReader(const RecipeSource& source, BlockCache* cache,
                           ReadSource read)
    : source_(source),
      options_(TextOptionsOf(source.spec)),
      cache_(cache),
      read_(std::move(read)) {}

absl::StatusOr<NamedFiles::Opener> SourceReader::Fetch(uint32_t index) {
  const RecipeFile& file = source_.files[index];
  std::optional<HubName> hub = ParseHubName(source_.hub);
  if (hub.has_value()) hub->dataset = true;
  if (hub.has_value() && file.parts == 1) {
    auto borrowed = BorrowHubFile(*hub, file.name);
    RETURN_IF_ERROR(WithContext(borrowed.status(), file.name));
    return [copy = std::shared_ptr(*std::move(borrowed))] {
      return FileSystem::Posix()->OpenForRead(copy->path());
    };
  }
  const auto fetch = [this, hub, index, &file](
                         uint64_t offset,
                         uint64_t bytes) -> absl::StatusOr<std::string> {
    auto range = hub.has_value() ? ReadHubRange(*hub, file.name, offset, bytes)
                                 : read_(index, offset, bytes);
    RETURN_IF_ERROR(WithContext(range.status(), file.name));
    return range;
  };
  return [this, fetch, &file] {
    return cache_->Open(JoinPath(source_.spec.name, file.name), file.bytes,
                        source_.hub.empty() ? 1 : kBlocksFromHub, fetch);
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
    const auto found = std::ranges::find_if(streams_, [&](const Stream& one) {
      return one.file == file && one.part < part;
    });
    if (found != streams_.end()) {
      DocumentReader reader = std::move(found->reader);
      streams_.erase(found);
      return reader;
    }
  }
  ASSIGN_OR_RETURN(NamedFiles::Opener open, Fetch(file));
  NamedFiles fs;
  fs.Add(source_.files[file].name, std::move(open));
  return DocumentReader::Open(&fs, source_.files[file].name, options_);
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
  std::string all;
  if (source_.hub.empty()) {
    uint64_t bytes = 0;
    for (const RecipeFile& file : files) bytes += file.bytes;
    ASSIGN_OR_RETURN(all, read_(piece.file, 0, bytes));
  }
  absl::string_view rest = all;
  absl::StatusOr<bool> more = true;
  const auto pass = [&](const EncodedDocument& document) {
    return more = take(document);
  };
  for (uint32_t i = 0; i < files.size() && more.value_or(false); ++i) {
    if (!source_.hub.empty()) {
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
