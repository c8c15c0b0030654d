#include "worker/update/checkpoint.h"

#include <algorithm>
#include <cstring>
#include <memory>
#include <tuple>
#include <type_traits>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/json_integer.h"
#include "common/base/json_text.h"
#include "common/base/little_endian.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/wire/value_fields.h"
#include "nlohmann/json.hpp"
#include "worker/update/host_copy.h"

namespace diloco {

// These names, and those of an UpdateValue, are keys on disk. Never change one.
DILOCO_FIELDS(Window, round, base_version, steps_done, tokens, steps, loss_sum,
              losses, lr_sum, last, progress, progress_step, grad_norm_sum,
              overlap, merge_lead, eager);
DILOCO_FIELDS(WorkTotals, tokens, skipped_steps, train_seconds,
              transfer_seconds, wait_seconds, bytes_sent, bytes_received);
DILOCO_FIELDS(SharePart, name, elements, first, count);

namespace {

using nlohmann::json;

constexpr char kMagic[] = "DILOCKPT";
constexpr char kRecordSuffix[] = ".record";
constexpr uint32_t kFormat = 2;
// Format 3 has shares without parts.
constexpr uint32_t kWithShares = 4;
constexpr size_t kPrefixBytes = 16;
constexpr size_t kDigestBytes = 32;

json ToJson(absl::Span<const Stretch> stretches) {
  json out = json::array();
  for (const Stretch& stretch : stretches) {
    out.push_back({stretch.begin, stretch.version, stretch.round});
  }
  return out;
}

json ToJson(const Digest& digest) { return digest.ToHex(); }
json ToJson(const std::string& text) { return text; }
json ToJson(Codec codec) { return CodecName(codec); }

json MembersToJson(const auto& listed) {
  json out;
  ForEachMember(listed, [&]<typename T>(const char* key, const T& member) {
    if constexpr (std::is_arithmetic_v<T>) {
      out[key] = member;
    } else {
      out[key] = ToJson(member);
    }
  });
  return out;
}

json ToJson(const SpooledUpdate& spooled) {
  json out = MembersToJson(spooled.value);
  out["file"] = spooled.file;
  out["round"] = spooled.round;
  return out;
}

json ToJson(const CheckpointHeader& header,
            absl::Span<const NamedBuffer> buffers) {
  json out = {
      {"sequence", header.sequence},
      {"run", header.run},
      {"lineage", ToHex(header.lineage)},
      {"settings_digest", header.settings_digest.ToHex()},
      {"layout_digest", header.layout_digest.ToHex()},
      {"fragments", json::array()},
      {"data_cursor", header.data_cursor},
      {"inner_steps", header.inner_steps},
      {"optimizer_steps", header.optimizer_steps},
      {"ramp_steps_left", header.ramp_steps_left},
      {"totals", MembersToJson(header.totals)},
  };
  if (header.step_seconds > 0) out["step_seconds"] = header.step_seconds;
  if (header.local.progress.has_value()) {
    out["progress"] = *header.local.progress;
  }
  for (size_t i = 0; i < header.local.fragments.size(); ++i) {
    const HeldFragment& fragment = header.local.fragments[i];
    json one = {{"window", MembersToJson(fragment.window)},
                {"ahead", MembersToJson(fragment.ahead)},
                {"stretches", ToJson(fragment.stretches)}};
    // The format has a flag in each window instead of the fragment's state.
    one["window"]["delivered"] = fragment.delivered();
    one["ahead"]["delivered"] = false;
    if (fragment.version.has_value()) one["version"] = *fragment.version;
    if (i < header.spooled.size() && header.spooled[i].has_value()) {
      one["spooled"] = ToJson(*header.spooled[i]);
    }
    out["fragments"].push_back(std::move(one));
  }
  for (const ShareIndex::Share& share : header.shares.shares) {
    out["shares"].push_back(
        {{"ranges", share.ranges}, {"digest", share.digest.ToHex()}});
    for (const SharePart& part : share.parts) {
      out["shares"].back()["parts"].push_back(MembersToJson(part));
    }
  }
  if (out.contains("shares")) out["share_buffers"] = header.shares.buffers;
  out["buffers"] = json::array();
  for (const NamedBuffer& buffer : buffers) {
    out["buffers"].push_back(
        {{"name", buffer.first}, {"elements", buffer.second.size()}});
  }
  return out;
}

absl::StatusOr<Digest> DigestField(const json& in, const char* key) {
  return Digest::FromHex(in.at(key).get<std::string>());
}

// nlohmann's exceptions end in ParseHeader, also those of the functions here.

// Those of older checkpoints were not written.
std::vector<Stretch> StretchesFrom(const json& in) {
  std::vector<Stretch> stretches;
  if (!in.contains("stretches")) return stretches;
  for (const json& stretch : in["stretches"]) {
    stretches.push_back({IntegerOf(stretch.at(0)), IntegerOf(stretch.at(1)),
                         IntegerOf(stretch.at(2))});
  }
  return stretches;
}

ShareRanges RangesFrom(const json& in) {
  ShareRanges ranges;
  for (const json& range : in) {
    ranges.emplace_back(IntegerOf<int64_t>(range.at(0)),
                        IntegerOf<int64_t>(range.at(1)));
  }
  return ranges;
}

template <typename T>
absl::Status ReadMember(const json& in, const char* key, T& member) {
  if constexpr (std::is_same_v<T, Digest>) {
    ASSIGN_OR_RETURN(member, DigestField(in, key));
  } else if constexpr (std::is_same_v<T, Codec>) {
    ASSIGN_OR_RETURN(member, ParseCodec(in.at(key).get<std::string>()));
  } else if constexpr (std::is_same_v<T, std::vector<Stretch>>) {
    member = StretchesFrom(in);
  } else if constexpr (std::is_integral_v<T> && !std::is_same_v<T, bool>) {
    if (in.contains(key)) member = IntegerOf<T>(in[key]);
  } else {
    member = in.value(key, member);
  }
  return absl::OkStatus();
}

// Every release wrote the `required` keys. Members that were added since keep
// their defaults if their keys are missing.
absl::Status ReadMembers(const json& in, auto& listed,
                         std::initializer_list<const char*> required) {
  for (const char* key : required) std::ignore = in.at(key);
  absl::Status status;
  ForEachMember(listed, [&](const char* key, auto& member) {
    status.Update(ReadMember(in, key, member));
  });
  return status;
}

absl::Status ReadWindow(const json& in, Window& window) {
  return ReadMembers(in, window,
                     {"round", "base_version", "steps_done", "tokens", "steps",
                      "loss_sum", "losses", "delivered"});
}

absl::Status ReadSpooled(const json& in, SpooledUpdate& spooled) {
  spooled.file = in.at("file").get<std::string>();
  spooled.round = IntegerOf(in.at("round"));
  return ReadMembers(in, spooled.value,
                     {"base_version", "bytes", "tokens", "steps", "loss"});
}

absl::Status AddFragment(const json& in, CheckpointHeader& header) {
  HeldFragment fragment;
  if (in.contains("version")) fragment.version = IntegerOf(in["version"]);
  RETURN_IF_ERROR(ReadWindow(in.at("window"), fragment.window));
  if (in["window"]["delivered"].get<bool>())
    fragment.state = SyncState::kAccepted;
  if (in.contains("ahead"))
    RETURN_IF_ERROR(ReadWindow(in["ahead"], fragment.ahead));
  fragment.stretches = StretchesFrom(in);
  header.local.fragments.push_back(fragment);
  header.spooled.emplace_back();
  if (in.contains("spooled")) {
    RETURN_IF_ERROR(
        ReadSpooled(in["spooled"], header.spooled.back().emplace()));
  }
  return absl::OkStatus();
}

absl::StatusOr<CheckpointHeader> FromJson(const json& in) {
  CheckpointHeader header;
  header.sequence = IntegerOf(in.at("sequence"));
  header.run = in.at("run").get<std::string>();
  ASSIGN_OR_RETURN(header.lineage,
                   FromHex(in.at("lineage").get<std::string>()));
  ASSIGN_OR_RETURN(header.settings_digest, DigestField(in, "settings_digest"));
  ASSIGN_OR_RETURN(header.layout_digest, DigestField(in, "layout_digest"));
  for (const json& fragment : in.at("fragments"))
    RETURN_IF_ERROR(AddFragment(fragment, header));
  if (in.contains("progress")) {
    header.local.progress = in["progress"].get<double>();
  }
  header.data_cursor = IntegerOf(in.at("data_cursor"));
  header.inner_steps = IntegerOf(in.at("inner_steps"));
  header.optimizer_steps = IntegerOf(in.at("optimizer_steps"));
  header.ramp_steps_left = IntegerOf<uint32_t>(in.at("ramp_steps_left"));
  if (in.contains("step_seconds")) {
    header.step_seconds = in["step_seconds"].get<double>();
  }
  header.shares.buffers = in.value("share_buffers", std::vector<std::string>());
  for (const json& share : in.value("shares", json::array())) {
    ASSIGN_OR_RETURN(const Digest digest, DigestField(share, "digest"));
    header.shares.shares.push_back({RangesFrom(share.at("ranges")), digest});
    for (const json& part : share.value("parts", json::array())) {
      RETURN_IF_ERROR(
          ReadMembers(part, header.shares.shares.back().parts.emplace_back(),
                      {"name", "elements", "first", "count"}));
    }
  }
  if (in.contains("totals")) {
    RETURN_IF_ERROR(ReadMembers(
        in["totals"], header.totals,
        {"tokens", "skipped_steps", "train_seconds", "transfer_seconds",
         "wait_seconds", "bytes_sent", "bytes_received"}));
  }
  return header;
}

struct ParsedHeader {
  CheckpointHeader header;
  std::vector<std::pair<std::string, uint64_t>> buffers;
};

absl::StatusOr<ParsedHeader> ParseHeader(const std::string& text) {
  RETURN_IF_ERROR(WithContext(CheckJsonText(text), "header"));
  try {
    const json in = json::parse(text);
    ParsedHeader parsed;
    ASSIGN_OR_RETURN(parsed.header, FromJson(in));
    for (const json& buffer : in.at("buffers")) {
      parsed.buffers.push_back({buffer.at("name").get<std::string>(),
                                IntegerOf(buffer.at("elements"))});
    }
    return parsed;
  } catch (const json::exception& error) {
    return absl::DataLossError(absl::StrCat("header: ", error.what()));
  }
}

absl::StatusOr<std::string> ReadBytes(const ReadableFile& file, uint64_t offset,
                                      uint64_t size) {
  std::string bytes(size, '\0');
  RETURN_IF_ERROR(file.ReadAt(offset, absl::MakeSpan(bytes)));
  return bytes;
}

absl::StatusOr<Checkpoint> Read(FileSystem* fs, const std::string& path) {
  ASSIGN_OR_RETURN(const std::shared_ptr<ReadableFile> file,
                   fs->OpenForRead(path));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  ASSIGN_OR_RETURN(const std::string prefix,
                   ReadBytes(*file, 0, std::min(size, kPrefixBytes)));
  if (size < kPrefixBytes + kDigestBytes || !absl::StartsWith(prefix, kMagic)) {
    return absl::DataLossError("not a checkpoint file");
  }
  const uint32_t format = LoadLe<uint32_t>(&prefix[8]);
  if (format < kFormat || format > kWithShares) {
    return absl::FailedPreconditionError(absl::StrCat(
        "format ", format, ", this build reads ", kFormat, " to ", kWithShares,
        ": use the build that wrote it, or another scratch directory to join "
        "afresh"));
  }
  const uint64_t end = size - kDigestBytes;
  ASSIGN_OR_RETURN(const std::string stored,
                   ReadBytes(*file, end, kDigestBytes));
  ASSIGN_OR_RETURN(const Digest found, BlockDigestOfFile(*file, end));
  if (found.ToBytes() != stored) {
    return absl::DataLossError("digest does not match");
  }
  uint64_t offset = kPrefixBytes + LoadLe<uint32_t>(&prefix[12]);
  if (offset > end) return absl::DataLossError("header longer than the file");
  ASSIGN_OR_RETURN(const std::string text,
                   ReadBytes(*file, kPrefixBytes, offset - kPrefixBytes));
  ASSIGN_OR_RETURN(ParsedHeader parsed, ParseHeader(text));
  Checkpoint checkpoint;
  checkpoint.header = std::move(parsed.header);
  for (const auto& [name, elements] : parsed.buffers) {
    if (elements > (end - offset) / sizeof(float)) {
      return absl::DataLossError(
          absl::StrCat("buffer ", name, " is cut short"));
    }
    const auto read = [file, offset](int64_t first, absl::Span<float> out) {
      return file->ReadAt(
          offset + first * sizeof(float),
          {reinterpret_cast<char*>(out.data()), out.size() * sizeof(float)});
    };
    checkpoint.buffers.emplace_back(name, Values(elements, read));
    offset += elements * sizeof(float);
  }
  return checkpoint;
}

std::string Preamble(const CheckpointHeader& header,
                     absl::Span<const NamedBuffer> buffers) {
  const std::string text = ToJson(header, buffers).dump();
  std::string prefix(kMagic, 8);
  AppendLe<uint32_t>(&prefix,
                     header.shares.shares.empty() ? kFormat : kWithShares);
  AppendLe<uint32_t>(&prefix, static_cast<uint32_t>(text.size()));
  return prefix + text;
}

absl::StatusOr<std::shared_ptr<WritableFile>> WriteUnsynced(
    FileSystem* fs, const std::string& path, const CheckpointHeader& header,
    absl::Span<const NamedBuffer> buffers) {
  ASSIGN_OR_RETURN(std::shared_ptr<WritableFile> file, fs->OpenForWrite(path));
  RETURN_IF_ERROR(file->Truncate(0));
  BlockDigester digester;
  const auto put = [&](absl::string_view bytes) -> absl::Status {
    RETURN_IF_ERROR(file->WriteAt(digester.bytes(), bytes));
    digester.Update(bytes);
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(put(Preamble(header, buffers)));
  for (const NamedBuffer& buffer : buffers) {
    RETURN_IF_ERROR(AppendSparse(buffer.second, *file, digester));
  }
  RETURN_IF_ERROR(put(digester.Finish().ToBytes()));
  return file;
}

// "checkpoint-000012.ckpt" gives 12; 0 for any other name.
uint64_t SequenceOf(const std::string& name) {
  uint64_t sequence = 0;
  if (!absl::StartsWith(name, "checkpoint-") ||
      !absl::EndsWith(name, ".ckpt")) {
    return 0;
  }
  for (const char c : name.substr(11, name.size() - 16)) {
    if (c < '0' || c > '9' || sequence > (1ull << 58)) return 0;
    sequence = sequence * 10 + static_cast<uint64_t>(c - '0');
  }
  return sequence;
}

}  // namespace

CheckpointStore::CheckpointStore(FileSystem* fs, std::string dir,
                                 ShareHolders* holders)
    : fs_(fs), dir_(std::move(dir)), holders_(holders) {}

std::string CheckpointStore::Path(uint64_t sequence) const {
  return JoinPath(
      dir_, absl::StrCat("checkpoint-", absl::Dec(sequence, absl::kZeroPad6),
                         ".ckpt"));
}

absl::Status CheckpointStore::Write(CheckpointHeader header,
                                    absl::Span<const NamedBuffer> buffers) {
  return Prepare(std::move(header), buffers)();
}

bool CheckpointStore::Copy(std::vector<NamedBuffer>& buffers) {
  std::vector<Values> all;
  uint64_t bytes = 0;
  for (const NamedBuffer& buffer : buffers) {
    all.push_back(buffer.second);
    bytes += sizeof(float) * buffer.second.size();
  }
  if (holders_ != nullptr ? !holders_->HasRoomForCopies()
                          : bytes > RoomForCopyBytes()) {
    if (!std::exchange(warned_of_memory_, true)) {
      DILOCO_LOG(WARNING) << "there is too little free memory for a copy of "
                             "the state, so training waits for checkpoints";
    }
    return false;
  }
  absl::StatusOr<std::vector<Values>> copies = CopyToHost(all);
  // Writing meets an error of reading again, and reports it.
  if (!copies.ok()) return false;
  for (size_t i = 0; i < buffers.size(); ++i) {
    buffers[i].second = std::move((*copies)[i]);
  }
  return true;
}

CheckpointStore::Commit CheckpointStore::Prepare(
    CheckpointHeader header, absl::Span<const NamedBuffer> buffers,
    bool from_copy) {
  const absl::StatusOr<uint64_t> fallback = Fallback();
  if (!fallback.ok()) return [failure = fallback.status()] { return failure; };
  header.sequence = next_sequence_++;
  std::vector<uint64_t> kept = foreign_;
  kept.push_back(*fallback);
  kept.push_back(header.sequence);
  const std::vector<std::string> shared =
      holders_ != nullptr ? holders_->buffers() : std::vector<std::string>();
  const auto own = std::make_shared<std::vector<NamedBuffer>>();
  for (const NamedBuffer& buffer : buffers) {
    if (std::ranges::count(shared, buffer.first) == 0) own->push_back(buffer);
  }
  from_copy = from_copy && Copy(*own);
  const std::string temp = JoinPath(dir_, "checkpoint.tmp");
  using File = absl::StatusOr<std::shared_ptr<WritableFile>>;
  ShareHolders::Pending pending = [] { return ShareIndex(); };
  if (holders_ != nullptr)
    pending = holders_->Write(header.sequence, kept, from_copy);
  std::function<File()> write = [this, temp, header, own, kept,
                                 pending]() mutable -> File {
    // This frees a copy as soon as it is written.
    const std::vector<NamedBuffer> values = std::move(*own);
    const absl::Status removed = RemoveAllBut(kept);
    absl::StatusOr<ShareIndex> shares = pending();
    if (!shares.ok()) {
      kept.pop_back();
      RemoveAllBut(kept).IgnoreError();
      return shares.status();
    }
    RETURN_IF_ERROR(removed);
    header.shares = *std::move(shares);
    return WriteUnsynced(fs_, temp, header, values);
  };
  if (!from_copy) write = [file = write()] { return file; };
  return [this, temp, sequence = header.sequence, write] {
    const File file = write();
    const absl::Status written = file.ok() ? (*file)->Sync() : file.status();
    // Half a checkpoint must not keep the disk full.
    if (!written.ok()) fs_->Remove(temp).IgnoreError();
    if (absl::IsResourceExhausted(written)) foreign_.clear();
    RETURN_IF_ERROR(written);
    RETURN_IF_ERROR(fs_->Rename(temp, Path(sequence)));
    RETURN_IF_ERROR(fs_->SyncDir(dir_));
    good_sequence_ = sequence;
    return absl::OkStatus();
  };
}

absl::StatusOr<uint64_t> CheckpointStore::Fallback() const {
  if (good_sequence_ != 0) return good_sequence_;
  ASSIGN_OR_RETURN(const std::vector<uint64_t> sequences, NewestFirst());
  return sequences.empty() ? 0 : sequences[0];
}

absl::StatusOr<Checkpoint> CheckpointStore::Load(uint64_t sequence) const {
  ASSIGN_OR_RETURN(Checkpoint checkpoint, Read(fs_, Path(sequence)));
  ASSIGN_OR_RETURN(
      const std::vector<NamedBuffer> joined,
      JoinShares(fs_, dir_, sequence, checkpoint.header.shares, holders_));
  checkpoint.buffers.insert(checkpoint.buffers.end(), joined.begin(),
                            joined.end());
  return checkpoint;
}

absl::StatusOr<std::vector<uint64_t>> CheckpointStore::NewestFirst() const {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, fs_->List(dir_));
  std::vector<uint64_t> sequences;
  for (const std::string& name : names) {
    if (SequenceOf(name) > 0) sequences.push_back(SequenceOf(name));
  }
  std::sort(sequences.rbegin(), sequences.rend());
  return sequences;
}

absl::Status CheckpointStore::RemoveAllBut(
    const std::vector<uint64_t>& kept) const {
  ASSIGN_OR_RETURN(const std::vector<uint64_t> sequences, NewestFirst());
  for (const uint64_t sequence : sequences) {
    if (std::ranges::count(kept, sequence) == 0)
      RETURN_IF_ERROR(fs_->Remove(Path(sequence)));
  }
  RemoveSharesExcept(fs_, dir_, kept);
  return absl::OkStatus();
}

CheckpointStore::Commit CheckpointStore::PrepareRecord(
    uint32_t fragment, CheckpointHeader header) const {
  header.sequence = next_sequence_;
  return [fs = fs_,
          path =
              JoinPath(dir_, absl::StrCat("update-", fragment, kRecordSuffix)),
          content = Preamble(header, {})] {
    return WriteFileAtomic(fs, path, content + BlockDigest(content).ToBytes());
  };
}

absl::StatusOr<std::optional<CheckpointHeader>>
CheckpointStore::LoadRecordAfter(uint64_t sequence,
                                 const std::string& lineage) {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, fs_->List(dir_));
  std::optional<CheckpointHeader> newest;
  for (const std::string& name : names) {
    if (!absl::EndsWith(name, kRecordSuffix)) continue;
    const absl::StatusOr<Checkpoint> record = Read(fs_, JoinPath(dir_, name));
    if (!record.ok()) {
      DILOCO_LOG(WARNING) << "an update record is damaged, so only the "
                             "optimiser state is restored file="
                          << JoinPath(dir_, name) << " error=\""
                          << record.status().message() << "\"";
      if (!newest.has_value()) newest.emplace();
      continue;
    }
    const CheckpointHeader& header = record->header;
    next_sequence_ = std::max(next_sequence_, header.sequence);
    if (header.lineage == lineage && header.sequence > sequence &&
        (!newest.has_value() || header.inner_steps > newest->inner_steps)) {
      newest = header;
    }
  }
  return newest;
}

