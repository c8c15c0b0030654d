// Implements token_layout.h.
#include "common/data/token_layout.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "common/base/lfs_pointer.h"
#include "common/base/little_endian.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

constexpr uint64_t kHeadBytes = 64;
constexpr uint64_t kLlmCHeaderBytes = 1024;
constexpr int32_t kLlmCMagic16 = 20240520;
constexpr int32_t kLlmCVersion16 = 1;
constexpr int32_t kLlmCMagic32 = 20240801;
constexpr int32_t kLlmCVersion32 = 7;
// Its other files, which are called .bin as well.
constexpr struct {
  int32_t magic;
  const char* what;
} kOtherLlmC[] = {{20240326, "weights"},         {20240327, "debug state"},
                  {20240328, "tokenizer"},       {20240522, "evaluation set"},
                  {20240527, "optimizer state"}, {20240803, "weights"}};

constexpr absl::string_view kNumpyMagic = "\x93NUMPY";
constexpr uint64_t kMaxNumpyHeader = 1 << 20;

constexpr absl::string_view kMegatronMagic("MMIDIDX\0\0", 9);
constexpr uint64_t kMegatronHeaderBytes = 34;

template <typename... Parts>
absl::Status Wrong(const std::string& path, const Parts&... parts) {
  return absl::InvalidArgumentError(absl::StrCat(path, ": ", parts...));
}

// A file under inspection: only its first bytes are read at once.
struct Subject {
  const std::string& path;
  const ReadableFile& file;
  uint64_t size = 0;
  std::string head;

  absl::StatusOr<std::string> Read(uint64_t offset, uint64_t bytes) const {
    std::string read(bytes, '\0');
    RETURN_IF_ERROR(file.ReadAt(offset, absl::MakeSpan(read)));
    return read;
  }
};

absl::StatusOr<Subject> Inspect(const std::string& path,
                                const ReadableFile& file) {
  Subject subject{path, file, 0, ""};
  ASSIGN_OR_RETURN(subject.size, file.Size());
  ASSIGN_OR_RETURN(subject.head,
                   subject.Read(0, std::min(subject.size, kHeadBytes)));
  RETURN_IF_ERROR(WithContext(RefuseLfsPointer(subject.head), path));
  return subject;
}

// Files that people have beside their shards and that hold no ids.
absl::Status RefuseOtherKinds(const Subject& of) {
  const std::string& path = of.path;
  const std::string name = absl::AsciiStrToLower(path);
  const auto is = [&](absl::string_view suffix) {
    return absl::EndsWith(name, suffix);
  };
  constexpr absl::string_view kToText =
      "run `diloco-worker tokenize` on it, with --field input_ids if it is "
      "tokenized already";
  bool parquet = is(".parquet");
  if (of.size >= 8 && absl::StartsWith(of.head, "PAR1")) {
    ASSIGN_OR_RETURN(const std::string tail, of.Read(of.size - 4, 4));
    parquet |= tail == "PAR1";
  }
  if (parquet) {
    return Wrong(path,
                 "is a Parquet table, not a file of token ids: ", kToText);
  }
  if (is(".arrow") || is(".feather") || absl::StartsWith(of.head, "ARROW1")) {
    return Wrong(path, "is an Arrow table, not a file of token ids: ", kToText);
  }
  if (is(".mds") || is(".mds.zstd")) {
    return Wrong(
        path,
        "is a MosaicML shard (MDS), which is not read: write its text as JSON "
        "Lines (docs/data.md shows how) and run `diloco-worker tokenize`");
  }
  // PyTorch's weights are a ZIP archive, often called .bin.
  if (is(".npz") || is(".pt") || is(".pth") || is(".pkl") ||
      absl::StartsWith(of.head, "PK\x03\x04")) {
    return Wrong(path,
                 "is an archive or a pickle, which is never read: save the ids "
                 "with numpy.save as uint16 or uint32");
  }
  absl::string_view inside = name;
  const bool packed = absl::ConsumeSuffix(&inside, ".gz") ||
                      absl::ConsumeSuffix(&inside, ".zst") ||
                      absl::ConsumeSuffix(&inside, ".zstd") ||
                      absl::StartsWith(of.head, "\x1f\x8b\x08") ||
                      absl::StartsWith(of.head, "\x28\xb5\x2f\xfd");
  for (const char* text :
       {".json", ".jsonl", ".ndjson", ".txt", ".csv", ".tsv", ".md"}) {
    if (!absl::EndsWith(inside, text)) continue;
    return Wrong(path, "is text: run `diloco-worker tokenize` on it");
  }
  if (packed) return Wrong(path, "is compressed: unpack it first");
  return absl::OkStatus();
}

