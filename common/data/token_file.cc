// Implements token_file.h.
#include "common/data/token_file.h"

#include <algorithm>
#include <cstring>
#include <limits>
#include <type_traits>

#include "absl/strings/str_cat.h"
#include "common/base/little_endian.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/mapped_read.h"
#include "common/tensor/cpu_path.h"

namespace diloco {
namespace {

// Ids beyond 31 bits are none of any model, and stay so.
template <typename T>
int32_t ToId(T id) {
  const auto fitting = static_cast<int32_t>(id);
  return static_cast<T>(fitting) == id ? fitting : -1;
}

// The highest bit of `beyond` tells whether one is above `last`, which fits 31
// bits. Without a branch, so that the loop becomes vectors.
template <typename T>
DILOCO_INLINE_BODY void WidenIds(const char* from, uint32_t last, int32_t* to,
                                 size_t count, uint32_t* beyond) {
  uint32_t all = 0;
  for (size_t i = 0; i < count; ++i) {
    const int32_t id = ToId(LoadLe<T>(from + i * sizeof(T)));
    to[i] = id;
    all |= static_cast<uint32_t>(id) | (last - static_cast<uint32_t>(id));
  }
  *beyond = all;
}

// Nearly all shards have these.
DILOCO_INLINE_BODY void WidenUint16Body(const char* from, uint32_t last,
                                        int32_t* to, size_t count,
                                        uint32_t* beyond) {
  WidenIds<uint16_t>(from, last, to, count, beyond);
}
DILOCO_DEFINE_PATHS(WidenUint16,
                    (const char* from, uint32_t last, int32_t* to, size_t count,
                     uint32_t* beyond),
                    (from, last, to, count, beyond))

template <typename T>
uint32_t Widen(const char* from, uint32_t last, absl::Span<int32_t> out) {
  uint32_t beyond = 0;
  if constexpr (std::is_same_v<T, uint16_t>) {
    WidenUint16Paths[PathIndex(BestCpuPath())](from, last, out.data(),
                                               out.size(), &beyond);
  } else {
    WidenIds<T>(from, last, out.data(), out.size(), &beyond);
  }
  return beyond;
}

// As a number that is beyond every vocabulary where the id is negative.
template <typename T>
auto Ordered(T id) {
  if constexpr (std::is_signed_v<T>) {
    return static_cast<uint32_t>(ToId(id));
  } else {
    return id;
  }
}

// The type of the ids in the file, as the argument of `use`.
template <typename F>
void WithIdType(const TokenLayout& layout, const F& use) {
  switch (layout.width) {
    case 1:
      return use(uint8_t{});
    case 2:
      return layout.is_signed ? use(int16_t{}) : use(uint16_t{});
    case 4:
      return use(uint32_t{});
    default:
      return layout.is_signed ? use(int64_t{}) : use(uint64_t{});
  }
}

// The largest id of all, block by block.
struct Scanner {
  uint64_t min = ~uint64_t{0};
  uint64_t max = 0;
  uint64_t max_position = 0;
  uint64_t odd_max = 0;  // Of every second id.

