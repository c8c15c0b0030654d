// Provides smart pointers for OpenSSL's objects. Only common/security uses it.
#ifndef COMMON_SECURITY_OPENSSL_H_
#define COMMON_SECURITY_OPENSSL_H_

#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <memory>
#include <string>

#include "common/base/logging.h"

namespace diloco {

struct OpenSslFree {
  void operator()(BIO* p) const { BIO_free(p); }
  void operator()(BIGNUM* p) const { BN_free(p); }
  void operator()(EVP_CIPHER_CTX* p) const { EVP_CIPHER_CTX_free(p); }
  void operator()(EVP_PKEY* p) const { EVP_PKEY_free(p); }
  void operator()(SSL* p) const { SSL_free(p); }
  void operator()(SSL_CTX* p) const { SSL_CTX_free(p); }
  void operator()(X509* p) const { X509_free(p); }
  void operator()(X509_EXTENSION* p) const { X509_EXTENSION_free(p); }
  void operator()(X509_REQ* p) const { X509_REQ_free(p); }
  void operator()(X509_STORE* p) const { X509_STORE_free(p); }
  void operator()(X509_STORE_CTX* p) const { X509_STORE_CTX_free(p); }
  void operator()(STACK_OF(X509) * p) const { sk_X509_pop_free(p, X509_free); }
};

template <typename T>
using SslPtr = std::unique_ptr<T, OpenSslFree>;

// Calls `write`, such as PEM_write_bio_X509, with a memory buffer and `args`,
// and returns what it wrote.
template <typename Write, typename... Args>
std::string Serialised(Write write, Args... args) {
  const SslPtr<BIO> out(BIO_new(BIO_s_mem()));
  DILOCO_CHECK(write(out.get(), args...) == 1);
  char* data = nullptr;
  const auto size = BIO_get_mem_data(out.get(), &data);
  return std::string(data, size);
}

}  // namespace diloco

#endif  // COMMON_SECURITY_OPENSSL_H_
