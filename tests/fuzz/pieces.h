// Cuts a fuzz input into pieces, for the targets that read several files or
// messages at once. A separator divides the pieces, because lengths in front of
// them would not survive an insertion. seeds.py writes the same form.
#ifndef TESTS_FUZZ_PIECES_H_
#define TESTS_FUZZ_PIECES_H_

#include <cstdlib>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_split.h"
#include "tests/fuzz/fuzz_input.h"

namespace diloco::fuzz {

// The first byte of an input chooses the parser, and the pieces follow it.
class Pieces {
 public:
  Pieces(const uint8_t* data, size_t size) {
    SetLogLevel(LogLevel::kError);
    if (size == 0) return;
    choice_ = data[0];
    all_ = absl::StrSplit(Text(data + 1, size - 1), "\n~~\n");
  }

  // Returns a number below `choices`.
  size_t Choice(size_t choices) const { return choice_ % choices; }

  // Returns an empty string for a piece that the input does not have.
  std::string operator[](size_t index) const {
    return index < all_.size() ? all_[index] : "";
  }

  // Returns the pieces from `first` on.
  std::vector<std::string> From(size_t first) const {
    return {all_.begin() + std::min(first, all_.size()), all_.end()};
  }

 private:
  uint8_t choice_ = 0;
  std::vector<std::string> all_;
};

// Splits a piece into its first line, which is a name, and the rest.
inline std::pair<std::string, std::string> Named(const std::string& piece) {
  return absl::StrSplit(piece, absl::MaxSplits('\n', 1));
}

// Writes a file and its directories, unless the path is not usable.
inline void PutIfPossible(FileSystem* fs, const std::string& path,
                          absl::string_view bytes) {
  if (!fs->CreateDirs(DirName(path)).ok()) return;
  const auto file = fs->OpenForWrite(path);
  if (file.ok()) (*file)->WriteAt(0, bytes).IgnoreError();
}

// Gives a target that expands variables the same ones on every machine. It also
// keeps a name in the input from being looked up on the hub.
inline void UseFixedEnvironment() {
  clearenv();
  setenv("HOME", "/nonexistent", 1);
  setenv("WORD", "word", 1);
  setenv("HF_HUB_OFFLINE", "1", 1);
}

}  // namespace diloco::fuzz

#endif  // TESTS_FUZZ_PIECES_H_
