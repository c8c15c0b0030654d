// Implements tokenize.h. Each thread takes the next chunk of the text, encodes
// it, and waits for its turn to write: documents are written in their order,
// and there are never more chunks than threads.
#include "common/text/tokenize.h"

#include <algorithm>
#include <memory>
#include <thread>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/data/open_files.h"
#include "common/hub/hub_dataset.h"
#include "common/io/digest.h"
#include "common/io/pattern.h"
#include "common/model/tokenizer_files.h"
#include "common/model/tokenizer_ids.h"
#include "common/text/shard_writer.h"
#include "common/text/text_inputs.h"
#include "common/text/unfinished.h"

namespace diloco {
namespace {

constexpr uint64_t kMaxParts = 500;
constexpr char kLockName[] = ".tokenize.lock";

// `vocab` is 0 if it is not known.
absl::StatusOr<TokenFormat> ChooseFormat(int32_t vocab,
                                         std::optional<TokenFormat> asked) {
  const bool fits = vocab <= kUint16Ids;
  if (!asked.has_value()) {
    return fits && vocab > 0 ? TokenFormat::kUint16 : TokenFormat::kUint32;
  }
  if (*asked != TokenFormat::kUint16 && *asked != TokenFormat::kUint32) {
    return absl::InvalidArgumentError(absl::StrCat(
        "dtype ", TokenFormatName(*asked), " is for reading only"));
  }
  if (*asked == TokenFormat::kUint16 && !fits) {
    return absl::InvalidArgumentError(absl::StrCat("the tokenizer has ", vocab,
                                                   " ids, uint16 holds ",
                                                   kUint16Ids, "; use uint32"));
  }
  return *asked;
}

class Job {
 public:
  Job(FileSystem* fs, const Tokenizer& tokenizer,
      const TokenizeOptions& options)
      : fs_(fs),
        tokenizer_(tokenizer),
        options_(options),
        encoder_(tokenizer, options) {}

  absl::StatusOr<DatasetManifest> Run() {
    // Each is an open file.
    if (options_.parts < 1 || options_.parts > kMaxParts) {
      return absl::InvalidArgumentError(absl::StrCat(
          "parts must be 1 to ", kMaxParts, ", not ", options_.parts));
    }
    ASSIGN_OR_RETURN(state_.dataset.dtype,
                     ChooseFormat(vocab_, options_.dtype));
    state_.dataset.vocab = static_cast<uint64_t>(vocab_);
    state_.dataset.eos_id = separator_.value_or(-1);
    RETURN_IF_ERROR(ReadTokenizerFiles());
    // What cannot be opened is found out before anything is written.
    RETURN_IF_ERROR(Identify());
    RETURN_IF_ERROR(fs_->CreateDirs(options_.out));
    ASSIGN_OR_RETURN(const std::unique_ptr<FileLock> lock,
                     fs_->Lock(InOut(kLockName)));
    const absl::StatusOr<DatasetManifest> made = RunLocked();
    fs_->Remove(InOut(kLockName)).IgnoreError();
    return made;
  }

 private:
  absl::StatusOr<DatasetManifest> RunLocked() {
    RETURN_IF_ERROR(FindUnfinished());
    RETURN_IF_ERROR(CheckOut());
    RETURN_IF_ERROR(OpenInput());
    RETURN_IF_ERROR(OpenShards());
    std::vector<std::thread> threads;
    for (uint64_t i = 1; i < options_.threads; ++i) {
      threads.emplace_back([this] { Work(); });
    }
    Work();
    for (std::thread& thread : threads) thread.join();
    MutexLock writing(&write_mutex_);
    if (!status_.ok() && fs_->Exists(InOut(kUnfinishedName))) {
      return absl::Status(
          status_.code(),
          absl::StrCat(
              status_.message(), "; ", options_.out,
              " keeps the finished part: repeat the command to resume"));
    }
    RETURN_IF_ERROR(status_);
    if (state_.training < options_.parts) {
      // The same command has nothing to go on with, and another may follow.
      if (fs_->Exists(InOut(kUnfinishedName))) {
        RETURN_IF_ERROR(fs_->Remove(InOut(kUnfinishedName)));
      }
      if (state_.progress.documents == 0 && !options_.held_out.empty()) {
        return absl::InvalidArgumentError(
            options_.in[0] +
            ": has no text beside the run's validation text, which is never "
            "trained on; name another text");
      }
      return absl::InvalidArgumentError(absl::StrCat(
          options_.in[0],
          options_.in.size() > 1
              ? absl::StrCat(" and ", options_.in.size() - 1, " more")
              : "",
          ": ", state_.progress.documents, " documents, of which ",
          state_.training, " for training, are too few for ", options_.parts,
          " parts; give more text or fewer --parts, or divide plain text with "
          "--document-per-line"));
    }
    if (const std::string warning =
            SplitDocumentsWarning(state_.dataset, state_.dataset.eos_id);
        !warning.empty()) {
      options_.on_note(warning + SuggestSeparator());
    }
    RETURN_IF_ERROR(Finish());
    return state_.dataset;
  }

