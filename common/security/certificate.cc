#include "common/security/certificate.h"

#include <arpa/inet.h>
#include <openssl/err.h>

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/security/openssl.h"

namespace diloco {
namespace {

constexpr int kLeastSecurityBits = 112;  // RSA-2048.

// An error left in the thread's queue would fail gRPC's next TLS read.
absl::Status Malformed(absl::string_view text) {
  ERR_clear_error();
  return absl::InvalidArgumentError(text);
}

SslPtr<BIO> Reading(const std::string& text) {
  return SslPtr<BIO>(
      BIO_new_mem_buf(text.data(), static_cast<int>(text.size())));
}

// OpenSSL's default would prompt on the terminal.
int NoPassword(char*, int, int, void*) { return -1; }

template <typename T>
absl::StatusOr<SslPtr<T>> ReadPem(T* (*read)(BIO*, T**, pem_password_cb*,
                                             void*),
                                  const std::string& text,
                                  absl::string_view what) {
  SslPtr<T> object(read(Reading(text).get(), nullptr, NoPassword, nullptr));
  if (object == nullptr)
    return Malformed(absl::StrCat("expected ", what, " in PEM format"));
  ERR_clear_error();
  return object;
}

absl::StatusOr<SslPtr<EVP_PKEY>> ReadKey(const std::string& text) {
  return ReadPem(PEM_read_bio_PrivateKey, text, "an unencrypted private key");
}

absl::StatusOr<SslPtr<X509>> ReadCertificate(const std::string& text) {
  return ReadPem(PEM_read_bio_X509, text, "a certificate");
}

SslPtr<STACK_OF(X509)> ReadCertificates(const std::string& text) {
  SslPtr<STACK_OF(X509)> all(sk_X509_new_null());
  const SslPtr<BIO> in = Reading(text);
  while (X509* next =
             PEM_read_bio_X509(in.get(), nullptr, NoPassword, nullptr)) {
    sk_X509_push(all.get(), next);
  }
  ERR_clear_error();
  return all;
}

absl::StatusOr<std::string> StrongPublicKey(EVP_PKEY* key) {
  if (key == nullptr || EVP_PKEY_get_security_bits(key) < kLeastSecurityBits ||
      i2d_PUBKEY(key, nullptr) <= 0) {
    return Malformed(
        "the key is damaged or too weak; use P-256 or RSA-2048 at least");
  }
  return Serialised(PEM_write_bio_PUBKEY, key);
}

bool IsIpAddress(const std::string& text) {
  // inet_pton would not see what follows a NUL.
  if (text.find('\0') != std::string::npos) return false;
  in6_addr address;
  return inet_pton(AF_INET, text.c_str(), &address) == 1 ||
         inet_pton(AF_INET6, text.c_str(), &address) == 1;
}

bool AddSubject(X509* certificate, int field, const std::string& text) {
  return text.empty() ||
         X509_NAME_add_entry_by_NID(
             X509_get_subject_name(certificate), field, MBSTRING_UTF8,
             reinterpret_cast<const unsigned char*>(text.c_str()), -1, -1,
             0) == 1;
}

std::string SubjectField(const X509* certificate, int field) {
  const X509_NAME* subject = X509_get_subject_name(certificate);
  const int index = X509_NAME_get_index_by_NID(subject, field, -1);
  if (index < 0) return "";
  const ASN1_STRING* text =
      X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, index));
  return std::string(reinterpret_cast<const char*>(ASN1_STRING_get0_data(text)),
                     ASN1_STRING_length(text));
}

