// Fuzzes a worker's checkpoints and update records. The first byte chooses the
// format. The pieces are the header, the buffers and the ranks' shares. This
// target adds the digests, and puts that of rank N's share in place of "@N".
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "tests/fuzz/pieces.h"
#include "worker/update/checkpoint.h"

namespace diloco::fuzz {
namespace {

constexpr char kScratch[] = "scratch";
// Values that no share has are zero, so a small file can name a large buffer.
constexpr int64_t kLargestReadBuffer = 1 << 16;

void PutCheckpoint(FileSystem* fs, const Pieces& input) {
  std::string header = input[0];
  int rank = 0;
  for (const std::string& share : input.From(2)) {
    PutIfPossible(fs, SharePath(kScratch, 1, rank), share);
    absl::StrReplaceAll(
        {{absl::StrCat("\"@", rank++, "\""),
          absl::StrCat("\"", BlockDigest(share).ToHex(), "\"")}},
        &header);
  }
  const uint32_t prefix[] = {static_cast<uint32_t>(input.Choice(6)),
                             static_cast<uint32_t>(header.size())};
  std::string file = absl::StrCat(
      "DILOCKPT",
      absl::string_view(reinterpret_cast<const char*>(prefix), sizeof(prefix)),
      header, input[1]);
  file += BlockDigest(file).ToBytes();
  PutIfPossible(fs, JoinPath(kScratch, "checkpoint-000001.ckpt"), file);
  PutIfPossible(fs, JoinPath(kScratch, "update-0.record"), file);
}

// Every buffer of a checkpoint that loads can be read, and its header can be
// written and loaded again.
void FuzzCheckpoint(const Pieces& input) {
  FaultFileSystem fs;
  PutCheckpoint(&fs, input);
  CheckpointStore store(&fs, kScratch);
  const std::optional<Checkpoint> loaded =
      store.LoadNewest().value_or(std::nullopt);
  DILOCO_CHECK(CheckpointStore(&fs, kScratch).LoadRecordAfter(0, "").ok());
  if (!loaded.has_value()) return;
  for (const auto& [name, values] : loaded->buffers) {
    DILOCO_CHECK(values.size() >= 0) << name;
    if (values.size() > kLargestReadBuffer) continue;
    const absl::Status read = values.ToVector().status();
    DILOCO_CHECK(read.ok()) << read;
  }
  DILOCO_CHECK(store.Write(loaded->header, {}).ok());
  const std::optional<Checkpoint> again =
      store.LoadNewest().value_or(std::nullopt);
  DILOCO_CHECK(again.has_value() && again->header.sequence == 2);
  DILOCO_CHECK(again->header.totals == loaded->header.totals);
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  diloco::fuzz::FuzzCheckpoint({data, size});
  return 0;
}
