// Serves the pieces of local texts as pages (text_pages.h). It reads the files
// itself, so a site gets only the field that the run trains on, whatever it
// asks for. Errors of a reader may quote a file, so they stay here too.
#ifndef COMMON_CORPUS_PIECE_SERVER_H_
#define COMMON_CORPUS_PIECE_SERVER_H_

#include <cstdint>
#include <functional>
#include <list>
#include <memory>
#include <string>
#include <vector>

#include "common/base/mutex.h"
#include "common/corpus/recipe.h"
#include "common/corpus/source_files.h"
#include "common/protocol/text_range.h"

namespace diloco {

// This class is thread-safe, and reads no file while it holds its lock.
class PieceServer {
 public:
  struct Options {
    // Opens a file of the recipe. Sites see its errors.
    std::function<absl::StatusOr<std::unique_ptr<ReadableFile>>(uint32_t source,
                                                                uint32_t file)>
        open;
    // Receives the causes that sites are not told, from any thread.
    TextNote note = [](const std::string&) {};
    // The limit on open readers, and on cached pages, for all sites together.
    size_t max_readers = 256;
    // One call skips about this much of a file that cannot seek.
    uint64_t skip_bytes = 16 << 20;
  };

  // `recipe` must outlive this object.
  PieceServer(const TextRecipe& recipe, Options options);

  // Returns a range of a page's frame, or less if the frame ends first. Pages
  // may be read in any order, but are cheapest in their own. Each call does a
  // bounded amount of work. If that does not reach the page, the caller must
  // ask again: the result is then empty for offset 0, and otherwise
  // UNAVAILABLE.
  absl::StatusOr<std::string> Read(const std::string& site,
                                   const TextRange& range);

 private:
  class Cursor;
  struct IdleCursor {
    std::string site;
    uint32_t source;
    std::shared_ptr<Cursor> cursor;
  };
  struct CachedPage {
    std::string site;
    uint32_t source;
    uint32_t piece;
    uint32_t page;
    std::string frame;
  };

  // Returns the idle cursor that has the least to skip, or the list's end.
  std::list<IdleCursor>::iterator FindNearest(const TextPiece& piece,
                                              uint32_t page)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  const TextRecipe& recipe_;
  const Options options_;
  const std::vector<TextPiece> pieces_;
  Mutex mu_;
  // In both lists, the oldest entry comes first.
  std::list<IdleCursor> cursors_ ABSL_GUARDED_BY(mu_);
  std::list<CachedPage> pages_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COMMON_CORPUS_PIECE_SERVER_H_