// By its magic, or by a count that says how long the file is: then magic or
// version are what is wrong with it.
bool LooksLikeLlmC(const Subject& of) {
  if (of.head.size() < 12) return false;
  const int32_t magic = LoadLe<int32_t>(of.head.data());
  const auto count = uint64_t{LoadLe<uint32_t>(of.head.data() + 8)};
  return magic == kLlmCMagic16 || magic == kLlmCMagic32 ||
         (count > 0 && (of.size == kLlmCHeaderBytes + 2 * count ||
                        of.size == kLlmCHeaderBytes + 4 * count));
}

absl::Status RefuseOtherLlmC(const Subject& of) {
  if (of.head.size() < 4) return absl::OkStatus();
  const int32_t magic = LoadLe<int32_t>(of.head.data());
  for (const auto& other : kOtherLlmC) {
    if (magic != other.magic) continue;
    return Wrong(of.path, "is llm.c's ", other.what, " (magic ", magic,
                 "), not a file of token ids: leave it out");
  }
  return absl::OkStatus();
}

absl::StatusOr<TokenLayout> ReadLlmC(const Subject& of) {
  const std::string& path = of.path;
  if (of.size < kLlmCHeaderBytes) {
    return Wrong(path, "llm.c header needs ", kLlmCHeaderBytes,
                 " bytes, the file has ", of.size);
  }
  const int32_t magic = LoadLe<int32_t>(of.head.data());
  const int32_t version = LoadLe<int32_t>(of.head.data() + 4);
  const int32_t count = LoadLe<int32_t>(of.head.data() + 8);
  if (magic != kLlmCMagic16 && magic != kLlmCMagic32) {
    return Wrong(path, "magic ", magic, " is not one of llm.c's, expected ",
                 kLlmCMagic16, " (uint16 ids) or ", kLlmCMagic32,
                 " (uint32 ids)");
  }
  const bool wide = magic == kLlmCMagic32;
  const int32_t expected = wide ? kLlmCVersion32 : kLlmCVersion16;
  if (version != expected) {
    return Wrong(path, "version ", version, ", expected ", expected);
  }
  if (count <= 0) {
    return Wrong(path, "token count ", count, ", expected at least 1");
  }
  TokenLayout layout;
  layout.format = TokenFormat::kLlmC;
  layout.width = wide ? 4 : 2;
  layout.start = kLlmCHeaderBytes;
  layout.tokens = static_cast<uint64_t>(count);
  const uint64_t size =
      layout.start + layout.tokens * static_cast<uint64_t>(layout.width);
  if (of.size != size) {
    return Wrong(path, "the header states ", count, " tokens, which makes ",
                 size, " bytes; the file has ", of.size);
  }
  return layout;
}

// What stands behind 'key': in the dictionary; nullopt when it is not there.
std::optional<absl::string_view> NumpyValue(absl::string_view dictionary,
                                            absl::string_view key) {
  for (const char quote : {'\'', '"'}) {
    const std::string quoted =
        absl::StrCat(std::string(1, quote), key, std::string(1, quote));
    const size_t at = dictionary.find(quoted);
    if (at == absl::string_view::npos) continue;
    absl::string_view rest = absl::StripLeadingAsciiWhitespace(
        dictionary.substr(at + quoted.size()));
    if (!absl::ConsumePrefix(&rest, ":")) return std::nullopt;
    return absl::StripLeadingAsciiWhitespace(rest);
  }
  return std::nullopt;
}

