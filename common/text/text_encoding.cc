#include "common/text/text_encoding.h"

#include <iconv.h>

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
  DecodedSource(std::string name, iconv_t converter, std::string head,
                std::unique_ptr<TextSource> source)
      : name_(std::move(name)),
        converter_(converter),
        source_(std::move(source)),
        input_(std::move(head)) {}
  ~DecodedSource() override { iconv_close(converter_); }

  absl::Status Next(std::string* bytes) override {
    while (true) {
      bytes->resize(1 << 20);
      char* in = input_.data();
      char* out = bytes->data();
      size_t in_left = input_.size();
      size_t out_left = bytes->size();
      errno = 0;
      iconv(converter_, &in, &in_left, &out, &out_left);
      const bool invalid = errno == EILSEQ;
      offset_ += input_.size() - in_left;
      input_.erase(0, input_.size() - in_left);
      bytes->resize(bytes->size() - out_left);
      if (invalid) return Invalid();
      if (!bytes->empty()) return absl::OkStatus();
      std::string more;
      RETURN_IF_ERROR(source_->Next(&more));
      if (more.empty()) return input_.empty() ? absl::OkStatus() : Invalid();
      input_ += more;
    }
  }
  uint64_t position() const override { return source_->position(); }

 private:
  absl::Status Invalid() const {
    return absl::InvalidArgumentError(absl::StrCat(
        name_, " at byte ", offset_, "; name its encoding with --encoding"));
  }

  const std::string name_;
  iconv_t converter_;
  const std::unique_ptr<TextSource> source_;
  std::string input_;  // The bytes not yet converted.
  uint64_t offset_ = 0;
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

absl::StatusOr<std::unique_ptr<TextSource>> DecodeText(
    const std::string& path, const std::string& encoding, std::string head,
    std::unique_ptr<TextSource> source) {
  iconv_t converter = iconv_open("UTF-8", encoding.c_str());
  if (reinterpret_cast<intptr_t>(converter) == -1) {
    return absl::InvalidArgumentError(
        absl::StrCat(path, ": the encoding \"", Printable(encoding),
                     "\" is unknown; `iconv -l` lists those of this system"));
  }
  return std::make_unique<DecodedSource>(
      absl::StrCat(path, ": invalid ", encoding), converter, std::move(head),
      std::move(source));
}

}  // namespace diloco