  std::string SuggestSeparator() const {
    const std::vector<std::string> special = tokenizer_.special_tokens();
    for (const char* usual : {"<|endoftext|>", "<|end_of_text|>", "<eos>"}) {
      if (std::ranges::count(special, usual) > 0 &&
          tokenizer_.IdOf(usual) != separator_) {
        return absl::StrCat(", such as '", usual, "'");
      }
    }
    // Templates have it only at the start.
    const std::optional<int32_t> bos = tokenizer_.bos_id();
    for (const std::string& token : special) {
      if (bos != separator_ && tokenizer_.IdOf(token) == bos) {
        return absl::StrCat(", such as '", Printable(token), "'");
      }
    }
    return "";
  }

  using Document = EncodedDocument;
  struct Chunk {
    uint64_t number = 0;
    std::string path;
    std::string note;  // The reader's.
    DocumentForm form = DocumentForm::kParagraphs;
    std::vector<DocumentRecord> records;
    std::vector<Document> documents;
    // Behind it.
    absl::Status status;
    uint64_t input = 0;
    TextPlace place;
    uint64_t read = 0;
  };

  std::string InOut(const std::string& name) const {
    return JoinPath(options_.out, name);
  }

  // What OUT gets of the tokenizer, by name.
  absl::Status ReadTokenizerFiles() {
    state_.dataset.tokenizer = options_.token_ids ? "" : kBytesTokenizer;
    if (options_.tokenizer_file == kBytesTokenizer) return absl::OkStatus();
    ASSIGN_OR_RETURN(const std::string file,
                     FindTokenizerFile(fs_, options_.tokenizer_file));
    ASSIGN_OR_RETURN(std::string content, ReadTokenizerFile(fs_, file));
    const bool json = IsJsonTokenizer(content);
    const bool has_companions = HasCompanions(file, content);
    state_.dataset.tokenizer = json ? kTokenizerJson : kTokenizerModel;
    const auto ids = ReadTokenizerIds(state_.dataset.tokenizer, content);
    state_.dataset.tokenizer_digest =
        (ids.ok() ? ids->digest : BlockDigest(content)).ToHex();
    has_added_tokens_ = ids.ok() && ids->size != vocab_;
    tokenizer_files_.emplace_back(state_.dataset.tokenizer, std::move(content));
    if (!has_companions) return absl::OkStatus();
    for (const char* name : kTokenizerCompanions) {
      const std::string beside = JoinPath(DirName(file), name);
      if (!IsListed(fs_, beside)) continue;
      ASSIGN_OR_RETURN(content, ReadTokenizerFile(fs_, beside));
      tokenizer_files_.emplace_back(name, std::move(content));
    }
    for (const std::string& path : NamedChatTemplates(fs_, DirName(file))) {
      ASSIGN_OR_RETURN(content, ReadTokenizerFile(fs_, path));
      tokenizer_files_.emplace_back(FlatFileName(path), std::move(content));
    }
    return absl::OkStatus();
  }

