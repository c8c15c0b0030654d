#include "common/security/encryption.h"

#include <openssl/evp.h>

#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/security/openssl.h"

namespace diloco {
namespace {

constexpr std::string_view kGcmMagic = "DLCENC01";
constexpr size_t kGcmNonceBytes = 12;
constexpr size_t kGcmTagBytes = 16;

const unsigned char* CipherBytes(std::string_view text) {
  return reinterpret_cast<const unsigned char*>(text.data());
}

// Transforms `text` in place. Encryption writes `tag`, and decryption checks
// it.
bool RunGcm(bool encrypt, std::string_view key, std::string_view label,
            std::string_view nonce, std::string& text, std::string& tag) {
  DILOCO_CHECK(key.size() == kEncryptionKeyBytes);
  const SslPtr<EVP_CIPHER_CTX> owner(EVP_CIPHER_CTX_new());
  EVP_CIPHER_CTX* const cipher = owner.get();
  const std::string associated = std::string(kGcmMagic).append(label);
  auto* const data = reinterpret_cast<unsigned char*>(text.data());
  const auto exchange_tag = [&](int command) {
    return EVP_CIPHER_CTX_ctrl(cipher, command, static_cast<int>(tag.size()),
                               tag.data()) == 1;
  };
  int written = 0;
  return cipher != nullptr &&
         EVP_CipherInit_ex(cipher, EVP_aes_256_gcm(), nullptr, CipherBytes(key),
                           CipherBytes(nonce), encrypt ? 1 : 0) == 1 &&
         EVP_CipherUpdate(cipher, nullptr, &written, CipherBytes(associated),
                          static_cast<int>(associated.size())) == 1 &&
         EVP_CipherUpdate(cipher, data, &written, data,
                          static_cast<int>(text.size())) == 1 &&
         (encrypt || exchange_tag(EVP_CTRL_AEAD_SET_TAG)) &&
         EVP_CipherFinal_ex(cipher, data + text.size(), &written) == 1 &&
         (!encrypt || exchange_tag(EVP_CTRL_AEAD_GET_TAG));
}

}  // namespace

std::string Encrypt(std::string_view key, std::string_view label,
                    std::string_view content) {
  const std::string nonce = RandomBytes(kGcmNonceBytes);
  std::string text(content);
  std::string tag(kGcmTagBytes, '\0');
  const bool encrypted = RunGcm(/*encrypt=*/true, key, label, nonce, text, tag);
  DILOCO_CHECK(encrypted);
  return std::string(kGcmMagic) + nonce + text + tag;
}

std::optional<std::string> Decrypt(std::string_view key, std::string_view label,
                                   std::string_view encrypted) {
  constexpr size_t kHead = kGcmMagic.size() + kGcmNonceBytes;
  if (!encrypted.starts_with(kGcmMagic) ||
      encrypted.size() < kHead + kGcmTagBytes)
    return std::nullopt;
  const size_t size = encrypted.size() - kHead - kGcmTagBytes;
  std::string text(encrypted.substr(kHead, size));
  std::string tag(encrypted.substr(kHead + size));
  if (!RunGcm(/*encrypt=*/false, key, label,
              encrypted.substr(kGcmMagic.size(), kGcmNonceBytes), text, tag))
    return std::nullopt;
  return text;
}

}  // namespace diloco
