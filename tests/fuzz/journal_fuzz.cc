// Fuzzes the journal's segments, its records and journal.summary. The first
// byte chooses among them. A record is a piece with four bytes of type in front
// of its payload, and this target adds the checksums.
#include <cstring>

#include "coordinator/history/history_file.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/store/summary_codec.h"
#include "tests/fuzz/pieces.h"

namespace diloco::fuzz {
namespace {

constexpr char kStateDir[] = "state";

// The pieces are journal.head and the segments. A journal that opens has no
// torn tail afterwards, and still has all its records.
void FuzzSegments(const Pieces& input) {
  FaultFileSystem fs;
  if (!input[0].empty())
    PutIfPossible(&fs, JoinPath(kStateDir, kJournalHead), input[0]);
  uint32_t number = 0;
  for (const std::string& segment : input.From(1))
    PutIfPossible(&fs, JoinPath(kStateDir, SegmentName(++number)), segment);
  const auto ignore = [](const Journal::Record&) { return absl::OkStatus(); };
  const auto good = Journal::ScanGood(&fs, kStateDir, ignore);
  const auto journal = Journal::Open(&fs, kStateDir, ignore);
  if (!journal.ok()) return;
  const auto after = Journal::Scan(&fs, kStateDir, ignore);
  DILOCO_CHECK(after.ok()) << after.status();
  DILOCO_CHECK(after->tail_bytes == 0);
  DILOCO_CHECK(!good.ok() || good->records == after->records);
}

// Writes the records that decode, each of which must survive a round trip.
void PutRecords(FileSystem* fs, const std::vector<std::string>& records) {
  std::string segment = EncodeSegmentHeader({});
  uint64_t sequence = 0;
  for (const std::string& record : records) {
    uint32_t type = 0;
    if (record.size() < sizeof(type)) continue;
    std::memcpy(&type, record.data(), sizeof(type));
    const std::string payload = record.substr(sizeof(type));
    const absl::StatusOr<Fact> fact = DecodeFact(type, payload);
    if (!fact.ok()) continue;
    const EncodedFact encoded = EncodeFact(*fact);
    const absl::StatusOr<Fact> again =
        DecodeFact(encoded.type, encoded.payload);
    DILOCO_CHECK(again.ok()) << again.status();
    DILOCO_CHECK(EncodeFact(*again).payload == encoded.payload);
    AppendRecord(type, ++sequence, payload, &segment);
  }
  PutIfPossible(fs, JoinPath(kStateDir, SegmentName(1)), segment);
}

// The offline tools and the status page replay the records.
void FuzzRecords(const Pieces& input) {
  FaultFileSystem fs;
  PutRecords(&fs, input.From(0));
  if (const auto archive = RunArchive::Read(&fs, kStateDir); archive.ok()) {
    const std::vector<FragmentState>& fragments = (*archive)->state().fragments;
    DILOCO_CHECK(!fragments.empty());
    (*archive)->ForEachWindow([](const LedgerWindow&) {}).IgnoreError();
    (*archive)->ForEachRound([](const RoundRecord&) {}).IgnoreError();
    (*archive)->versions().Models();
    for (uint32_t f = 0; f < fragments.size(); ++f) {
      (*archive)->BeginningAt(f, fragments[f].version);
    }
  }
  RunHistory history;
  const absl::Status read =
      CatchUpWithJournal(&fs, kStateDir, history, [] { return true; });
  DILOCO_CHECK(read.ok()) << read;
}

// Only the release that wrote a summary reads it, so no seed can hold one. The
// first piece lists changes to the summary of the records that follow it: two
// bytes of offset, and the new byte.
void FuzzSummary(const Pieces& input) {
  FaultFileSystem fs;
  PutRecords(&fs, input.From(1));
  const auto summary = SummariseWholeJournal(&fs, kStateDir);
  if (!summary.ok()) return;
  std::string content = EncodeSummary(*summary);
  DILOCO_CHECK(DecodeSummary(content).ok());
  content.resize(content.size() - sizeof(Digest));
  const std::string changes = input[0];
  for (size_t i = 0; i + 2 < changes.size(); i += 3) {
    uint16_t offset = 0;
    std::memcpy(&offset, &changes[i], sizeof(offset));
    content[offset % content.size()] = changes[i + 2];
  }
  DecodeSummary(SealSummary(content)).IgnoreError();
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace diloco::fuzz;
  constexpr std::array kParsers = {FuzzSegments, FuzzRecords, FuzzSummary};
  const Pieces input(data, size);
  kParsers[input.Choice(kParsers.size())](input);
  return 0;
}