  // All that decides the bytes, as a digest; and how much there is to read.
  absl::Status Identify() {
    std::string all = absl::StrCat(
        tokenizer_files_.empty()
            ? ""
            : BlockDigest(tokenizer_files_[0].second).ToHex(),
        " ", options_.special_tokens, " ", state_.dataset.eos_id, " ",
        TokenFormatName(state_.dataset.dtype), " ", options_.valid_every, " ",
        options_.parts, " ", static_cast<int>(options_.form), " ",
        options_.field.empty() ? "text" : "field " + options_.field,
        options_.bos.has_value() ? absl::StrCat(" bos ", *options_.bos) : "",
        options_.detect_json ? "" : " plain", options_.encoding,
        has_added_tokens_ ? absl::StrCat(" vocab ", vocab_) : "");
    if (options_.valid_tokens > 0)
      absl::StrAppend(&all, " valid ", options_.valid_tokens);
    if (options_.max_tokens > 0)
      absl::StrAppend(&all, " max ", options_.max_tokens);
    for (const std::string& path : options_.in) {
      before_.push_back(all_bytes_);
      from_standard_input_ |= path == kStandardInput;
      // The commit in its URL identifies a file on the hub.
      if (IsHubUrl(path)) absl::StrAppend(&all, "\n", path);
      if (path == kStandardInput || IsHubUrl(path)) {
        size_known_ = false;
        continue;
      }
      ASSIGN_OR_RETURN(const auto file, fs_->OpenForRead(path));
      ASSIGN_OR_RETURN(const uint64_t size, file->Size());
      ASSIGN_OR_RETURN(const Digest samples, SampleDigest(*file));
      absl::StrAppend(&all, "\n", path, " ", size, " ", samples.ToHex());
      all_bytes_ += size;
    }
    state_.job = Sha256(all).ToHex();
    return absl::OkStatus();
  }

  absl::Status FindUnfinished() {
    const std::string path = InOut(kUnfinishedName);
    if (!fs_->Exists(path)) return absl::OkStatus();
    ASSIGN_OR_RETURN(const std::string text, ReadFile(fs_, path));
    const absl::StatusOr<Unfinished> found = ParseUnfinished(path, text);
    if (found.ok() && !found->replaced.empty()) {
      if (!fs_->Exists(InOut(kManifestName))) {
        for (const std::string& name : found->replaced) {
          if (fs_->Exists(InOut(name)))
            RETURN_IF_ERROR(fs_->Remove(InOut(name)));
        }
      }
      return fs_->Remove(path);
    }
    if (!found.ok() || found->job != state_.job) {
      return absl::AlreadyExistsError(absl::StrCat(
          options_.out, " holds unfinished work ",
          found.ok() ? absl::StrCat("(", found->progress.documents,
                                    " documents) of other files or flags")
                     : "that cannot be read",
          ": repeat that command, or remove ", path, " to begin again"));
    }
    state_ = *found;
    encoder_.skipped() = state_.progress.skipped;
    options_.on_note(absl::StrCat("resuming after ", state_.progress.documents,
                                  " documents that are done"));
    return absl::OkStatus();
  }

  // What others put into OUT is not replaced or removed.
  absl::Status CheckOut() {
    const auto keep = [&](const std::string& name, absl::string_view what) {
      return absl::AlreadyExistsError(absl::StrCat(
          InOut(name), " ", what,
          ", so it is not replaced: name another directory, or remove it"));
    };
    std::vector<const char*> copied = {kTokenizerJson, kTokenizerModel};
    for (const char* name : kTokenizerCompanions) copied.push_back(name);
    for (const char* name : copied) {
      if (!fs_->Exists(InOut(name))) continue;
      ASSIGN_OR_RETURN(const std::string content, ReadFile(fs_, InOut(name)));
      if (std::count(tokenizer_files_.begin(), tokenizer_files_.end(),
                     std::pair(std::string(name), content)) == 0) {
        return keep(name, "belongs to another tokenizer than this dataset's");
      }
    }
    if (fs_->Exists(InOut(kManifestName))) {
      const absl::StatusOr<DatasetManifest> before =
          ReadManifest(fs_, InOut(kManifestName));
      const bool ours =
          before.ok() &&
          std::ranges::all_of(before->shards, [&](const auto& shard) {
            return IsShard(shard.file) && !IsIndexed(*before, shard);
          });
      if (!ours) return keep(kManifestName, "is not one that tokenize wrote");
      for (const DatasetManifest::Shard& shard : before->shards) {
        shards_before_.push_back(shard.file);
      }
      return absl::OkStatus();
    }
    ASSIGN_OR_RETURN(const std::vector<std::string> names,
                     fs_->List(options_.out));
    for (const std::string& name : names) {
      if (IsShard(name)) {
        return keep(name, "is not part of a dataset that tokenize made");
      }
    }
    return absl::OkStatus();
  }