bool AddExtensions(X509* certificate, X509* issuer,
                   const CertificateOrder& order) {
  X509V3_CTX context = {};
  X509V3_set_ctx(&context, issuer, certificate, nullptr, nullptr, 0);
  const auto add = [&](int kind, const std::string& value) {
    const SslPtr<X509_EXTENSION> extension(
        X509V3_EXT_conf_nid(nullptr, &context, kind, value.c_str()));
    return extension != nullptr &&
           X509_add_ext(certificate, extension.get(), -1) == 1;
  };
  if (order.use == CertificateUse::kAuthority) {
    return add(NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
           add(NID_key_usage, "critical,keyCertSign") &&
           add(NID_subject_key_identifier, "hash");
  }
  std::string hosts;
  for (const std::string& host : order.hosts) {
    if (!IsHost(host)) return false;
    absl::StrAppend(&hosts, hosts.empty() ? "" : ",",
                    IsIpAddress(host) ? "IP:" : "DNS:", host);
  }
  return add(NID_basic_constraints, "critical,CA:FALSE") &&
         add(NID_key_usage, "critical,digitalSignature") &&
         add(NID_authority_key_identifier, "keyid,issuer") &&
         add(NID_ext_key_usage, order.use == CertificateUse::kServer
                                    ? "serverAuth"
                                    : "clientAuth") &&
         (hosts.empty() || add(NID_subject_alt_name, hosts));
}

absl::StatusOr<absl::Time> TimeOf(const ASN1_TIME* date) {
  std::tm parts = {};
  if (ASN1_TIME_to_tm(date, &parts) != 1)
    return Malformed("the certificate has a malformed date");
  return absl::FromTM(parts, absl::UTCTimeZone());
}

}  // namespace

bool IsHost(const std::string& text) {
  return IsIpAddress(text) || (!text.empty() && text.size() <= 253 &&
                               std::ranges::all_of(text, [](char c) {
                                 return absl::ascii_isalnum(c) || c == '-' ||
                                        c == '.' || c == '_';
                               }));
}

std::string NewPrivateKey() {
  const SslPtr<EVP_PKEY> key(
      EVP_PKEY_Q_keygen(nullptr, nullptr, "EC", "P-256"));
  DILOCO_CHECK(key != nullptr);
  return Serialised(PEM_write_bio_PrivateKey, key.get(), nullptr, nullptr, 0,
                    nullptr, nullptr);
}

absl::StatusOr<std::string> PublicKeyOf(const std::string& key) {
  ASSIGN_OR_RETURN(const auto parsed, ReadKey(key));
  return StrongPublicKey(parsed.get());
}

absl::StatusOr<std::string> MakeSigningRequest(const std::string& key) {
  ASSIGN_OR_RETURN(const auto parsed, ReadKey(key));
  const SslPtr<X509_REQ> request(X509_REQ_new());
  if (X509_REQ_set_pubkey(request.get(), parsed.get()) != 1 ||
      X509_REQ_sign(request.get(), parsed.get(), nullptr) <= 0) {
    return Malformed("the key cannot sign");
  }
  return Serialised(PEM_write_bio_X509_REQ, request.get());
}

absl::StatusOr<std::string> PublicKeyOfRequest(const std::string& request) {
  ASSIGN_OR_RETURN(const auto parsed, ReadPem(PEM_read_bio_X509_REQ, request,
                                              "a signing request"));
  EVP_PKEY* key = X509_REQ_get0_pubkey(parsed.get());
  if (key == nullptr || X509_REQ_verify(parsed.get(), key) != 1) {
    return Malformed("the signing request is not signed by its own key");
  }
  return StrongPublicKey(key);
}

absl::StatusOr<std::string> IssueCertificate(const CertifiedKey& issuer,
                                             const std::string& public_key,
                                             const CertificateOrder& order) {
  ASSIGN_OR_RETURN(const auto signer, ReadKey(issuer.key));
  ASSIGN_OR_RETURN(const auto subject,
                   ReadPem(PEM_read_bio_PUBKEY, public_key, "a public key"));
  SslPtr<X509> authority;
  if (!issuer.chain.empty()) {
    ASSIGN_OR_RETURN(authority, ReadCertificate(issuer.chain));
  }
  const SslPtr<X509> owned(X509_new());
  X509* const made = owned.get();
  X509* const parent = authority != nullptr ? authority.get() : made;
  const SslPtr<BIGNUM> serial(BN_new());
  const bool ok =
      X509_set_version(made, X509_VERSION_3) == 1 &&
      BN_rand(serial.get(), 127, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) == 1 &&
      BN_to_ASN1_INTEGER(serial.get(), X509_get_serialNumber(made)) !=
          nullptr &&
      ASN1_TIME_set(X509_getm_notBefore(made),
                    absl::ToTimeT(order.not_before)) != nullptr &&
      ASN1_TIME_set(X509_getm_notAfter(made), absl::ToTimeT(order.not_after)) !=
          nullptr &&
      AddSubject(made, NID_organizationalUnitName, order.role) &&
      AddSubject(made, NID_commonName, order.name) &&
      X509_set_issuer_name(made, X509_get_subject_name(parent)) == 1 &&
      X509_set_pubkey(made, subject.get()) == 1 &&
      AddExtensions(made, parent, order) &&
      X509_sign(made, signer.get(), nullptr) > 0;
  if (!ok)
    return Malformed("OpenSSL cannot issue a certificate for " + order.name);
  return Serialised(PEM_write_bio_X509, made);
}

