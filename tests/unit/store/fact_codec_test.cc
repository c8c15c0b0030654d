#include "coordinator/store/fact_codec.h"

#include <cmath>
#include <cstdlib>
#include <set>

#include "common/base/ids.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/summary_codec.h"
#include "tests/support/catch.h"
#include "tests/support/source_path.h"
#include "tests/unit/store/sample_facts.h"

namespace diloco {
namespace {

using Code = absl::StatusCode;

TEST_CASE("every kind of fact survives the journal") {
  std::set<size_t> kinds;
  std::set<uint32_t> types;
  for (const Fact& fact : SampleFacts()) {
    const EncodedFact encoded = EncodeFact(fact);
    INFO(FactTypeName(encoded.type));
    REQUIRE_FALSE(FactTypeName(encoded.type).empty());
    const absl::StatusOr<Fact> decoded =
        DecodeFact(encoded.type, encoded.payload);
    REQUIRE(decoded.ok());
    REQUIRE(*decoded == fact);
    REQUIRE(EncodeFact(*decoded).payload == encoded.payload);
    kinds.insert(fact.index());
    types.insert(encoded.type % 256);
  }
  REQUIRE(kinds.size() == std::variant_size_v<Fact>);
  REQUIRE(types.size() == std::variant_size_v<Fact>);
}

TEST_CASE("what facts say of several fragments survives the journal") {
  LineageStarted lineage;
  lineage.lineage = "fedcba9876543210";
  lineage.fragments.resize(2);
  lineage.fragments[1].folded_tokens = 77;
  for (const Fact& fact :
       {Fact(EvalOpened{9, {4, 5}, {{"a", 0, 4}}}), Fact(lineage)}) {
    const EncodedFact encoded = EncodeFact(fact);
    const auto decoded = DecodeFact(encoded.type, encoded.payload);
    REQUIRE(decoded.ok());
    CHECK(*decoded == fact);
  }
}

TEST_CASE("a rule without a number is stored by name, under another type") {
  RoundClosed closed;
  const uint32_t plain = EncodeFact(closed).type;
  closed.step =
      GENERATE(StepSpec{.merge = "other"}, StepSpec{.optimizer = "other"},
               StepSpec{.params = {{"a.b", 0.5}, {"a.c", 0}}});
  const EncodedFact encoded = EncodeFact(closed);
  CHECK(encoded.type == plain + 256);
  CHECK(FactTypeName(encoded.type) == "round_closed");
  CHECK(*DecodeFact(encoded.type, encoded.payload) == Fact(closed));
}

TEST_CASE("a partial step has a record type that older releases refuse") {
  RoundClosed closed;
  const uint32_t plain = EncodeFact(closed).type;
  closed.step.share = 0.75;
  EncodedFact encoded = EncodeFact(closed);
  CHECK(encoded.type == plain + 512);
  CHECK(*DecodeFact(encoded.type, encoded.payload) == Fact(closed));
  closed.step.share = GENERATE(0.0, 1.5, std::nan(""));
  encoded = EncodeFact(closed);
  CHECK(DecodeFact(encoded.type, encoded.payload).status().code() ==
        Code::kDataLoss);
}

TEST_CASE("every departure has its own value") {
  for (Departure departure :
       {Departure::kLeft, Departure::kLost, Departure::kEvicted}) {
    const Fact fact = WorkerDeparted{"a", departure, ""};
    const EncodedFact encoded = EncodeFact(fact);
    REQUIRE(*DecodeFact(encoded.type, encoded.payload) == fact);
  }
}

TEST_CASE("C7.4 unknown types and enum values are errors, never defaults") {
  const absl::Status newer = DecodeFact(77, "").status();
  REQUIRE(newer.code() == Code::kFailedPrecondition);
  REQUIRE(newer.message().find("record type 77") != std::string::npos);

  EncodedFact departed =
      EncodeFact(WorkerDeparted{"a", static_cast<Departure>(99), ""});
  REQUIRE(DecodeFact(departed.type, departed.payload).status().code() ==
          Code::kDataLoss);

  RoundClosed closed;
  closed.step.merge = "sender_mean";
  EncodedFact numbered = EncodeFact(closed);
  numbered.payload.back() = 99;  // The rule's number is the last field.
  REQUIRE(DecodeFact(numbered.type, numbered.payload).status().code() ==
          Code::kDataLoss);

  UpdateRefused refused;
  refused.screen = static_cast<Screen>(99);
  const EncodedFact screened = EncodeFact(refused);
  REQUIRE(DecodeFact(screened.type, screened.payload).status().code() ==
          Code::kDataLoss);

  UpdateCommitted committed;
  committed.value.codec = static_cast<Codec>(99);
  const EncodedFact update = EncodeFact(committed);
  REQUIRE(DecodeFact(update.type, update.payload).status().code() ==
          Code::kDataLoss);
}

TEST_CASE(
    "a newer format, an endless duration and a short digest are refused") {
  EncodedFact created = EncodeFact(RunCreated());
  created.payload.back() = 2;  // The format is the last field.
  const absl::Status newer = DecodeFact(created.type, created.payload).status();
  CHECK(newer.code() == Code::kFailedPrecondition);
  CHECK(newer.message().find("written in format 2") != std::string::npos);

  RoundOpened opened;
  opened.deadline = absl::InfiniteDuration();
  RoundClosed closed;
  closed.duration = absl::InfiniteDuration();
  for (const Fact& fact : {Fact(opened), Fact(closed)}) {
    const EncodedFact endless = EncodeFact(fact);
    CHECK(DecodeFact(endless.type, endless.payload).status() ==
          absl::DataLossError(FactTypeName(endless.type) +
                              " record: duration of 9223372036854775807 ms"));
  }

  // These are an update_refused with a digest of one byte, and a
  // snapshot_written whose files have none.
  CHECK(DecodeFact(10, "\x52\x03\x22\x01x").status() ==
        absl::DataLossError(
            "update_refused record: a digest has 32 bytes, not 1"));
  CHECK(DecodeFact(25, "\xca\x01\x02\x08\x01").value() ==
        Fact(SnapshotWritten{1, 0, {}, {}}));
}

TEST_CASE("C7.4 an unknown field is ignored") {
  EncodedFact drained = EncodeFact(DrainRequested{"b"});
  // Field 15, varint 1, inside the message: its length grows by two.
  const size_t length_at = 1;
  drained.payload[length_at] =
      static_cast<char>(drained.payload[length_at] + 2);
  drained.payload += "\x78\x01";
  REQUIRE(*DecodeFact(drained.type, drained.payload) ==
          Fact(DrainRequested{"b"}));
}

TEST_CASE("damaged payloads are refused") {
  for (const Fact& fact : SampleFacts()) {
    const EncodedFact encoded = EncodeFact(fact);
    INFO(FactTypeName(encoded.type));
    // Another type than the record says.
    const uint32_t other = encoded.type == 1 ? 2 : 1;
    REQUIRE(DecodeFact(other, encoded.payload).status().code() ==
            Code::kDataLoss);
    REQUIRE(DecodeFact(encoded.type, "").status().code() == Code::kDataLoss);
    // Cut anywhere: an error or, where a field ends, a shorter fact.
    for (size_t cut = 0; cut < encoded.payload.size(); ++cut) {
      DecodeFact(encoded.type,
                 absl::string_view(encoded.payload).substr(0, cut))
          .status()
          .IgnoreError();
    }
  }
}

TEST_CASE("text that is not UTF-8 does not make the journal unreadable") {
  const EncodedFact encoded = EncodeFact(
      DrainRequested{"a\xff\xce\xb8\xed\xa0\x80\xf0\x9f\x98\x80\xe2\x82"});
  const absl::StatusOr<Fact> decoded =
      DecodeFact(encoded.type, encoded.payload);
  REQUIRE(decoded.ok());
  REQUIRE(std::get<DrainRequested>(*decoded).worker ==
          "a?\xce\xb8???\xf0\x9f\x98\x80??");
}

// The journal as text: head file and a segment's header, then "type hex" of
// each whole record.
std::string JournalAsText() {
  std::string text =
      absl::StrCat("head ", ToHex(EncodeJournalHead(1)), "\nheader ",
                   ToHex(EncodeSegmentHeader({2, 345, 0x12345678})), "\n");
  uint64_t sequence = 0;
  for (const Fact& fact : SampleFacts()) {
    const EncodedFact encoded = EncodeFact(fact);
    std::string record;
    AppendRecord(encoded.type, ++sequence, encoded.payload, &record);
    absl::StrAppend(&text, FactTypeName(encoded.type), " ", ToHex(record),
                    "\n");
  }
  return text;
}

// DILOCO_WRITE_GOLDEN=1 writes the file anew, to be reviewed as a diff.
TEST_CASE("C7.4 the journal's bytes are those of the golden file") {
  FileSystem* fs = FileSystem::Posix();
  const std::string path = testing::GoldenPath("journal/every_fact.txt");
  if (std::getenv("DILOCO_WRITE_GOLDEN") != nullptr) {
    REQUIRE(WriteFileAtomic(fs, path, JournalAsText()).ok());
  }
  const absl::StatusOr<std::string> golden = ReadFile(fs, path);
  REQUIRE(golden.ok());
  REQUIRE(*golden == JournalAsText());
}

TEST_CASE("a summary whose flag is neither true nor false is refused") {
  JournalSummary summary;
  summary.state.pause_reason = "the reason";
  std::string content = EncodeSummary(summary);
  content.resize(content.size() - sizeof(Digest));
  // The flag `paused` stands before the reason and its length.
  char& paused = content[content.find("the reason") - sizeof(uint64_t) - 1];
  paused = 1;
  REQUIRE(DecodeSummary(SealSummary(content)).value().state.paused);
  paused = 2;
  REQUIRE(absl::IsDataLoss(DecodeSummary(SealSummary(content)).status()));
}

}  // namespace
}  // namespace diloco
