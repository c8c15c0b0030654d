// Encrypts small files with OpenSSL's AES-256-GCM. An encrypted file is:
//
//   "DLCENC01"  nonce (12 bytes)  ciphertext  tag (16 bytes)
//
// The associated data are the first eight bytes and the label.
#ifndef COMMON_SECURITY_ENCRYPTION_H_
#define COMMON_SECURITY_ENCRYPTION_H_

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

namespace diloco {

inline constexpr size_t kEncryptionKeyBytes = 32;

// `key` must have kEncryptionKeyBytes. `label` says what the content is, so
// that one encrypted file cannot stand in for another.
std::string Encrypt(std::string_view key, std::string_view label,
                    std::string_view content);

// Returns nullopt if the key or the label is wrong, or `encrypted` is damaged.
std::optional<std::string> Decrypt(std::string_view key, std::string_view label,
                                   std::string_view encrypted);

}  // namespace diloco

#endif  // COMMON_SECURITY_ENCRYPTION_H_