  // Whether the entry is one of `dilococtl data index`, which knows no
  // tokenizer and counts documents only in a Megatron index.
  bool IsIndexed(const DatasetManifest& manifest,
                 const DatasetManifest::Shard& shard) const {
    const std::string stem = shard.file.substr(0, shard.file.rfind('.'));
    return manifest.tokenizer.empty() &&
           ((shard.documents == 0 && shard.tokens > 0) ||
            fs_->Exists(InOut(stem + ".idx")));
  }

  static bool IsShard(const std::string& name) {
    return name == "valid.bin" || MatchesPattern("train-*.bin", name);
  }

  absl::Status OpenShards() {
    std::vector<DatasetManifest::Shard>& entries = state_.dataset.shards;
    if (entries.empty()) {
      RETURN_IF_ERROR(RemoveLeftShards());
      for (uint64_t part = 0; part < options_.parts; ++part) {
        entries.emplace_back();
        entries.back().file = absl::StrCat("train-", part, ".bin");
        entries.back().split = "train";
      }
      if (options_.valid_every > 0) {
        entries.emplace_back();
        entries.back().file = "valid.bin";
        entries.back().split = "valid";
      }
    }
    const int width = state_.dataset.dtype == TokenFormat::kUint32 ? 4 : 2;
    for (const DatasetManifest::Shard& entry : entries) {
      RETURN_IF_ERROR(CheckOpenFileLimit(entries.size()));
      absl::StatusOr<std::unique_ptr<ShardWriter>> shard =
          ShardWriter::Create(fs_, options_.out, entry, width);
      if (!shard.ok() && entry.file_bytes > 0) {
        return WithContext(
            shard.status(),
            absl::StrCat("the unfinished work cannot be resumed (remove ",
                         InOut(kUnfinishedName), " to begin again)"));
      }
      RETURN_IF_ERROR(shard.status());
      shards_.push_back(*std::move(shard));
    }
    return absl::OkStatus();
  }

  // Of a run that was killed before it saved anything.
  absl::Status RemoveLeftShards() {
    ASSIGN_OR_RETURN(const std::vector<std::string> names,
                     fs_->List(options_.out));
    for (const std::string& name : names) {
      if (MatchesPattern("train-*.bin.tmp", name) || name == "valid.bin.tmp") {
        RETURN_IF_ERROR(fs_->Remove(InOut(name)));
      }
    }
    return absl::OkStatus();
  }

  absl::Status OpenInput() {
    MutexLock lock(&read_mutex_);
    input_ = state_.input;
    input_has_text_ =
        state_.place.bytes > 0 ||
        (options_.form == DocumentForm::kFiles && state_.place.lines > 0);
    return OpenNext(state_.place);
  }

  absl::Status OpenNext(const TextPlace& place)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(read_mutex_) {
    ASSIGN_OR_RETURN(reader_, DocumentReader::Open(fs_, options_.in[input_],
                                                   options_, place));
    return absl::OkStatus();
  }

  // One thread's part of the work.
  void Work() {
    Chunk chunk;
    while (ReadChunk(&chunk)) {
      Encode(chunk);
      if (!WriteInTurn(chunk)) return;
    }
  }

  // False when there is no more.
  bool ReadChunk(Chunk* chunk) {
    MutexLock lock(&read_mutex_);
    if (!reader_.has_value()) return false;
    *chunk = Chunk();
    chunk->number = chunks_++;
    chunk->path = reader_->path();
    chunk->form = reader_->form();
    chunk->note = reader_->note();
    bool more = true;
    for (uint64_t size = 0; more && size < options_.chunk_bytes;) {
      DocumentRecord record;
      const absl::StatusOr<bool> next = reader_->Next(&record);
      chunk->status = next.status();
      more = next.ok() && *next;
      size += record.content.empty() ? sizeof(Document) : record.content.size();
      size += record.ids.size() * sizeof(int64_t);
      if (more) chunk->records.push_back(std::move(record));
    }
    chunk->place = reader_->place();
    chunk->read = before_[input_] + reader_->position();
    if (!more) {
      reader_.reset();
      chunk->place = {};
      ++input_;
      if (chunk->status.ok() && input_ < options_.in.size()) {
        chunk->status = OpenNext({});
      }
    }
    chunk->input = input_;
    return true;
  }

