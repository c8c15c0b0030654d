// Implements text_source.h.
#include "common/text/text_source.h"

#include <unistd.h>
#include <zlib.h>
#include <zstd.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/lfs_pointer.h"
#include "common/base/status_macros.h"
#include "common/hub/hub_dataset.h"

namespace diloco {
namespace {

constexpr uint64_t kReadBytes = 1 << 20;
constexpr uint64_t kSmallReadBytes = 8 << 10;
constexpr uint64_t kMagicBytes = kLfsPointerStart.size();
// That of `zstd --long=31`. Memory is taken only as a file asks for it.
constexpr int kZstdWindowLog = 31;

class FileSource final : public TextSource {
 public:
  FileSource(std::unique_ptr<ReadableFile> file, uint64_t size, uint64_t block)
      : file_(std::move(file)), size_(size), block_(block) {}

  absl::Status Next(std::string* bytes) override {
    bytes->resize(std::min(block_, size_ - position_));
    if (bytes->empty()) return absl::OkStatus();
    RETURN_IF_ERROR(file_->ReadAt(position_, absl::MakeSpan(*bytes)));
    position_ += bytes->size();
    return absl::OkStatus();
  }
  uint64_t position() const override { return position_; }
  bool Seek(uint64_t position) override {
    position_ = std::min(position, size_);
    return true;
  }

 private:
  const std::unique_ptr<ReadableFile> file_;
  const uint64_t size_;
  const uint64_t block_;
  uint64_t position_ = 0;
};

class StandardInput final : public TextSource {
 public:
  // What it begins with, which Next gives all the same.
  absl::StatusOr<std::string> Magic() {
    std::string more;
    do {  // A pipe may give them one by one.
      RETURN_IF_ERROR(Read(&more));
      begin_ += more;
    } while (!more.empty() && begin_.size() < kMagicBytes);
    return begin_.substr(0, kMagicBytes);
  }
  absl::Status Next(std::string* bytes) override {
    *bytes = std::exchange(begin_, "");
    if (bytes->empty()) RETURN_IF_ERROR(Read(bytes));
    position_ += bytes->size();
    return absl::OkStatus();
  }
  uint64_t position() const override { return position_; }

 private:
  static absl::Status Read(std::string* bytes) {
    bytes->resize(kReadBytes);
    ssize_t got = 0;
    do {
      got = read(STDIN_FILENO, bytes->data(), bytes->size());
    } while (got < 0 && errno == EINTR);
    if (got < 0) {
      return absl::DataLossError(
          absl::StrCat("cannot read standard input: error ", errno));
    }
    bytes->resize(static_cast<size_t>(got));
    return absl::OkStatus();
  }

  std::string begin_;
  uint64_t position_ = 0;
};

// What both kinds of packed files have in common: packed bytes come in from
// below until some come out.
class PackedSource : public TextSource {
 public:
  PackedSource(std::string path, std::unique_ptr<TextSource> packed,
               uint64_t block)
      : path_(std::move(path)), packed_(std::move(packed)), block_(block) {}

  absl::Status Next(std::string* bytes) override {
    bytes->resize(block_);
    size_t made = 0;
    while (made < bytes->size()) {
      if (at_ == input_.size() && !ended_) {
        RETURN_IF_ERROR(packed_->Next(&input_));
        at_ = 0;
        ended_ = input_.empty();
      }
      if (ended_ && AtBoundary()) break;
      size_t out = bytes->size() - made;
      RETURN_IF_ERROR(Unpack(absl::string_view(input_).substr(at_),
                             bytes->data() + made, &out));
      // What was still inside comes out also when nothing comes in.
      if (ended_ && out == 0) return Damaged("it is cut short: copy it again");
      made += out;
    }
    bytes->resize(made);
    return absl::OkStatus();
  }
  uint64_t position() const override { return packed_->position(); }

 protected:
  absl::Status Damaged(absl::string_view why) const {
    return absl::DataLossError(
        absl::StrCat(path_, ", near byte ", packed_->position(), ": ", why));
  }
  // Of the current input.
  void Take(size_t bytes) { at_ += bytes; }

