// Reads and encodes the pieces of one source. They come from the hub that this
// machine is set to use, or from a function, and never from a local path that a
// recipe names.
#ifndef COMMON_CORPUS_SOURCE_READER_H_
#define COMMON_CORPUS_SOURCE_READER_H_

#include <functional>
#include <list>
#include <memory>
#include <optional>
#include <string>

#include "common/base/status_macros.h"
#include "common/corpus/block_cache.h"
#include "common/corpus/named_files.h"
#include "common/corpus/recipe.h"
#include "common/corpus/run_tokenizer.h"
#include "common/hub/hub_name.h"
#include "common/hub/hub_request.h"

namespace diloco {

// A worker continues eight files, and meanwhile begins short visits of others.
inline constexpr size_t kOpenStreams = 32;

// These functions define which documents a piece has, for all its readers.
// `open` is called only until OpenDocuments returns.
absl::StatusOr<DocumentReader> OpenDocuments(const RecipeSource& source,
                                             uint32_t file,
                                             NamedFiles::Opener open);
uint64_t StartOfPart(const RecipeFile& file, uint32_t part);
absl::Status SelectPart(DocumentReader& reader, const RecipeFile& file,
                        uint32_t part);

// Says how to reach a source that is not on the hub. One function must be set.
struct LocalSource {
  // The coordinator opens the source's files.
  std::function<absl::StatusOr<std::unique_ptr<ReadableFile>>(uint32_t file)>
      open = nullptr;
  // A worker asks for a page's frame, and gets "" if it must ask again.
  std::function<absl::StatusOr<std::string>(uint32_t piece, uint32_t page)>
      read_page = nullptr;
};

// Calls `attempt` on a file of the named text until it succeeds or is given up.
// Each call continues at the byte where the last one failed. The result names
// the file.
using RetryRead =
    std::function<absl::Status(const std::string& text, const std::string& file,
                               absl::FunctionRef<absl::Status()> attempt)>;

// Returns the options with which the files of `source` are read.
TextOptions ReadingOf(const RecipeSource& source);

// This class is thread-safe.
class SourceReader {
 public:
  // `source` and `cache` must outlive this object.
  SourceReader(
      const RecipeSource& source, BlockCache* cache, LocalSource local,
      RetryRead retry = [](const auto&, const auto& file, auto attempt) {
        return WithContext(attempt(), file);
      });

  // Open files continue at the new location too. A piece that moves between the
  // hub and the coordinator ends with CANCELLED, and must be read again.
  void MoveTo(TextLocation location);

  // Passes the piece's documents to `take`, until that returns false. Errors
  // name the file.
  absl::Status Encode(const TextPiece& piece, DocumentEncoder& encoder,
                      DocumentEncoder::Take take);
  // Returns whether the source's field holds token ids in this file.
  bool HoldsIds(uint32_t file);

 private:
  // A reader that has finished a part, and can continue with a later one.
  struct Stream {
    uint32_t file;
    uint32_t part;
    DocumentReader reader;
  };

  struct HubFile {
    HubName dataset;
    std::string name;
  };

  // Returns nullopt if the file comes from `local_`.
  absl::StatusOr<std::optional<HubFile>> FindOnHub(uint32_t file);
  absl::StatusOr<std::string> ReadRange(uint32_t file, uint64_t offset,
                                        uint64_t bytes, HubRedirect& redirect);
  // A small file on the hub is downloaded whole, which verifies its checksum.
  absl::StatusOr<NamedFiles::Opener> Fetch(uint32_t index);
  absl::StatusOr<DocumentReader> OpenPart(uint32_t file, uint32_t part);
  absl::Status EncodePart(uint32_t index, uint32_t part,
                          DocumentEncoder& encoder, DocumentEncoder::Take take);
  absl::StatusOr<std::string> FetchPage(const TextPiece& piece, uint32_t page);

  const RecipeSource& source_;
  const TextOptions options_;
  BlockCache* const cache_;
  const LocalSource local_;
  const RetryRead retry_;
  Mutex mu_;
  TextLocation location_ ABSL_GUARDED_BY(mu_);
  std::list<Stream> streams_ ABSL_GUARDED_BY(mu_);  // The oldest comes first.
};

}  // namespace diloco

#endif  // COMMON_CORPUS_SOURCE_READER_H_