  void Encode(Chunk& chunk) const {
    for (DocumentRecord& record : chunk.records) {
      chunk.documents.push_back(encoder_.Encode(std::move(record), chunk.form));
    }
  }

  // False when the work is to end, because of this chunk or one before it.
  bool WriteInTurn(const Chunk& chunk) {
    MutexLock lock(&write_mutex_);
    while (status_.ok() && written_ != chunk.number) turn_.Wait(&write_mutex_);
    if (status_.ok()) status_ = Write(chunk);
    ++written_;
    turn_.SignalAll();
    return status_.ok() && !IsFull();
  }

  bool IsFull() const {
    return options_.max_tokens > 0 &&
           state_.progress.tokens >= options_.max_tokens;
  }

  absl::Status Write(const Chunk& chunk)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(write_mutex_) {
    TokenizeOptions::Progress& progress = state_.progress;
    encoder_.NoteOfReader(chunk.path, chunk.note);
    for (const Document& document : chunk.documents) {
      if (IsFull()) break;
      ASSIGN_OR_RETURN(const bool used, encoder_.Admit(chunk.path, document));
      input_has_text_ |= used;
      if (used) RETURN_IF_ERROR(Append(document));
    }
    progress.skipped = encoder_.skipped();
    if (IsFull()) {
      options_.on_progress(progress);
      return absl::OkStatus();
    }
    RETURN_IF_ERROR(chunk.status);
    if (chunk.input != state_.input) EndInput(chunk.path);
    progress.file = chunk.path;
    progress.read = chunk.read;
    progress.all = size_known_ ? all_bytes_ : 0;
    options_.on_progress(progress);
    state_.input = chunk.input;
    state_.place = chunk.place;
    // Behind the last one there is only publishing left.
    return chunk.input < options_.in.size() ? SaveNowAndThen()
                                            : absl::OkStatus();
  }

  void EndInput(const std::string& path) {
    if (!input_has_text_) options_.on_note(path + kNoTextNote);
    encoder_.EndInput(path);
    input_has_text_ = false;
  }

  // Returns how many of the `left` tokens of a document go to one shard.
  // Continuous text may be a single document, so the shards share it in
  // stretches. These grow with the text so far, up to whole passages, so that a
  // short text reaches every shard and a long one is seldom cut.
  size_t NextStretch(const Document& document, size_t left) const {
    constexpr uint64_t kShortestStretch = 128;
    constexpr uint64_t kStretchesPerShard = 8;
    const uint64_t turn = std::max(options_.parts, options_.valid_every);
    if (document.form != DocumentForm::kContinuous || turn == 1 ||
        (!document.is_passage && options_.in.size() >= turn))
      return left;
    const uint64_t stretch = std::max(
        kShortestStretch, state_.progress.tokens / turn / kStretchesPerShard);
    return left / std::max<uint64_t>(1, left / stretch);
  }

  absl::Status Append(const Document& document)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(write_mutex_) {
    if (document.has_separator_inside) ++state_.dataset.documents_with_eos;
    absl::Span<const int32_t> ids = document.ids;
    uint64_t bytes = document.text_bytes;
    while (!ids.empty() && !IsFull()) {
      const size_t tokens = NextStretch(document, ids.size());
      const uint64_t share = bytes * tokens / ids.size();
      RETURN_IF_ERROR(AppendToNextShard(ids.first(tokens), share));
      ids.remove_prefix(tokens);
      bytes -= share;
    }
    return absl::OkStatus();
  }

  absl::Status AppendToNextShard(absl::Span<const int32_t> ids,
                                 uint64_t text_bytes)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(write_mutex_) {
    TokenizeOptions::Progress& progress = state_.progress;
    ++progress.documents;
    progress.text_bytes += text_bytes;
    progress.tokens += ids.size();
    const bool valid = options_.valid_every > 0 &&
                       progress.documents % options_.valid_every == 0 &&
                       (options_.valid_tokens == 0 ||
                        shards_.back()->tokens() < options_.valid_tokens);
    ShardWriter& shard =
        valid ? *shards_.back() : *shards_[state_.training++ % options_.parts];
    return shard.Append(ids, text_bytes);
  }