 private:
  // Takes from `in`; `made` is the room in `out`, and then what came out.
  virtual absl::Status Unpack(absl::string_view in, char* out,
                              size_t* made) = 0;
  // The file may end here.
  virtual bool AtBoundary() const = 0;

  const std::string path_;
  const std::unique_ptr<TextSource> packed_;
  const uint64_t block_;
  std::string input_;
  size_t at_ = 0;
  bool ended_ = false;
};

class GzipSource final : public PackedSource {
 public:
  using PackedSource::PackedSource;
  ~GzipSource() override {
    if (open_) inflateEnd(&stream_);
  }

 private:
  absl::Status Unpack(absl::string_view in, char* out, size_t* made) override {
    if (!open_) {
      // 16: gzip's header.
      if (inflateInit2(&stream_, 16 + MAX_WBITS) != Z_OK) {
        return absl::ResourceExhaustedError(
            "not enough memory to decompress it");
      }
      open_ = true;
    }
    // Archives on tapes are filled up with zeros, which gzip passes over, too.
    const size_t zeros =
        between_ ? std::min(in.find_first_not_of('\0'), in.size()) : 0;
    if (zeros > 0) {
      Take(zeros);
      *made = 0;
      return absl::OkStatus();
    }
    const size_t room = *made;
    stream_.next_in = reinterpret_cast<Bytef*>(const_cast<char*>(in.data()));
    stream_.avail_in = static_cast<uInt>(in.size());
    stream_.next_out = reinterpret_cast<Bytef*>(out);
    stream_.avail_out = static_cast<uInt>(room);
    const int result = inflate(&stream_, Z_NO_FLUSH);
    Take(in.size() - stream_.avail_in);
    *made = room - stream_.avail_out;
    between_ = result == Z_STREAM_END;
    if (between_) {
      // Another member may follow.
      inflateReset(&stream_);
      return absl::OkStatus();
    }
    if (result == Z_OK || result == Z_BUF_ERROR) return absl::OkStatus();
    return Damaged(absl::StrCat(
        "not valid gzip: ", stream_.msg != nullptr ? stream_.msg : "damaged"));
  }
  bool AtBoundary() const override { return between_; }

  z_stream stream_ = {};
  bool open_ = false;
  bool between_ = true;
};

class ZstdSource final : public PackedSource {
 public:
  using PackedSource::PackedSource;
  ~ZstdSource() override { ZSTD_freeDCtx(context_); }

 private:
  absl::Status Unpack(absl::string_view in, char* out, size_t* made) override {
    if (context_ == nullptr) {
      context_ = ZSTD_createDCtx();
      if (context_ == nullptr) {
        return absl::ResourceExhaustedError(
            "not enough memory to decompress it");
      }
      ZSTD_DCtx_setParameter(context_, ZSTD_d_windowLogMax, kZstdWindowLog);
    }
    ZSTD_inBuffer input = {in.data(), in.size(), 0};
    ZSTD_outBuffer output = {out, *made, 0};
    const size_t left = ZSTD_decompressStream(context_, &output, &input);
    Take(input.pos);
    *made = output.pos;
    if (ZSTD_isError(left) != 0) {
      return Damaged(
          absl::StrCat("no valid Zstandard: ", ZSTD_getErrorName(left)));
    }
    between_ = left == 0;
    return absl::OkStatus();
  }
  bool AtBoundary() const override { return between_; }

