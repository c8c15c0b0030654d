// Fuzzes what a store or the backup of one holds: keys, manifests, journal
// groups, claims, packs, the summary and SHA256SUMS. A piece is a key, a line
// break and an object without its seal, which this target adds.
#include "coordinator/offline/in_store/store_backup.h"
#include "coordinator/remote/journal_objects.h"
#include "coordinator/remote/manifest.h"
#include "coordinator/remote/mirror.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/store/state_dir.h"
#include "diloco/v1/store.pb.h"
#include "tests/fuzz/pieces.h"
#include "tests/support/memory_bucket.h"

namespace diloco::fuzz {
namespace {

constexpr char kCacheDir[] = "cache";

std::string Sealed(const std::string& bytes) {
  return bytes + Sha256(bytes).ToBytes();
}

void FuzzKey(const std::string& key) {
  if (const auto part = VersionPart::Parse(key))
    DILOCO_CHECK(VersionPart::Parse(part->ManifestKey()) == part);
  if (const auto range = ObjectRange::Parse(key))
    DILOCO_CHECK(range->size() > 0 && range->Has(range->last));
  SerialOfCopy(key);
  ParseUploadKey(key);
  ParseSliceKey(key);
}

void FuzzManifest(const std::string& object) {
  const auto manifest = SliceManifest::Decode(object, "manifest");
  if (!manifest.ok()) return;
  const auto again = SliceManifest::Decode(manifest->Encode(), "again");
  DILOCO_CHECK(again.ok()) << again.status();
  DILOCO_CHECK(again->Ref() == manifest->Ref());
}

// Seals the journal's objects, and makes each continue the one before it.
class Chain {
 public:
  std::string Group(const std::string& bytes) {
    v1::JournalGroup group;
    if (!group.ParseFromString(bytes)) return Sealed(bytes);
    group.set_previous(previous_);
    std::string object = Sealed(group.SerializeAsString());
    previous_ = Sha256(object).ToBytes();
    return object;
  }

  std::string Pack(const std::string& bytes) {
    v1::JournalPack pack;
    if (!pack.ParseFromString(bytes)) return Sealed(bytes);
    for (std::string& object : *pack.mutable_objects()) object = Group(object);
    return Sealed(pack.SerializeAsString());
  }

 private:
  std::string previous_;
};

// The cache of a store, with the objects beside it, has the form of a backup.
void FuzzStore(const Pieces& input) {
  FaultFileSystem fs;
  StoredObjects objects;
  Chain chain;
  for (const std::string& piece : input.From(0)) {
    auto [key, bytes] = Named(piece);
    FuzzKey(key);
    if (key == kBackupChecksums || key == kStoreMark) {
      PutIfPossible(&fs, JoinPath(kCacheDir, key),
                    key == kStoreMark ? Sealed(bytes) : bytes);
      continue;
    }
    std::string& object = objects.by_key[key];
    object = key.starts_with(kJournalObjects) ? chain.Group(bytes)
             : key.starts_with(kPackObjects)  ? chain.Pack(bytes)
             : key.starts_with(kCopyObjects)  ? bytes
                                              : Sealed(bytes);
    if (!key.starts_with(kManifestObjects)) continue;
    FuzzManifest(object);
    PutIfPossible(&fs, JoinPath(JoinPath(kCacheDir, kBackupObjects), key),
                  object);
  }
  MemoryBucket bucket(objects);
  MirrorOptions options;
  options.bucket = &bucket;
  options.dir = kCacheDir;
  options.fs = &fs;
  options.random_bytes = [](size_t bytes) { return std::string(bytes, 'w'); };
  options.with_secrets = false;  // Secrets would go to the real disk.
  options.of_coordinator = input.Choice(2) == 1;
  const auto mirror = Mirror::Open(options);
  if (!mirror.ok()) return;
  (*mirror)->CatchUp().IgnoreError();
  StoreOfStateDir(&fs, kCacheDir).IgnoreError();
  if (fs.Exists(JoinPath(kCacheDir, kBackupChecksums)))
    VerifyStoreBackup(&fs, kCacheDir, [](const Finding&) {}).IgnoreError();
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  diloco::fuzz::FuzzStore({data, size});
  return 0;
}