  template <typename T>
  void Add(const char* data, uint64_t first, uint64_t count) {
    using Number = decltype(Ordered(T{}));
    const auto load = [data](uint64_t i) {
      return Ordered(LoadLe<T>(data + i * sizeof(T)));
    };
    Number most[2] = {0, 0};
    Number least = std::numeric_limits<Number>::max();
    for (uint64_t i = 0; i + 1 < count; i += 2) {
      const Number even = load(i);
      const Number odd = load(i + 1);
      most[0] = std::max(most[0], even);
      most[1] = std::max(most[1], odd);
      least = std::min(least, std::min(even, odd));
    }
    if (count % 2 == 1) {
      const Number last = load(count - 1);
      most[0] = std::max(most[0], last);
      least = std::min(least, last);
    }
    min = std::min<uint64_t>(min, least);
    odd_max = std::max<uint64_t>(odd_max, most[1]);
    const Number block = std::max(most[0], most[1]);
    if (block <= max && first > 0) return;
    max = block;
    for (uint64_t i = 0; i < count; ++i) {
      if (load(i) != block) continue;
      max_position = first + i;
      return;
    }
  }
};

// Whether the upper half of every 8 bytes is zero, and the lower half is not.
bool LooksLikeInt64(const char* data, uint64_t bytes) {
  constexpr uint64_t kFewestIds = 8;
  constexpr uint64_t kEnoughIds = 1 << 17;
  const uint64_t count = std::min(bytes / 8, kEnoughIds);
  uint64_t bits = 0;
  for (uint64_t i = 0; i < count; ++i) {
    bits |= LoadLe<uint64_t>(data + 8 * i);
  }
  return count >= kFewestIds && bits != 0 && bits >> 32 == 0;
}

// Whether most of the first uint32 ids are beyond any vocabulary.
bool AreMostlyHuge(const char* data, uint64_t count) {
  constexpr uint32_t kLargestVocabulary = 1 << 20;
  count = std::min<uint64_t>(count, 1024);
  uint64_t huge = 0;
  for (uint64_t i = 0; i < count; ++i) {
    huge += LoadLe<uint32_t>(data + 4 * i) > kLargestVocabulary;
  }
  return 2 * huge > count;
}

}  // namespace

absl::StatusOr<TokenFile> TokenFile::Open(FileSystem* fs,
                                          const std::string& path,
                                          TokenFormat format) {
  TokenFile file;
  file.path_ = path;
  ASSIGN_OR_RETURN(file.file_, fs->OpenForRead(path));
  ASSIGN_OR_RETURN(file.layout_,
                   FindTokenLayout(fs, path, *file.file_, format));
  const absl::StatusOr<absl::Span<const char>> map = file.file_->Map();
  if (absl::IsResourceExhausted(map.status())) {
    return absl::InvalidArgumentError(absl::StrCat(
        map.status().message(),
        "; every shard is mapped: raise ulimit -v or vm.max_map_count"));
  }
  ASSIGN_OR_RETURN(file.bytes_, map);
  file.file_->ExpectRandomReads();
  const TokenLayout& layout = file.layout_;
  const uint64_t end =
      layout.start + layout.tokens * static_cast<uint64_t>(layout.width);
  if (end > file.file_bytes()) {
    return absl::DataLossError(absl::StrCat(
        path, ": its ids end at byte ", end, ", and it has only ",
        file.file_bytes(), " now: wait until it is written, then try again"));
  }
  return file;
}

absl::Status TokenFile::ReadMap(
    uint64_t first, uint64_t count,
    absl::FunctionRef<void(const char*)> read) const {
  const auto width = static_cast<uint64_t>(layout_.width);
  const uint64_t begin = layout_.start + first * width;
  const uint64_t end = begin + count * width;
  // Without read-ahead, a long range would come from disk page by page.
  if (end - begin >= (64 << 10)) file_->WillRead(begin, end - begin);
  // A map has zeros behind the end of a file that was cut.
  bool ends_in_zeros = true;
  const bool whole = ReadMapped([&] {
    read(bytes_.data() + begin);
    for (uint64_t i = std::max(begin, end - width); i < end; ++i) {
      ends_in_zeros = ends_in_zeros && bytes_[i] == 0;
    }
  });
  if (whole && !ends_in_zeros) return absl::OkStatus();
  ASSIGN_OR_RETURN(const uint64_t size, file_->Size());
  if (whole && end <= size) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      path_, ": the ids at bytes ", begin, " to ", end, " are gone: it had ",
      file_bytes(), " bytes when it was opened and has ", size,
      " now; restore the file"));
}

absl::Status TokenFile::Read(uint64_t first, absl::Span<int32_t> out) const {
  return ReadIds(first, 0, out).status();
}

absl::StatusOr<bool> TokenFile::ReadIds(uint64_t first, uint32_t last,
                                        absl::Span<int32_t> out) const {
  DILOCO_CHECK(first <= tokens() && out.size() <= tokens() - first)
      << path_ << " " << first << " + " << out.size() << " of " << tokens();
  uint32_t beyond = 0;
  const uint64_t bytes = out.size() * static_cast<uint64_t>(layout_.width);
  RETURN_IF_ERROR(ReadMap(first, out.size(), [&](const char* ids) {
    // Windows lie at random places: all their cache lines at once, not one
    // after the other.
    for (uint64_t i = 0; i < bytes; i += 64) __builtin_prefetch(ids + i);
    WithIdType(layout_,
               [&](auto id) { beyond = Widen<decltype(id)>(ids, last, out); });
  }));
  return beyond >> 31 == 0;
}

