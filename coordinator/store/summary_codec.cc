// Plain structs are copied as they lie in memory, and the others member by
// member. The file ends with a digest of its content and of the release.
#include "coordinator/store/summary_codec.h"

#include <cstring>
#include <tuple>
#include <type_traits>

#include "absl/strings/str_cat.h"
#include "common/base/version.h"
#include "coordinator/store/fact_codec.h"

namespace diloco {
namespace summary_codec {
namespace {

// Raise it when a struct in the summary changes, or what Evolve makes of a
// record.
constexpr int kLayout = 16;

// A structured binding must name every member, so a new one fails to compile.
#define DILOCO_MEMBERS(Type, ...) \
  auto Members(Type& value) {     \
    auto& [__VA_ARGS__] = value;  \
    return std::tie(__VA_ARGS__); \
  }
DILOCO_MEMBERS(JournalSummary, end, state, facts, known_files, history)
DILOCO_MEMBERS(VersionHistory, evaluations, made, under_way, workers, settings,
               first_tokens, sources, trunk)
DILOCO_MEMBERS(VersionHistory::Made, fragment, version, folded_tokens, loss,
               settings, members, source_tokens, round, mid_sync)
DILOCO_MEMBERS(State, run, lineage, past_lineages, settings_digest, settings,
               layout_digest, epoch, boot_nonce, revision, workers, fragments,
               folded_tokens, started, paused, pause_reason, guard, kept, data,
               stop_after_round, stop_reason, finished, finish_reason, eval,
               last_eval, evaluated_until, abandoned_evals, parts, released,
               newest, overlap_share)
DILOCO_MEMBERS(SettingsState, revision, accepted, in_force, applied, former,
               progress_floor, schedule_from, schedule_restarts, restart_due,
               before_cooldown)
DILOCO_MEMBERS(GuardState, vocab, expected_workers, workers, texts, first_loss,
               risen, good_version, restart, mix_change, rate_raised_at,
               alarmed, dismissed)
DILOCO_MEMBERS(WorkerState, membership, session, previous_session,
               replaced_session, attempt, blank_attempts, peer, draining,
               refusal, rounds_folded, fragment_tokens, tokens_folded, data_end,
               departed_at, data, stages, rounds_missed, validation,
               data_digest)
DILOCO_MEMBERS(KeptModels, every, last, lasting, moving, rounds, best)
DILOCO_MEMBERS(KeptModel, model, reasons)
DILOCO_MEMBERS(ModelVersion, version, fragments, round)
DILOCO_MEMBERS(DataStage, begin, seq_len, seed, sources, exact)
DILOCO_MEMBERS(StageSource, name, weight, id, sequences, files)
DILOCO_MEMBERS(LeasedData, files, grants, end, settled, revoked, pieces)
DILOCO_MEMBERS(DataGrant, first, ranges)
DILOCO_MEMBERS(DataState, window_tokens, files, mixed, returned, folded,
               trained_files, sources, shards)
DILOCO_MEMBERS(FragmentState, version, digest, former, last_round, first_round,
               due_step, folded_tokens, voids, windows, norms, open, folding,
               last_committed, last_refused, seen, norm_history, highest_norm,
               refused_rounds, withdrawn, momentum_length, undone_rounds)
DILOCO_MEMBERS(OpenRound, round, base_version, steps, leases, late, committed,
               refused, deadline, reason, parts)
DILOCO_MEMBERS(Lease, worker, steps, tokens, carried_tokens, progress,
               progress_step, window_steps, overlap, turn_steps)
DILOCO_MEMBERS(SeenUpdate, digest, round, worker)
DILOCO_MEMBERS(EvalSlice, worker, first_window, windows, loss_sum, tokens, set,
               text)
DILOCO_MEMBERS(EvalState, version, versions, slices)
DILOCO_MEMBERS(EvalResult, version, loss, tokens, slices, sets)
DILOCO_MEMBERS(Evaluation, loss, tokens, sets)
#undef DILOCO_MEMBERS

auto Members(StoredUpdate& update) {
  return std::tie(static_cast<UpdateCommitted&>(update), update.sequence);
}

// Visits a value to write it or to read it, so the two cannot differ.
class Archive {
 public:
  explicit Archive(std::string* out) : out_(out) {}
  explicit Archive(absl::string_view in) : in_(in) {}

