// Tests the encryption of a run's keys.
#include "coordinator/access/recovery_key.h"

#include <cstdlib>
#include <string>

#include "common/io/file_system.h"
#include "common/security/credentials.h"
#include "common/security/encryption.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

TEST_CASE("an encrypted file opens only whole, with its key and its label") {
  const std::string key(kEncryptionKeyBytes, 'k');
  const std::string encrypted = Encrypt(key, "label", "the secret");
  CHECK(Decrypt(key, "label", encrypted).value_or("") == "the secret");
  CHECK_FALSE(encrypted.contains("the secret"));
  CHECK(encrypted != Encrypt(key, "label", "the secret"));
  CHECK_FALSE(Decrypt(key, "other", encrypted).has_value());
  const std::string wrong_key(kEncryptionKeyBytes, 'w');
  CHECK_FALSE(Decrypt(wrong_key, "label", encrypted).has_value());
  for (size_t i = 0; i < encrypted.size(); ++i) {
    std::string damaged = encrypted;
    damaged[i] = static_cast<char>(damaged[i] ^ 1);
    CHECK_FALSE(Decrypt(key, "label", damaged).has_value());
    CHECK_FALSE(Decrypt(key, "label", encrypted.substr(0, i)).has_value());
  }
}

TEST_CASE("a run's keys come back only with its recovery key") {
  unsetenv(kRecoveryKeyVariable);
  FileSystem* const fs = FileSystem::Posix();
  TempDir dir;
  const std::string state = dir.File("state");
  const std::string ca_key = JoinPath(state, kCaKeyFile);
  const std::string key_file = JoinPath(state, kRecoveryKeyFile);
  REQUIRE(WritePrivateFile(ca_key, "the secret").ok());
  REQUIRE(EncryptKeys(state).ok());
  const std::string recovery_key = ReadFile(fs, key_file).value();

  // The operator may move the recovery key away, and no other replaces it.
  REQUIRE(fs->Remove(key_file).ok());
  CHECK(DecryptKeys(state).ok());
  CHECK(EncryptKeys(state).ok());
  CHECK_FALSE(fs->Exists(key_file));

  REQUIRE(fs->Remove(ca_key).ok());
  CHECK(absl::IsFailedPrecondition(DecryptKeys(state)));
  REQUIRE(WritePrivateFile(key_file, std::string(64, '0')).ok());
  CHECK(absl::IsFailedPrecondition(DecryptKeys(state)));
  REQUIRE(WritePrivateFile(key_file, "a password").ok());
  CHECK(absl::IsInvalidArgument(DecryptKeys(state)));
  REQUIRE(WritePrivateFile(key_file, recovery_key).ok());
  REQUIRE(DecryptKeys(state).ok());
  CHECK(ReadFile(fs, ca_key).value() == "the secret");
}

}  // namespace
}  // namespace diloco