absl::Status TokenFile::ReadFor(uint64_t vocab, uint64_t first,
                                absl::Span<int32_t> out,
                                std::vector<uint8_t>* ends) const {
  DILOCO_CHECK(vocab >= 1 && vocab <= uint64_t{1} << 31) << vocab;
  if (ends != nullptr) {
    ends->resize(ends->size() + out.size());
    if (layout_.documents != nullptr) {
      RETURN_IF_ERROR(layout_.documents->MarkEnds(
          first, absl::MakeSpan(*ends).last(out.size())));
    }
  }
  const auto last = static_cast<uint32_t>(vocab - 1);
  ASSIGN_OR_RETURN(const bool all_known, ReadIds(first, last, out));
  if (all_known) return absl::OkStatus();
  size_t i = 0;
  while (static_cast<uint32_t>(out[i]) <= last) ++i;
  ASSIGN_OR_RETURN(const std::string id, IdText(first + i));
  return absl::InvalidArgumentError(
      absl::StrCat(path_, ": token id ", id, " at position ", first + i,
                   ", the model's vocabulary has ", vocab,
                   ": tokenize the text again with the run's tokenizer"));
}

absl::StatusOr<TokenFile::Scan> TokenFile::ScanIds(uint64_t count) const {
  const uint64_t end = std::min(count, tokens());
  constexpr uint64_t kBlock = 1 << 17;  // Even.
  Scanner scanner;
  bool int64 = false;
  bool huge = false;
  RETURN_IF_ERROR(ReadMap(0, end, [&](const char* ids) {
    int64 = LooksLikeInt64(ids, end * static_cast<uint64_t>(layout_.width));
    huge = layout_.width == 4 && AreMostlyHuge(ids, end);
    WithIdType(layout_, [&](auto id) {
      for (uint64_t first = 0; first < end; first += kBlock) {
        file_->WillRead(layout_.start + first * sizeof(id),
                        std::min(4 * kBlock, end - first) * sizeof(id));
        scanner.Add<decltype(id)>(ids + first * sizeof(id), first,
                                  std::min(kBlock, end - first));
      }
    });
  }));
  constexpr uint64_t kFewest = 16;  // Below that chance can look wide.
  // The upper half of an id of the largest vocabularies, 2^18.
  constexpr uint64_t kUpperHalf = 3;
  Scan scan;
  if (end == 0) return scan;
  scan.min_id = static_cast<uint32_t>(
      std::min<uint64_t>(scanner.min, std::numeric_limits<uint32_t>::max()));
  scan.max_id = static_cast<uint32_t>(
      std::min<uint64_t>(scanner.max, std::numeric_limits<uint32_t>::max()));
  scan.max_position = scanner.max_position;
  ASSIGN_OR_RETURN(scan.max_text, IdText(scan.max_position));
  // A header is right about the width. Small ids have 0 as their upper half.
  const bool uint16 = layout_.format == TokenFormat::kUint16;
  const bool uint32 = layout_.format == TokenFormat::kUint32;
  if (int64 && (uint16 || uint32)) {
    scan.likely_width = 8;
  } else if (uint16 && end >= kFewest && scanner.odd_max <= kUpperHalf &&
             scanner.max > (scanner.odd_max > 0 ? kUpperHalf : 0)) {
    scan.likely_width = 4;
  } else if (uint32 && end >= kFewest && huge) {
    scan.likely_width = 2;
  }
  scan.looks_wider = scan.likely_width > layout_.width;
  return scan;
}

absl::StatusOr<std::string> TokenFile::IdText(uint64_t position) const {
  char bytes[8] = {};
  RETURN_IF_ERROR(ReadMap(position, 1, [&](const char* id) {
    std::memcpy(bytes, id, static_cast<size_t>(layout_.width));
  }));
  if (!layout_.is_signed) return absl::StrCat(LoadLe<uint64_t>(bytes));
  return absl::StrCat(layout_.width == 2   ? LoadLe<int16_t>(bytes)
                      : layout_.width == 4 ? LoadLe<int32_t>(bytes)
                                           : LoadLe<int64_t>(bytes));
}

std::string TokenFile::WidthAdvice(const Scan& scan,
                                   absl::string_view setting) const {
  switch (scan.likely_width) {
    case 2:
      return absl::StrCat(
          "most ids are beyond any vocabulary, as when uint16 ids are read as "
          "uint32: check ",
          setting, " (uint16 fits)");
    case 4:
      return absl::StrCat(
          "every second id is 0 to 3, as when uint32 ids are read as uint16: "
          "check ",
          setting, " (uint32 fits)");
    case 8:
      return absl::StrCat(
          "every second id is 0, as when int64 ids are read as ",
          TokenFormatName(layout_.format),
          ": no dtype fits, so give the file a header with numpy.save(\"NEW."
          "npy\", numpy.fromfile(FILE, \"int64\"))");
    default:
      return "";
  }
}

}  // namespace diloco
