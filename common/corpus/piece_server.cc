#include "common/corpus/piece_server.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/corpus/source_reader.h"
#include "common/corpus/text_pages.h"

namespace diloco {
namespace {

constexpr size_t kPagesOfASite = 16;  // A worker has up to eight threads.
constexpr int kPagesOfACall = 16;
constexpr int kNotesOfAPiece = 10;

// Appends `entry`. A site that has `share` entries of the text loses its own
// oldest one, so that a fast site does not evict those of a slow site.
template <typename Entry>
void KeepEntry(std::list<Entry>& entries, Entry entry, size_t share,
               size_t limit) {
  const auto is_own = [&entry](const Entry& other) {
    return other.source == entry.source && other.site == entry.site;
  };
  if (std::cmp_greater_equal(std::ranges::count_if(entries, is_own), share))
    entries.erase(std::ranges::find_if(entries, is_own));
  entries.push_back(std::move(entry));
  if (entries.size() > limit) entries.pop_front();
}

}  // namespace

// A cursor makes the pages of a piece in order. In a file that streams, it can
// then continue with a later piece.
class PieceServer::Cursor {
 public:
  Cursor(const RecipeSource& source, const Options& options)
      : source_(source), options_(options) {}

  // The place is the part and the number of the next page.
  using Place = std::pair<uint32_t, uint32_t>;
  Place place() const {
    return ended_ ? Place(piece_.part + 1, 0) : Place(piece_.part, page_);
  }
  bool CanReach(const TextPiece& piece, uint32_t page) const {
    return piece.source == piece_.source && piece.file == piece_.file &&
           (ended_ ? piece.part > piece_.part
                   : piece.part == piece_.part && page >= page_);
  }
  bool CanContinue() const {
    return !ended_ || (file().streams && reader_.has_value() &&
                       reader_->streams() && piece_.part + 1 < file().parts);
  }

  // Returns the page's frame, or "" if another call must skip further. The
  // cursor must be new, or able to reach the page. It is useless after an
  // error.
  absl::StatusOr<std::string> MakeFrame(const TextPiece& piece, uint32_t page) {
    if (std::exchange(ended_, false)) {
      piece_ = piece;
      page_ = files_done_ = 0;
      bad_records_ = 0;
    }
    for (int i = 0; i < kPagesOfACall; ++i) {
      const absl::StatusOr<bool> filled = Fill();
      // A file that has changed explains any error, and spoils any page.
      RETURN_IF_ERROR(options_.open(piece_.source, file_index()).status());
      if (!filled.ok()) return Conceal(filled.status());
      if (!*filled) break;
      ended_ = !writer_.HasFullPage();
      const std::string bytes = writer_.TakePage();
      if (page_++ == page) return CompressPage(bytes);
      if (ended_) return absl::OutOfRangeError("the piece has no such page");
    }
    return std::string();
  }

 private:
  uint32_t file_index() const {
    return piece_.file + std::min(files_done_, piece_.files - 1);
  }
  const RecipeFile& file() const { return source_.files[file_index()]; }

  absl::Status Conceal(const absl::Status& status) const {
    options_.note(absl::StrCat(source_.spec.name, ": ", status.message()));
    return {
        status.code(),
        file().name + " cannot be read; the coordinator's log has the cause"};
  }

  // Reads until a page is full or the piece ends. Returns false if it has only
  // come nearer to the piece.
  absl::StatusOr<bool> Fill() {
    while (!writer_.HasFullPage() && files_done_ < piece_.files) {
      if (!in_file_) {
        ASSIGN_OR_RETURN(in_file_, EnterFile());
        if (!in_file_) return false;
      }
      DocumentRecord record;
      ASSIGN_OR_RETURN(in_file_, reader_->Next(&record));
      if (in_file_) {
        Add(std::move(record));
      } else if (++files_done_ < piece_.files) {
        reader_.reset();
      }
    }
    return true;
  }

