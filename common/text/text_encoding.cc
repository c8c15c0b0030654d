#include "common/text/text_encoding.h"

#include <iconv.h>

#include <algorithm>
#include <cerrno>
#include <cstdint>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

class DecodedSource final : public TextSource {
 public:
  DecodedSource(iconv_t converter, size_t unit_bytes, bool flushes,
                std::string head, std::unique_ptr<TextSource> source)
      : converter_(converter),
        unit_bytes_(unit_bytes),
        flushes_(flushes),
        source_(std::move(source)),
        input_(std::move(head)) {}
  ~DecodedSource() override { iconv_close(converter_); }

  absl::Status Next(std::string* bytes) override {
    while (true) {
      Convert(bytes);
      if (!bytes->empty()) return absl::OkStatus();
      std::string more;
      RETURN_IF_ERROR(source_->Next(&more));
      if (more.empty()) break;
      input_ += more;
    }
    if (flushes_) Flush(bytes);
    // The file may end in the middle of a character.
    if (!std::exchange(input_, "").empty()) bytes->push_back(kInvalid);
    return absl::OkStatus();
  }
  uint64_t position() const override { return source_->position(); }

 private:
  static constexpr char kInvalid = '\xFF';

  // Replaces `bytes` by as much of the input as is complete and fits.
  void Convert(std::string* bytes) {
    bytes->resize(1 << 20);
    char* in = input_.data();
    char* out = bytes->data();
    size_t in_left = input_.size();
    size_t out_left = bytes->size();
    while (iconv(converter_, &in, &in_left, &out, &out_left) == SIZE_MAX &&
           errno == EILSEQ && out_left > 0) {
      const size_t skipped = std::min(unit_bytes_, in_left);
      in += skipped;
      in_left -= skipped;
      *out++ = kInvalid;
      --out_left;
    }
    input_.erase(0, input_.size() - in_left);
    bytes->resize(bytes->size() - out_left);
  }

  // The converter holds back a letter that a combining mark could follow.
  void Flush(std::string* bytes) {
    bytes->resize(16);
    char* out = bytes->data();
    size_t out_left = bytes->size();
    iconv(converter_, nullptr, nullptr, &out, &out_left);
    bytes->resize(bytes->size() - out_left);
  }

  iconv_t converter_;
  const size_t unit_bytes_;
  const bool flushes_;
  const std::unique_ptr<TextSource> source_;
  std::string input_;  // The bytes not yet converted.
};

}  // namespace

std::string EncodingOf(absl::string_view head, const std::string& otherwise) {
  static constexpr struct {
    absl::string_view mark;
    const char* encoding;
  } kMarks[] = {{"\xEF\xBB\xBF", ""},
                {{"\xFF\xFE\0\0", 4}, "UTF-32LE"},
                {{"\0\0\xFE\xFF", 4}, "UTF-32BE"},
                {"\xFF\xFE", "UTF-16LE"},
                {"\xFE\xFF", "UTF-16BE"}};
  for (const auto& known : kMarks) {
    if (absl::StartsWith(head, known.mark)) return known.encoding;
  }
  for (const char* name : {"utf-8", "utf8", "utf-8-sig"}) {
    if (absl::EqualsIgnoreCase(otherwise, name)) return "";
  }
  // Python's spelling, which iconv does not know.
  return otherwise == "latin-1" ? "latin1" : otherwise;
}

int UnitBytesOf(const std::string& encoding) {
  const auto is = [&](const char* prefix) {
    return absl::StartsWithIgnoreCase(encoding, prefix);
  };
  if (is("UTF-16") || is("UTF16") || is("UCS-2")) return 2;
  return is("UTF-32") || is("UTF32") || is("UCS-4") ? 4 : 0;
}

absl::StatusOr<std::unique_ptr<TextSource>> DecodeText(
    const std::string& path, const std::string& encoding, bool flushes,
    std::string head, std::unique_ptr<TextSource> source) {
  iconv_t converter = iconv_open("UTF-8", encoding.c_str());
  if (reinterpret_cast<intptr_t>(converter) == -1) {
    return absl::InvalidArgumentError(
        absl::StrCat(path, ": the encoding \"", Printable(encoding),
                     "\" is unknown; `iconv -l` lists those of this system"));
  }
  return std::make_unique<DecodedSource>(
      converter, static_cast<size_t>(std::max(1, UnitBytesOf(encoding))),
      flushes, std::move(head), std::move(source));
}

}  // namespace diloco