  // First behind the first chunk, so that nobody waits to find the disk full.
  absl::Status SaveNowAndThen() ABSL_EXCLUSIVE_LOCKS_REQUIRED(write_mutex_) {
    const Instant begin = Clock::Real()->Now();
    if (from_standard_input_ || begin < next_save_) return absl::OkStatus();
    RETURN_IF_ERROR(SaveShards());
    RETURN_IF_ERROR(
        WriteFileAtomic(fs_, InOut(kUnfinishedName), UnfinishedToJson(state_)));
    if (options_.save_every > absl::ZeroDuration()) {
      const Instant now = Clock::Real()->Now();
      next_save_ = now + std::max(options_.save_every, 20 * (now - begin));
    }
    return absl::OkStatus();
  }

  absl::Status SaveShards() {
    for (size_t i = 0; i < shards_.size(); ++i) {
      ASSIGN_OR_RETURN(state_.dataset.shards[i], shards_[i]->Save());
    }
    return absl::OkStatus();
  }

  absl::Status Finish() {
    RETURN_IF_ERROR(SaveShards());
    for (const DatasetManifest::Shard& shard : state_.dataset.shards) {
      state_.dataset.vocab =
          std::max(state_.dataset.vocab, uint64_t{shard.max_id} + 1);
    }
    // From here on files of two datasets lie there, until there is a manifest.
    state_.replaced = shards_before_;
    for (const DatasetManifest::Shard& shard : state_.dataset.shards) {
      state_.replaced.push_back(shard.file);
    }
    for (const auto& [name, content] : tokenizer_files_) {
      if (!fs_->Exists(InOut(name))) state_.replaced.push_back(name);
    }
    const std::string unfinished = InOut(kUnfinishedName);
    RETURN_IF_ERROR(WriteFileAtomic(fs_, unfinished, UnfinishedToJson(state_)));
    const std::string path = InOut(kManifestName);
    if (fs_->Exists(path)) RETURN_IF_ERROR(fs_->Remove(path));
    RETURN_IF_ERROR(fs_->SyncDir(options_.out));
    for (const auto& [name, content] : tokenizer_files_) {
      RETURN_IF_ERROR(WriteFileAtomic(fs_, InOut(name), content));
    }
    for (const auto& shard : shards_) RETURN_IF_ERROR(shard->Publish());
    // A shard of the dataset before would be taken for one of this.
    for (const std::string& file : shards_before_) {
      if (state_.dataset.Find(file) == nullptr && fs_->Exists(InOut(file))) {
        RETURN_IF_ERROR(fs_->Remove(InOut(file)));
      }
    }
    RETURN_IF_ERROR(WriteFileAtomic(fs_, path, ManifestToJson(state_.dataset)));
    return fs_->Remove(unfinished);
  }

  FileSystem* const fs_;
  const Tokenizer& tokenizer_;
  const TokenizeOptions& options_;
  DocumentEncoder encoder_;
  const std::optional<int32_t> separator_ = encoder_.separator();
  const int32_t vocab_ = encoder_.vocab();
  std::vector<std::pair<std::string, std::string>> tokenizer_files_;
  std::vector<uint64_t> before_;            // Bytes of the inputs before each.
  std::vector<std::string> shards_before_;  // Of the dataset that is in OUT.
  uint64_t all_bytes_ = 0;
  bool size_known_ = true;
  bool from_standard_input_ = false;
  bool has_added_tokens_ = false;  // By the tokenizer's companions.

  Mutex read_mutex_;
  std::optional<DocumentReader> reader_ ABSL_GUARDED_BY(read_mutex_);
  uint64_t input_ ABSL_GUARDED_BY(read_mutex_) = 0;
  uint64_t chunks_ ABSL_GUARDED_BY(read_mutex_) = 0;

  // While threads work, what follows belongs to who has the turn.
  Mutex write_mutex_;
  CondVar turn_;
  uint64_t written_ ABSL_GUARDED_BY(write_mutex_) = 0;  // Chunks.
  absl::Status status_ ABSL_GUARDED_BY(write_mutex_);
  Unfinished state_;
  bool input_has_text_ = false;
  std::vector<std::unique_ptr<ShardWriter>> shards_;
  Instant next_save_ = absl::ZeroDuration();
};

}  // namespace

absl::StatusOr<DatasetManifest> Tokenize(FileSystem* fs,
                                         const Tokenizer& tokenizer,
                                         const TokenizeOptions& options) {
  return Job(fs, tokenizer, options).Run();
}

}  // namespace diloco