absl::StatusOr<std::optional<Checkpoint>> CheckpointStore::LoadNewest() {
  ASSIGN_OR_RETURN(const std::vector<uint64_t> sequences, NewestFirst());
  for (const uint64_t sequence : sequences) {
    next_sequence_ = std::max(next_sequence_, sequence + 1);
    absl::StatusOr<Checkpoint> checkpoint = Load(sequence);
    if (checkpoint.ok()) {
      good_sequence_ = sequence;
      return std::optional<Checkpoint>(*std::move(checkpoint));
    }
    if (absl::IsFailedPrecondition(checkpoint.status())) {
      return WithContext(checkpoint.status(), Path(sequence));
    }
    DILOCO_LOG(WARNING) << "skipping a damaged checkpoint file="
                        << Path(sequence) << " error=\""
                        << checkpoint.status().message() << "\"";
  }
  RETURN_IF_ERROR(FindForeignShares());
  return std::optional<Checkpoint>();
}

absl::Status CheckpointStore::FindForeignShares() {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, fs_->List(dir_));
  for (const std::string& name : names) {
    const uint64_t sequence = SequenceOfShare(name);
    // An island leaves two checkpoints at most. Later shares are from crashes.
    if (sequence == 0 || foreign_.size() == 2 ||
        std::ranges::count(foreign_, sequence) > 0 ||
        fs_->Exists(Path(sequence)) ||
        fs_->Exists(SharePath(dir_, sequence, 0)))
      continue;
    foreign_.push_back(sequence);
    next_sequence_ = std::max(next_sequence_, sequence + 1);
  }
  if (!foreign_.empty()) {
    DILOCO_LOG(WARNING)
        << "the scratch directory has an island's shares but not their "
           "checkpoint, so the optimiser starts afresh; if rank 0 was on "
           "another node, stop the island and start rank 0 there; the shares "
           "are kept until the next start, unless a disk fills up dir="
        << dir_;
  }
  return absl::OkStatus();
}

}  // namespace diloco
