// What strangers send: a token, a signing request or a certificate.
#include "common/security/certificate.h"
#include "common/security/token.h"
#include "tests/fuzz/fuzz_input.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string text(diloco::fuzz::Text(data, size));
  if (const auto token = diloco::ParseToken(text); token.ok()) {
    DILOCO_CHECK(
        diloco::ParseToken(diloco::EncodeToken(*token)).value().address ==
        token->address);
    DILOCO_CHECK(token->secret.size() == diloco::kTokenSecretBytes);
  }
  diloco::PublicKeyOfRequest(text).IgnoreError();
  diloco::InspectCertificate(text).IgnoreError();
  // A credentials directory holds a key and certificates. PEM readers skip the
  // blocks of other kinds, so one text can stand for all its files.
  diloco::InspectKey({text, text}).IgnoreError();
  diloco::VerifyChain(text, text, diloco::CertificateUse::kClient)
      .IgnoreError();
  diloco::CertifiesHost(text, "localhost");
  DILOCO_CHECK(
      !diloco::VerifyChain(text, "", diloco::CertificateUse::kClient).ok());
  return 0;
}