// Of "(12, 5)", "(12,)" or "()".
std::optional<uint64_t> NumpyElements(absl::string_view shape) {
  if (!absl::ConsumePrefix(&shape, "(")) return std::nullopt;
  uint64_t elements = 1;
  while (true) {
    shape = absl::StripLeadingAsciiWhitespace(shape);
    if (absl::ConsumePrefix(&shape, ")")) return elements;
    size_t digits = 0;
    while (digits < shape.size() && absl::ascii_isdigit(shape[digits])) {
      ++digits;
    }
    uint64_t size = 0;
    if (!absl::SimpleAtoi(shape.substr(0, digits), &size) ||
        (size != 0 && elements > (uint64_t{1} << 60) / size)) {
      return std::nullopt;
    }
    elements *= size;
    shape.remove_prefix(digits);
    shape = absl::StripLeadingAsciiWhitespace(shape);
    if (!absl::ConsumePrefix(&shape, ",") && !absl::StartsWith(shape, ")")) {
      return std::nullopt;
    }
  }
}

absl::StatusOr<TokenLayout> ReadNumpy(const Subject& of) {
  const std::string& path = of.path;
  if (!absl::StartsWith(of.head, kNumpyMagic)) {
    return Wrong(path, "is not a .npy file: it does not begin with \\x93NUMPY");
  }
  if (of.size < 12) return Wrong(path, "the .npy header is cut short");
  const int version = static_cast<uint8_t>(of.head[6]);
  if (version < 1 || version > 3) {
    return Wrong(path, ".npy version ", version, ", expected 1 to 3");
  }
  const uint64_t text_at = version == 1 ? 10 : 12;
  const uint64_t text_size = version == 1
                                 ? LoadLe<uint16_t>(of.head.data() + 8)
                                 : LoadLe<uint32_t>(of.head.data() + 8);
  if (text_size > kMaxNumpyHeader || text_at + text_size > of.size) {
    return Wrong(path, "the .npy header states ", text_size,
                 " bytes of description, the file has ", of.size);
  }
  ASSIGN_OR_RETURN(const std::string text, of.Read(text_at, text_size));
  const auto descr = NumpyValue(text, "descr");
  const auto order = NumpyValue(text, "fortran_order");
  const auto shape = NumpyValue(text, "shape");
  if (!descr.has_value() || !order.has_value() || !shape.has_value()) {
    return Wrong(path, "the .npy header lacks descr, fortran_order or shape");
  }
  TokenLayout layout;
  layout.format = TokenFormat::kNumpy;
  layout.start = text_at + text_size;
  // 'TYPE', in quotes.
  const std::string type(descr->size() >= 5 && (*descr)[4] == (*descr)[0]
                             ? descr->substr(1, 3)
                             : descr->substr(0, 20));
  static constexpr struct {
    const char* name;
    int width;
  } kTypes[] = {{"|u1", 1}, {"<u2", 2}, {"<i2", 2}, {"<u4", 4},
                {"<i4", 4}, {"<u8", 8}, {"<i8", 8}};
  layout.width = 0;
  for (const auto& known : kTypes) {
    if (type == known.name) layout.width = known.width;
  }
  if (layout.width == 0) {
    return Wrong(
        path, "descr \"", absl::CHexEscape(type),
        "\" is not a little-endian integer type, expected |u1, <u2, <u4, <u8, "
        "<i2, <i4 or <i8: save it again with astype(\"uint32\")");
  }
  layout.is_signed = type[1] == 'i';
  const auto elements = NumpyElements(*shape);
  if (!elements.has_value()) {
    return Wrong(path, "the shape in the .npy header is invalid: ",
                 absl::CHexEscape(shape->substr(0, 40)));
  }
  // The order of a list does not matter.
  if (absl::StartsWith(*order, "True")) {
    return Wrong(path,
                 "is stored column by column (fortran_order): save it again "
                 "with numpy.ascontiguousarray");
  }
  layout.tokens = *elements;
  const uint64_t size =
      layout.start + layout.tokens * static_cast<uint64_t>(layout.width);
  if (size != of.size) {
    return Wrong(path, "the .npy header states ", layout.tokens, " ids of ",
                 layout.width, " bytes, which makes ", size,
                 " bytes; the file has ", of.size);
  }
  return layout;
}

// Of "data/part_text_document.bin": "data/part_text_document.idx".
std::optional<std::string> MegatronIndexOf(const std::string& path) {
  if (!absl::EndsWith(path, ".bin")) return std::nullopt;
  return absl::StrCat(path.substr(0, path.size() - 4), ".idx");
}