absl::StatusOr<CertifiedKey> IssueKey(const CertifiedKey* issuer,
                                      const CertificateOrder& order) {
  CertifiedKey pair = {NewPrivateKey(), ""};
  ASSIGN_OR_RETURN(const std::string public_key, PublicKeyOf(pair.key));
  ASSIGN_OR_RETURN(
      pair.chain,
      IssueCertificate(issuer != nullptr ? *issuer : pair, public_key, order));
  return pair;
}

absl::StatusOr<CertificateInfo> InspectCertificate(const std::string& chain) {
  ASSIGN_OR_RETURN(const auto parsed, ReadCertificate(chain));
  CertificateInfo info;
  info.name = SubjectField(parsed.get(), NID_commonName);
  info.role = SubjectField(parsed.get(), NID_organizationalUnitName);
  ASSIGN_OR_RETURN(info.public_key,
                   StrongPublicKey(X509_get0_pubkey(parsed.get())));
  ASSIGN_OR_RETURN(info.not_before, TimeOf(X509_get0_notBefore(parsed.get())));
  ASSIGN_OR_RETURN(info.not_after, TimeOf(X509_get0_notAfter(parsed.get())));
  if (X509_digest(parsed.get(), EVP_sha256(), info.fingerprint.bytes.data(),
                  nullptr) != 1) {
    return Malformed("the certificate is malformed");
  }
  return info;
}

absl::StatusOr<CertificateInfo> InspectKey(const CertifiedKey& pair) {
  ASSIGN_OR_RETURN(CertificateInfo info, InspectCertificate(pair.chain));
  ASSIGN_OR_RETURN(const std::string public_key, PublicKeyOf(pair.key));
  if (public_key != info.public_key)
    return Malformed("the key does not match the certificate");
  return info;
}

absl::StatusOr<std::string> VerifyChain(const std::string& chain,
                                        const std::string& authorities,
                                        CertificateUse use) {
  const auto presented = ReadCertificates(chain);
  const auto trusted = ReadCertificates(authorities);
  if (sk_X509_num(presented.get()) < 1)
    return Malformed("expected a certificate in PEM format");
  const SslPtr<X509_STORE> store(X509_STORE_new());
  for (int i = 0; i < sk_X509_num(trusted.get()); ++i) {
    X509_STORE_add_cert(store.get(), sk_X509_value(trusted.get(), i));
  }
  const SslPtr<X509_STORE_CTX> context(X509_STORE_CTX_new());
  DILOCO_CHECK(X509_STORE_CTX_init(context.get(), store.get(),
                                   sk_X509_value(presented.get(), 0),
                                   presented.get()) == 1);
  DILOCO_CHECK(X509_STORE_CTX_set_purpose(context.get(),
                                          use == CertificateUse::kServer
                                              ? X509_PURPOSE_SSL_SERVER
                                              : X509_PURPOSE_SSL_CLIENT) == 1);
  X509_STORE_CTX_set_flags(context.get(), X509_V_FLAG_NO_CHECK_TIME);
  if (X509_verify_cert(context.get()) != 1) {
    return Malformed(
        X509_verify_cert_error_string(X509_STORE_CTX_get_error(context.get())));
  }
  const auto* path = X509_STORE_CTX_get0_chain(context.get());
  return Serialised(PEM_write_bio_X509,
                    sk_X509_value(path, sk_X509_num(path) - 1));
}

bool CertifiesHost(const std::string& chain, const std::string& host) {
  const auto parsed = ReadCertificate(chain);
  if (!parsed.ok()) return false;
  return IsIpAddress(host)
             ? X509_check_ip_asc(parsed->get(), host.c_str(), 0) == 1
             : X509_check_host(parsed->get(), host.data(), host.size(), 0,
                               nullptr) == 1;
}

std::string UtcText(absl::Time time) {
  return absl::FormatTime("%Y-%m-%dT%H:%M:%SZ", time, absl::UTCTimeZone());
}

}  // namespace diloco
