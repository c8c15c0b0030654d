#include "common/io/openssl_check.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>

#include <array>
#include <cstdio>
#include <cstdlib>

#include "common/base/utf8.h"

namespace diloco {

void ExitIfOpenSslIsUnusable() {
  std::array<unsigned char, EVP_MAX_MD_SIZE> digest;
  if (OPENSSL_init_crypto(OPENSSL_INIT_LOAD_CONFIG, nullptr) == 1 &&
      EVP_Digest("", 0, digest.data(), nullptr, EVP_sha256(), nullptr) == 1) {
    return;
  }
  const char* named = std::getenv("OPENSSL_CONF");
  std::fprintf(stderr,
               "OpenSSL does not work with the settings in %s, which may "
               "demand a FIPS module that it lacks. Set OPENSSL_CONF=/dev/null "
               "to use its defaults.\n",
               Printable(named != nullptr ? named : "openssl.cnf").c_str());
  std::_Exit(2);
}

}  // namespace diloco