  bool ReadAll() const { return ok_ && in_.empty(); }

  template <typename T>
  void Visit(T& value) {
    if constexpr (std::is_trivially_copyable_v<T>) {
      Bytes(&value, sizeof(value));
    } else if constexpr (requires { Members(value); }) {
      std::apply([this](auto&... member) { (Visit(member), ...); },
                 Members(value));
    } else {
      Fact fact = value;
      Visit(fact);
      ok_ &= std::holds_alternative<T>(fact);
      if (ok_) value = std::get<T>(std::move(fact));
    }
  }

 private:
  void Bytes(void* data, size_t size) {
    if (out_ != nullptr) {
      out_->append(static_cast<char*>(data), size);
      return;
    }
    ok_ &= size <= in_.size();
    if (!ok_) return;
    std::memcpy(data, in_.data(), size);
    in_.remove_prefix(size);
  }

  uint64_t Count(uint64_t count) {
    Visit(count);
    ok_ &= out_ != nullptr || count <= in_.size();
    return ok_ ? count : 0;
  }

  // Reading a bool whose byte is neither 0 nor 1 would be undefined.
  void Visit(bool& flag) {
    uint8_t byte = flag;
    Visit(byte);
    ok_ &= byte <= 1;
    flag = byte == 1;
  }

  void Visit(std::string& text) {
    text.resize(Count(text.size()));
    Bytes(text.data(), text.size());
  }
  void Visit(Fact& fact) {
    EncodedFact encoded = EncodeFact(fact);
    Visit(encoded.type);
    Visit(encoded.payload);
    if (out_ != nullptr) return;
    absl::StatusOr<Fact> decoded = DecodeFact(encoded.type, encoded.payload);
    ok_ &= decoded.ok();
    if (ok_) fact = *std::move(decoded);
  }
  template <typename T>
  void Visit(std::optional<T>& value) {
    if (Count(value.has_value()) == 0) return;
    Visit(value.has_value() ? *value : value.emplace(T{}));
  }
  template <typename T>
  void Visit(std::vector<T>& items) {
    items.resize(Count(items.size()));
    for (T& item : items) Visit(item);
  }
  template <typename K, typename V>
  void Visit(std::pair<K, V>& entry) {
    Visit(entry.first);
    Visit(entry.second);
  }
  template <typename K, typename V>
  void Visit(std::map<K, V>& map) {
    VisitSorted(map, std::pair<K, V>(K{}, V{}));
  }
  void Visit(std::set<std::string>& set) { VisitSorted(set, std::string()); }

  template <typename Container, typename Item>
  void VisitSorted(Container& container, const Item& blank) {
    std::vector<Item> items(container.begin(), container.end());
    items.resize(Count(items.size()), blank);
    for (Item& item : items) Visit(item);
    container.insert(items.begin(), items.end());
  }

  std::string* const out_ = nullptr;
  absl::string_view in_;
  bool ok_ = true;
};

std::string Seal(absl::string_view content) {
  return Sha256(absl::StrCat(BuildVersion(), " ", kLayout, " ",
                             Sha256(content).ToHex()))
      .ToBytes();
}

}  // namespace
}  // namespace summary_codec

std::string EncodeSummary(const JournalSummary& summary) {
  JournalSummary copy = summary;
  std::string bytes;
  summary_codec::Archive(&bytes).Visit(copy);
  return SealSummary(bytes);
}

std::string SealSummary(absl::string_view content) {
  return absl::StrCat(content, summary_codec::Seal(content));
}

absl::StatusOr<JournalSummary> DecodeSummary(absl::string_view bytes) {
  const absl::string_view content =
      bytes.substr(0, bytes.size() - std::min(bytes.size(), sizeof(Digest)));
  if (bytes.substr(content.size()) == summary_codec::Seal(content)) {
    JournalSummary summary;
    summary_codec::Archive archive(content);
    archive.Visit(summary);
    if (archive.ReadAll()) return summary;
  }
  return absl::DataLossError("the summary is damaged, or from another release");
}

}  // namespace diloco