absl::StatusOr<int> MegatronWidth(const std::string& index, int code) {
  switch (code) {
    case 1:
      return 1;
    case 3:
    case 8:
      return 2;
    case 4:
      return 4;
    case 5:
      return 8;
    default:
      return Wrong(index, "type ", code,
                   " at byte 17 is not a type of token ids, expected 1 "
                   "(uint8), 3 (int16), 4 (int32), 5 (int64) or 8 (uint16)");
  }
}

// Reads an array of the file in order, a block at a time.
template <typename T>
class ArrayReader {
 public:
  ArrayReader(const Subject& of, uint64_t offset, uint64_t count)
      : of_(of), offset_(offset), left_(count) {}

  // There is one left.
  absl::StatusOr<T> Next() {
    if (at_ == block_.size()) {
      const uint64_t count = std::min<uint64_t>(left_, kBlock);
      ASSIGN_OR_RETURN(block_, of_.Read(offset_, count * sizeof(T)));
      offset_ += block_.size();
      left_ -= count;
      at_ = 0;
    }
    const T value = LoadLe<T>(block_.data() + at_);
    at_ += sizeof(T);
    return value;
  }

 private:
  static constexpr uint64_t kBlock = 8192;

  const Subject& of_;
  uint64_t offset_;
  uint64_t left_;
  std::string block_;
  size_t at_ = 0;
};

// Bytes of all sequences, which lie one behind the other.
absl::StatusOr<uint64_t> CheckSequences(const Subject& index,
                                        uint64_t sequences, uint64_t width) {
  ArrayReader<int32_t> lengths(index, kMegatronHeaderBytes, sequences);
  ArrayReader<int64_t> offsets(index, kMegatronHeaderBytes + 4 * sequences,
                               sequences);
  uint64_t end = 0;
  for (uint64_t i = 0; i < sequences; ++i) {
    ASSIGN_OR_RETURN(const int32_t length, lengths.Next());
    ASSIGN_OR_RETURN(const int64_t offset, offsets.Next());
    if (length < 0) {
      return Wrong(index.path, "sequence ", i, " has ", length, " tokens");
    }
    if (offset < 0 || static_cast<uint64_t>(offset) != end) {
      return Wrong(index.path, "sequence ", i, " is said to begin at byte ",
                   offset, ", expected ", end,
                   ", where the one before it ends");
    }
    end += static_cast<uint64_t>(length) * width;
  }
  return end;
}

// The first sequence of each document, and the end.
absl::Status CheckDocuments(const Subject& index, uint64_t sequences,
                            uint64_t entries) {
  ArrayReader<int64_t> starts(index, kMegatronHeaderBytes + 12 * sequences,
                              entries);
  int64_t before = 0;
  for (uint64_t i = 0; i < entries; ++i) {
    ASSIGN_OR_RETURN(const int64_t start, starts.Next());
    const int64_t least =
        i + 1 == entries ? static_cast<int64_t>(sequences) : before;
    const int64_t most = i == 0 ? 0 : static_cast<int64_t>(sequences);
    if (start < least || start > most) {
      return Wrong(index.path, "document entry ", i, " is ", start,
                   ", expected ", least,
                   least == most ? "" : absl::StrCat(" to ", most));
    }
    before = start;
  }
  return absl::OkStatus();
}

