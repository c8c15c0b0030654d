// Fuzzes the small files that the programs write for themselves: history.json,
// registry.json, identity.json, unfinished.json and TensorBoard's event files.
// The first byte chooses among them.
#include <sys/mman.h>
#include <unistd.h>

#include <bit>

#include "absl/strings/str_cat.h"
#include "common/io/crc32c.h"
#include "common/text/unfinished.h"
#include "coordinator/access/registry_file.h"
#include "coordinator/cli/tensorboard.h"
#include "coordinator/history/history_file.h"
#include "tests/fuzz/pieces.h"
#include "worker/update/identity.h"

namespace diloco::fuzz {
namespace {

// The monitor continues whatever it has loaded, and saves it again.
void FuzzHistory(const Pieces& input) {
  FaultFileSystem fs;
  PutIfPossible(&fs, "state/history.json", input[0]);
  SavedHistory saved = LoadHistory(&fs, "state");
  ReportData(saved, nullptr);
  constexpr double kNow = 1.8e9;
  for (const Fact& fact : std::initializer_list<Fact>{
           RunContinued{}, EvalReported{}, VersionPublished{}})
    saved.history.Add(fact, kNow);
  saved.timeline.Advance(kNow);
  saved.timeline.Add("worker", kNow - 1, kNow, {1, 0, 0, 0, 0});
  DILOCO_CHECK(SaveHistory(&fs, "state", saved).ok());
  DILOCO_CHECK(LoadHistory(&fs, "state").history.sequence() ==
               saved.history.sequence());
}

// The registry is read from the real file system, so this uses a memory file.
void FuzzRegistry(const Pieces& input) {
  const int fd = memfd_create("registry", MFD_CLOEXEC);
  DILOCO_CHECK(fd >= 0);
  const std::string text = input[0];
  DILOCO_CHECK(write(fd, text.data(), text.size()) == std::ssize(text));
  auto registry = ReadRegistry(absl::StrCat("/proc/self/fd/", fd));
  close(fd);
  if (!registry.ok()) return;
  constexpr int64_t kNow = 1'800'000'000;
  for (const auto& [hash, invitation] : registry->invitations)
    invitation.CheckOpen(kNow).IgnoreError();
  const std::map<std::string, Identity> identities = registry->identities;
  for (const auto& [name, identity] : identities) {
    registry->Check(name, identity, kNow).IgnoreError();
    registry->Revoke(name, kNow);
    DILOCO_CHECK(!registry->Check(name, identity, kNow).ok());
  }
}

void FuzzIdentity(const Pieces& input) {
  FaultFileSystem fs;
  PutIfPossible(&fs, "scratch/identity.json", input[0]);
  const std::optional<WorkerIdentity> identity =
      LoadIdentity(&fs, "scratch").value_or(std::nullopt);
  if (!identity.has_value()) return;
  DILOCO_CHECK(SaveIdentity(&fs, "scratch", *identity).ok());
  DILOCO_CHECK(LoadIdentity(&fs, "scratch").ok());
}

void FuzzUnfinished(const Pieces& input) {
  const auto unfinished = ParseUnfinished("unfinished.json", input[0]);
  if (!unfinished.ok()) return;
  const std::string text = UnfinishedToJson(*unfinished);
  const auto again = ParseUnfinished("again", text);
  DILOCO_CHECK(again.ok()) << again.status();
  DILOCO_CHECK(UnfinishedToJson(*again) == text);
}

template <typename Number>
std::string BytesOf(Number number) {
  return {reinterpret_cast<const char*>(&number), sizeof(number)};
}

std::string WithMaskedChecksum(const std::string& bytes) {
  return bytes + BytesOf(std::rotr(Crc32c(bytes), 15) + 0xa282ead8U);
}

// The first piece is the file's torn end. Each other piece is an event, which
// this function puts into a TFRecord frame.
void FuzzEvents(const Pieces& input) {
  std::string file;
  for (const std::string& event : input.From(1)) {
    absl::StrAppend(&file, WithMaskedChecksum(BytesOf<uint64_t>(event.size())),
                    WithMaskedChecksum(event));
  }
  file += input[0];
  const uint64_t good_bytes = ParseEvents(file).good_bytes;
  DILOCO_CHECK(good_bytes <= file.size());
  file.resize(good_bytes);
  DILOCO_CHECK(ParseEvents(file).good_bytes == good_bytes);
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace diloco::fuzz;
  constexpr std::array kParsers = {FuzzHistory, FuzzRegistry, FuzzIdentity,
                                   FuzzUnfinished, FuzzEvents};
  const Pieces input(data, size);
  kParsers[input.Choice(kParsers.size())](input);
  return 0;
}
