// X.509 through OpenSSL. Keys, requests and certificates are PEM text. All
// errors are INVALID_ARGUMENT.
#ifndef COMMON_SECURITY_CERTIFICATE_H_
#define COMMON_SECURITY_CERTIFICATE_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/io/digest.h"

namespace diloco {

struct CertifiedKey {
  std::string key;
  std::string chain;  // The key's certificate, then those of its issuers.
};

enum class CertificateUse { kAuthority, kServer, kClient };

struct CertificateOrder {
  CertificateUse use = CertificateUse::kClient;
  std::string name;                     // The common name.
  std::string role = {};                // A client's organisational unit.
  std::vector<std::string> hosts = {};  // A server's; each passes IsHost.
  absl::Time not_before, not_after;
};

struct CertificateInfo {
  std::string name, role;
  std::string public_key;
  Digest fingerprint;  // SHA-256 of the whole certificate.
  absl::Time not_before, not_after;
};

// Whether `text` is a DNS name or an IP address.
bool IsHost(const std::string& text);

// ECDSA on P-256.
std::string NewPrivateKey();
absl::StatusOr<std::string> PublicKeyOf(const std::string& key);

absl::StatusOr<std::string> MakeSigningRequest(const std::string& key);
// Checks the signature and the key's strength. The rest of a request is
// ignored.
absl::StatusOr<std::string> PublicKeyOfRequest(const std::string& request);

// Self-signed if the issuer has no certificate.
absl::StatusOr<std::string> IssueCertificate(const CertifiedKey& issuer,
                                             const std::string& public_key,
                                             const CertificateOrder& order);
// A new key with its certificate. Self-signed if `issuer` is null.
absl::StatusOr<CertifiedKey> IssueKey(const CertifiedKey* issuer,
                                      const CertificateOrder& order);

// Of the first certificate.
absl::StatusOr<CertificateInfo> InspectCertificate(const std::string& chain);
// Also checks that key and certificate belong together.
absl::StatusOr<CertificateInfo> InspectKey(const CertifiedKey& pair);

// Returns the root among `authorities` that `chain` leads to. Dates are left to
// the caller, who can explain them.
absl::StatusOr<std::string> VerifyChain(const std::string& chain,
                                        const std::string& authorities,
                                        CertificateUse use);
bool CertifiesHost(const std::string& chain, const std::string& host);

// As messages show a certificate's dates.
std::string UtcText(absl::Time time);

}  // namespace diloco

#endif  // COMMON_SECURITY_CERTIFICATE_H_
