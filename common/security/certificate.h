// Issues and verifies X.509 certificates with OpenSSL. Keys, requests and
// certificates are PEM text. All errors are INVALID_ARGUMENT.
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
  std::string name;       // The common name.
  std::string role = {};  // A client's organisational unit.
  // A server's host names and addresses. Each must pass IsHost.
  std::vector<std::string> hosts = {};
  absl::Time not_before, not_after;
};

struct CertificateInfo {
  std::string name, role;
  std::string public_key;
  Digest fingerprint;  // SHA-256 of the whole certificate.
  absl::Time not_before, not_after;
};

// Returns whether `text` is a DNS name or an IP address.
bool IsHost(const std::string& text);

// Returns a new ECDSA key on the curve P-256.
std::string NewPrivateKey();
absl::StatusOr<std::string> PublicKeyOf(const std::string& key);

absl::StatusOr<std::string> MakeSigningRequest(const std::string& key);
// Returns the public key of a signing request, after checking the signature and
// the key's strength. The rest of the request is ignored.
absl::StatusOr<std::string> PublicKeyOfRequest(const std::string& request);

// Returns a certificate for `public_key`. The certificate is self-signed if
// `issuer.chain` is empty.
absl::StatusOr<std::string> IssueCertificate(const CertifiedKey& issuer,
                                             const std::string& public_key,
                                             const CertificateOrder& order);
// Returns a new key with its certificate, which is self-signed if `issuer` is
// null.
absl::StatusOr<CertifiedKey> IssueKey(const CertifiedKey* issuer,
                                      const CertificateOrder& order);

// Describes the first certificate of `chain`.
absl::StatusOr<CertificateInfo> InspectCertificate(const std::string& chain);
// Works like InspectCertificate, and also checks that the key matches the
// certificate.
absl::StatusOr<CertificateInfo> InspectKey(const CertifiedKey& pair);

// Returns the root among `authorities` that `chain` leads to. Validity dates
// are not checked, because the caller can give a better error for those.
absl::StatusOr<std::string> VerifyChain(const std::string& chain,
                                        const std::string& authorities,
                                        CertificateUse use);
bool CertifiesHost(const std::string& chain, const std::string& host);

// Formats `time` as messages show a certificate's dates, such as
// 2030-01-31T12:00:00Z.
std::string UtcText(absl::Time time);

}  // namespace diloco

#endif  // COMMON_SECURITY_CERTIFICATE_H_