// The index must tell of exactly the ids in the .bin.
absl::StatusOr<TokenLayout> ReadMegatron(FileSystem* fs,
                                         const std::string& index_path,
                                         const Subject& of) {
  ASSIGN_OR_RETURN(auto file, fs->OpenForRead(index_path));
  ASSIGN_OR_RETURN(const Subject index, Inspect(index_path, *file));
  if (!absl::StartsWith(index.head, kMegatronMagic)) {
    return Wrong(index_path,
                 "is not a Megatron index: it does not begin with MMIDIDX");
  }
  if (index.size < kMegatronHeaderBytes) {
    return Wrong(index_path, "a Megatron index has at least ",
                 kMegatronHeaderBytes, " bytes, this one ", index.size);
  }
  const char* const at = index.head.data();
  const uint64_t version = LoadLe<uint64_t>(at + 9);
  if (version != 1) {
    return Wrong(index_path, "version ", version, ", expected 1");
  }
  TokenLayout layout;
  layout.format = TokenFormat::kMegatron;
  ASSIGN_OR_RETURN(layout.width,
                   MegatronWidth(index_path, static_cast<uint8_t>(at[17])));
  layout.is_signed = at[17] >= 3 && at[17] <= 5;
  const uint64_t width = static_cast<uint64_t>(layout.width);
  const uint64_t sequences = LoadLe<uint64_t>(at + 18);
  const uint64_t entries = LoadLe<uint64_t>(at + 26);
  // A byte for each sequence, its mode, may lie behind all this.
  const uint64_t room = index.size - kMegatronHeaderBytes;
  if (entries == 0 || sequences > room / 12 ||
      entries > (room - 12 * sequences) / 8 ||
      (room != 12 * sequences + 8 * entries &&
       room != 13 * sequences + 8 * entries)) {
    return Wrong(index_path, "states ", sequences, " sequences and ", entries,
                 " document entries, which do not make its ", index.size,
                 " bytes");
  }
  ASSIGN_OR_RETURN(const uint64_t end, CheckSequences(index, sequences, width));
  if (end != of.size) {
    return Wrong(of.path, "has ", of.size, " bytes; ", index_path,
                 " describes ", end, " (", end / width, " ids of ", width,
                 " bytes)");
  }
  layout.tokens = end / width;
  // GPT-NeoX merges indexes without their documents, which leaves only the
  // first entry.
  if (entries == 1) return layout;
  RETURN_IF_ERROR(CheckDocuments(index, sequences, entries));
  layout.documents = std::make_unique<DocumentIndex>(
      std::move(file),
      DocumentIndex::Arrays{
          .sequences_at = kMegatronHeaderBytes + 4 * sequences,
          .documents_at = kMegatronHeaderBytes + 12 * sequences,
          .documents = entries - 1},
      width);
  return layout;
}

absl::StatusOr<bool> HasMegatronIndex(FileSystem* fs,
                                      const std::string& index) {
  if (!fs->Exists(index)) return false;
  ASSIGN_OR_RETURN(const auto file, fs->OpenForRead(index));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  if (size < kMegatronMagic.size()) {
    return Wrong(index, "has ", size,
                 " bytes, too few for a Megatron index: copy it again, or "
                 "remove it if the ids beside it have no header");
  }
  ASSIGN_OR_RETURN(const Subject subject, Inspect(index, *file));
  return absl::StartsWith(subject.head, kMegatronMagic);
}

absl::StatusOr<TokenLayout> WithoutHeader(const std::string& path,
                                          uint64_t size, TokenFormat format) {
  TokenLayout layout;
  layout.format = format;
  layout.width = format == TokenFormat::kUint32 ? 4 : 2;
  const uint64_t width = static_cast<uint64_t>(layout.width);
  if (size % width != 0) {
    return Wrong(path, size, " bytes are not a multiple of ", width,
                 ", the width of ", TokenFormatName(format),
                 " ids; the file is cut short (copy it again) or dtype is "
                 "wrong");
  }
  layout.tokens = size / width;
  return layout;
}

}  // namespace

absl::StatusOr<TokenLayout> FindTokenLayout(FileSystem* fs,
                                            const std::string& path,
                                            const ReadableFile& file,
                                            TokenFormat otherwise) {
  ASSIGN_OR_RETURN(const Subject of, Inspect(path, file));
  if (absl::StartsWith(of.head, kMegatronMagic)) {
    return Wrong(path, "is a Megatron index: name the .bin beside it instead");
  }
  RETURN_IF_ERROR(RefuseOtherLlmC(of));
  if (otherwise == TokenFormat::kLlmC || LooksLikeLlmC(of)) {
    return ReadLlmC(of);
  }
  if (otherwise == TokenFormat::kNumpy ||
      absl::StartsWith(of.head, kNumpyMagic)) {
    return ReadNumpy(of);
  }
  const std::optional<std::string> index = MegatronIndexOf(path);
  bool indexed = otherwise == TokenFormat::kMegatron;
  if (indexed && !index.has_value()) {
    return Wrong(path,
                 "a Megatron file is called PREFIX.bin, beside PREFIX.idx");
  }
  if (!indexed && index.has_value()) {
    ASSIGN_OR_RETURN(indexed, HasMegatronIndex(fs, *index));
  }
  if (indexed) return ReadMegatron(fs, *index, of);
  RETURN_IF_ERROR(RefuseOtherKinds(of));
  return WithoutHeader(path, of.size, otherwise);
}

}  // namespace diloco