  // Returns false if more of a stream must be skipped first.
  absl::StatusOr<bool> EnterFile() {
    if (!reader_.has_value()) {
      const auto open = [this] {
        return options_.open(piece_.source, file_index());
      };
      ASSIGN_OR_RETURN(reader_, OpenDocuments(source_, file_index(), open));
    }
    const RecipeFile& listed = file();
    RETURN_IF_ERROR(SelectPart(*reader_, listed, piece_.part));
    const uint64_t stop = reader_->position() + options_.skip_bytes;
    if (listed.streams && listed.storage() < FileStorage::kArrow &&
        reader_->streams() && stop < StartOfPart(listed, piece_.part)) {
      RETURN_IF_ERROR(reader_->Select(stop, stop, listed.bytes));
      DocumentRecord none;
      RETURN_IF_ERROR(reader_->Next(&none).status());
      return false;
    }
    writer_.AddHeading(*reader_);
    return true;
  }

  void Add(DocumentRecord record) {
    uint64_t line = 0;
    const absl::Status status =
        writer_.AddDocument(std::move(record), reader_->form(),
                            source_.spec.field, source_.token_ids, line);
    if (status.ok() || bad_records_ == kNotesOfAPiece) return;
    ++bad_records_;
    options_.note(absl::StrCat(
        source_.spec.name, ": ", reader_->path(), ":", line, ": ",
        status.message(),
        source_.spec.skip_bad
            ? "; left out"
            : ". A restart applies `skip_bad`, but other options need a fork"));
  }

  const RecipeSource& source_;
  const Options& options_;
  TextPiece piece_;
  bool ended_ = true;  // The cursor is new, or has made the piece's last page.
  uint32_t page_ = 0;
  uint32_t files_done_ = 0;
  int bad_records_ = 0;
  std::optional<DocumentReader> reader_;
  bool in_file_ = false;  // `reader_` is amid the piece's documents.
  PageWriter writer_;
};

PieceServer::PieceServer(const TextRecipe& recipe, Options options)
    : recipe_(recipe),
      options_(std::move(options)),
      pieces_(PiecesOf(recipe)) {}

std::list<PieceServer::IdleCursor>::iterator PieceServer::FindNearest(
    const TextPiece& piece, uint32_t page) {
  auto nearest = cursors_.end();
  for (auto it = cursors_.begin(); it != cursors_.end(); ++it) {
    if (it->cursor->CanReach(piece, page) &&
        (nearest == cursors_.end() ||
         it->cursor->place() > nearest->cursor->place()))
      nearest = it;
  }
  return nearest;
}

absl::StatusOr<std::string> PieceServer::Read(const std::string& site,
                                              const TextRange& range) {
  if (range.piece >= pieces_.size())
    return absl::OutOfRangeError("the run's text has no such piece");
  const TextPiece& piece = pieces_[range.piece];
  const RecipeSource& source = recipe_.sources[piece.source];
  const auto is_wanted = [&range](const CachedPage& cached) {
    return cached.piece == range.piece && cached.page == range.page;
  };
  const auto clip = [&range](absl::string_view frame) {
    return std::string(absl::ClippedSubstr(frame, range.offset, range.bytes));
  };
  std::shared_ptr<Cursor> cursor;
  {
    MutexLock lock(&mu_);
    const auto nearest = FindNearest(piece, range.page);
    const bool skips =
        nearest != cursors_.end()
            ? nearest->cursor->place() != Cursor::Place(piece.part, range.page)
            : range.page > 0 ||
                  (piece.part > 0 && source.files[piece.file].streams);
    // Where it costs little, a new download reads the file again, and so
    // notices a file that has been changed or put back.
    const auto cached = std::ranges::find_if(pages_, is_wanted);
    if (cached != pages_.end() && (range.offset > 0 || skips))
      return clip(cached->frame);
    if (nearest != cursors_.end()) {
      cursor = std::move(nearest->cursor);
      cursors_.erase(nearest);
    }
  }
  if (cursor == nullptr) cursor = std::make_shared<Cursor>(source, options_);
  ASSIGN_OR_RETURN(std::string frame, cursor->MakeFrame(piece, range.page));
  MutexLock lock(&mu_);
  if (cursor->CanContinue()) {
    KeepEntry(cursors_, IdleCursor{site, piece.source, cursor}, kOpenStreams,
              options_.max_readers);
  }
  if (frame.empty()) {
    if (range.offset == 0) return frame;
    return absl::UnavailableError("the coordinator is reading the page again");
  }
  std::string bytes = clip(frame);
  std::erase_if(pages_, is_wanted);
  KeepEntry(
      pages_,
      CachedPage{site, piece.source, range.piece, range.page, std::move(frame)},
      kPagesOfASite, options_.max_readers);
  return bytes;
}

}  // namespace diloco