  ZSTD_DCtx* context_ = nullptr;
  bool between_ = true;
};

// Files that people have instead of text, by their first bytes or name.
absl::Status RefuseOtherKinds(const std::string& path,
                              absl::string_view magic) {
  static constexpr struct {
    absl::string_view magic;
    absl::string_view suffix;
    const char* what;
  } kKinds[] = {
      {"PAR1\x15", "",
       "is a Parquet table, which cannot be piped: name the file itself"},
      {"", ".parquet", "does not start like a Parquet table: copy it again"},
      {"", ".arrow", "does not start like an Arrow table: copy it again"},
      {"", ".mds",
       "is a MosaicML shard (MDS): write its text as JSON lines (docs/data.md "
       "shows how)"},
      {"\xFD"
       "7zXZ",
       ".xz", "is compressed with xz: unpack it first, or use gzip"},
      {"BZh91AY&", ".bz2",
       "is compressed with bzip2: unpack it first, or use gzip"},
      {"", ".xlsx", "is a spreadsheet: save it as CSV"},
      {"", ".xls", "is a spreadsheet: save it as CSV"},
      {"", ".ods", "is a spreadsheet: save it as CSV"},
      {"SQLite format 3", "", "is an SQLite database: export it as CSV"},
      {"\x89HDF\r\n", "", "is an HDF5 file: export it as Parquet"},
      {"PK\x03\x04", ".zip", "is a ZIP archive: unpack it first"},
      {"%PDF-", "", "is a PDF: extract its text first"},
      {"", ".tar", "is an archive: unpack it first"},
      {"", ".tar.gz", "is an archive: unpack it first"},
      {"", ".tgz", "is an archive: unpack it first"},
      {"", ".tar.zst", "is an archive: unpack it first"}};
  for (const auto& kind : kKinds) {
    if ((!kind.magic.empty() && absl::StartsWith(magic, kind.magic)) ||
        (!kind.suffix.empty() && absl::EndsWithIgnoreCase(path, kind.suffix))) {
      return absl::InvalidArgumentError(absl::StrCat(path, ": ", kind.what));
    }
  }
  return absl::OkStatus();
}

}  // namespace

bool IsGzip(absl::string_view magic) {
  return absl::StartsWith(magic, "\x1f\x8b");
}

// Zstandard's frames, and those that its tools put in front to be passed over.
bool IsZstd(absl::string_view magic) {
  return absl::StartsWith(magic, "\x28\xb5\x2f\xfd") ||
         (magic.size() >= 4 && (magic[0] & 0xF0) == 0x50 &&
          magic.substr(1, 3) == "\x2a\x4d\x18");
}

absl::StatusOr<std::unique_ptr<TextSource>> TextSource::Open(
    FileSystem* fs, const std::string& path, bool small_reads) {
  const uint64_t block = small_reads ? kSmallReadBytes : kReadBytes;
  std::unique_ptr<TextSource> plain;
  std::string magic;
  if (path == kStandardInput) {
    auto input = std::make_unique<StandardInput>();
    ASSIGN_OR_RETURN(magic, input->Magic());
    plain = std::move(input);
  } else {
    ASSIGN_OR_RETURN(const std::string local, LocalFileOf(path));
    ASSIGN_OR_RETURN(std::unique_ptr<ReadableFile> file,
                     fs->OpenForRead(local));
    ASSIGN_OR_RETURN(const uint64_t size, file->Size());
    magic.resize(std::min(size, kMagicBytes));
    RETURN_IF_ERROR(file->ReadAt(0, absl::MakeSpan(magic)));
    plain = std::make_unique<FileSource>(std::move(file), size, block);
  }
  RETURN_IF_ERROR(WithContext(RefuseLfsPointer(magic), path));
  RETURN_IF_ERROR(RefuseOtherKinds(path, magic));
  if (IsGzip(magic)) {
    return std::make_unique<GzipSource>(path, std::move(plain), block);
  }
  if (IsZstd(magic)) {
    return std::make_unique<ZstdSource>(path, std::move(plain), block);
  }
  return plain;
}

absl::StatusOr<std::string> ReadText(TextSource* source,
                                     const std::string& path, uint64_t limit) {
  std::string all;
  std::string some;
  do {
    RETURN_IF_ERROR(source->Next(&some));
    all += some;
    if (all.size() > limit) {
      return absl::InvalidArgumentError(absl::StrCat(
          path, " has more than ", limit, " bytes of text: use a part of it"));
    }
  } while (!some.empty());
  return all;
}

}  // namespace diloco
