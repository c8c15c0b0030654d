#include "worker/update/shares.h"

#include <algorithm>
#include <map>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "worker/update/private_scratch.h"

namespace diloco {
namespace {

// No layout has more.
constexpr int64_t kMostElements = int64_t{1} << 48;

struct StoredRange {
  int64_t first = 0, count = 0;
  std::shared_ptr<ReadableFile> file;
  int64_t offset = 0;  // In elements.
};

struct StoredBuffer {
  int64_t elements = 0;
  std::vector<StoredRange> ranges;
};

absl::Status ReadStored(const std::vector<StoredRange>& ranges, int64_t first,
                        absl::Span<float> out) {
  std::ranges::fill(out, 0.0f);
  for (const StoredRange& range : ranges) {
    const int64_t begin = std::max(first, range.first);
    const int64_t end =
        std::min(first + std::ssize(out), range.first + range.count);
    if (begin >= end) continue;
    const int64_t at = range.offset + begin - range.first;
    RETURN_IF_ERROR(range.file->ReadAt(
        at * sizeof(float), {reinterpret_cast<char*>(&out[begin - first]),
                             (end - begin) * sizeof(float)}));
  }
  return absl::OkStatus();
}

absl::StatusOr<Digest> FillShare(WritableFile& file,
                                 absl::Span<const Values> share) {
  RETURN_IF_ERROR(file.Truncate(0));
  BlockDigester digester;
  for (const Values& values : share) {
    RETURN_IF_ERROR(AppendSparse(values, file, digester));
    file.StartWriteBack();
  }
  RETURN_IF_ERROR(file.Truncate(digester.bytes()));
  RETURN_IF_ERROR(file.Sync());
  return digester.Finish();
}

// Returns whether a share's file of `bytes` has the values that its index
// lists, and no sum of their positions can overflow.
bool HoldsListedValues(const ShareIndex::Share& share, size_t buffers,
                       uint64_t bytes) {
  auto left = static_cast<int64_t>(bytes / sizeof(float));
  const auto take = [&left](int64_t first, int64_t count) {
    if (first < 0 || first > kMostElements || count < 0 || count > left)
      return false;
    left -= count;
    return true;
  };
  for (size_t buffer = 0; buffer < buffers; ++buffer) {
    for (const auto& [first, count] : share.ranges) {
      if (!take(first, count)) return false;
    }
  }
  return std::ranges::all_of(share.parts, [&](const SharePart& part) {
    return part.elements >= 0 && part.elements <= kMostElements &&
           take(part.first, part.count);
  });
}

}  // namespace

std::string SharePath(const std::string& dir, uint64_t sequence, int rank) {
  return JoinPath(
      dir, absl::StrCat("checkpoint-", absl::Dec(sequence, absl::kZeroPad6),
                        ".rank-", rank));
}

uint64_t SequenceOfShare(const std::string& name) {
  std::pair<absl::string_view, absl::string_view> parts =
      absl::StrSplit(name, ".rank-");
  uint64_t sequence = 0;
  const bool is_share = !parts.second.empty() &&
                        absl::ConsumePrefix(&parts.first, "checkpoint-") &&
                        absl::SimpleAtoi(parts.first, &sequence);
  return is_share ? sequence : 0;
}

absl::Status CheckShareDirectory(const std::string& dir, int rank) {
  if (rank == 0 || dir.empty()) return absl::OkStatus();
  MakeScratchPrivate(dir);
  FileSystem* const fs = FileSystem::Posix();
  const std::string path = JoinPath(dir, absl::StrCat("probe.rank-", rank));
  absl::Status status = fs->CreateDirs(dir);
  if (status.ok()) status = fs->OpenForWrite(path).status();
  if (status.ok()) return fs->Remove(path);
  return {absl::IsResourceExhausted(status)
              ? absl::StatusCode::kUnavailable
              : absl::StatusCode::kFailedPrecondition,
          absl::StrCat("it cannot write checkpoints (", status.message(),
                       "); scratch must be writable on every node")};
}

bool ShareIndex::Holds(const std::string& name) const {
  return std::ranges::count(buffers, name) > 0 ||
         std::ranges::any_of(shares, [&](const Share& share) {
           return std::ranges::count(share.parts, name, &SharePart::name) > 0;
         });
}

absl::Status AppendSparse(const Values& values, WritableFile& file,
                          BlockDigester& digester) {
  return values.ForEachPiece([&](int64_t, absl::Span<const float> piece) {
    const absl::string_view bytes(reinterpret_cast<const char*>(piece.data()),
                                  piece.size() * sizeof(float));
    if (bytes.find_first_not_of('\0') != absl::string_view::npos)
      RETURN_IF_ERROR(file.WriteAt(digester.bytes(), bytes));
    digester.Update(bytes);
    return absl::OkStatus();
  });
}

std::vector<Values> ValuesOfShare(const ShareRanges& ranges,
                                  absl::Span<const Values::Reader> buffers) {
  std::vector<Values> share;
  for (const Values::Reader& read : buffers) {
    for (const auto& range : ranges) {
      share.emplace_back(range.second,
                         [read, range](int64_t at, absl::Span<float> out) {
                           return read(range.first + at, out);
                         });
    }
  }
  return share;
}

absl::StatusOr<Digest> WriteShare(FileSystem* fs, const std::string& path,
                                  absl::Span<const Values> share) {
  RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
  ASSIGN_OR_RETURN(const auto file, fs->OpenForWrite(path));
  absl::StatusOr<Digest> digest = FillShare(*file, share);
  RETURN_IF_ERROR(digest.ok() ? fs->SyncDir(DirName(path)) : fs->Remove(path));
  return digest;
}

// Ranks that share the directory race here, so errors are expected.
void RemoveSharesExcept(FileSystem* fs, const std::string& dir,
                        const std::vector<uint64_t>& kept) {
  for (const std::string& name :
       fs->List(dir).value_or(std::vector<std::string>())) {
    const uint64_t sequence = SequenceOfShare(name);
    if (sequence != 0 && std::ranges::count(kept, sequence) == 0) {
      fs->Remove(JoinPath(dir, name)).IgnoreError();
    }
  }
}

absl::StatusOr<Digest> DigestOfShare(const ReadableFile& file,
                                     const std::string& path) {
  ASSIGN_OR_RETURN(const uint64_t bytes, file.Size());
  DILOCO_LOG(INFO) << "verifying a checkpoint share file=" << path
                   << " bytes=" << bytes;
  return BlockDigestOfFile(file, bytes);
}

absl::StatusOr<std::vector<std::pair<std::string, Values>>> JoinShares(
    FileSystem* fs, const std::string& dir, uint64_t sequence,
    const ShareIndex& index, ShareHolders* holders) {
  std::map<std::string, StoredBuffer> stored;
  const bool verified =
      holders != nullptr && holders->VerifyOwn(sequence, index);
  for (int rank = 0; rank < std::ssize(index.shares); ++rank) {
    const std::string path = SharePath(dir, sequence, rank);
    auto opened = fs->OpenForRead(path);
    // A file of that name on this node may be stale, and only its owner's copy
    // has been verified.
    if ((verified && rank > 0) || (!opened.ok() && holders != nullptr))
      opened = holders->Open(sequence, rank);
    if (absl::IsNotFound(opened.status())) {
      return absl::DataLossError(absl::StrCat(
          "the share of rank ", rank, " is missing: no rank has ", path,
          "; if nodes can change, put scratch on a shared file system"));
    }
    ASSIGN_OR_RETURN(const std::shared_ptr<ReadableFile> file,
                     std::move(opened));
    ASSIGN_OR_RETURN(const uint64_t bytes, file->Size());
    Digest digest = index.shares[rank].digest;
    if (!verified) {
      ASSIGN_OR_RETURN(digest, DigestOfShare(*file, path));
    }
    if (digest != index.shares[rank].digest || index.buffers.empty()) {
      return absl::DataLossError(
          absl::StrCat("the share ", path, " does not match its digest"));
    }
    if (!HoldsListedValues(index.shares[rank], index.buffers.size(), bytes)) {
      return absl::DataLossError(absl::StrCat(
          "the share ", path, " lacks values that the checkpoint lists"));
    }
    int64_t offset = 0;
    for (const std::string& name : index.buffers) {
      for (const auto& [first, count] : index.shares[rank].ranges) {
        stored[name].ranges.push_back({first, count, file, offset});
        stored[name].elements += count;
        offset += count;
      }
    }
    for (const SharePart& part : index.shares[rank].parts) {
      stored[part.name].ranges.push_back(
          {part.first, part.count, file, offset});
      stored[part.name].elements = part.elements;
      offset += part.count;
    }
  }
  std::vector<std::pair<std::string, Values>> buffers;
  buffers.reserve(stored.size());
  for (const auto& [name, buffer] : stored) {
    buffers.emplace_back(
        name,
        Values(buffer.elements, std::bind_front(ReadStored, buffer.ranges)));
  }
  return buffers;
}

}  // namespace diloco
