// Checks that OpenSSL works before a program depends on it.
#ifndef COMMON_IO_OPENSSL_CHECK_H_
#define COMMON_IO_OPENSSL_CHECK_H_

namespace diloco {

// Ends the process with one line on stderr and exit code 2 if OpenSSL's
// configuration leaves it without SHA-256, as one does that demands a missing
// FIPS module. Later code may then treat a failure of OpenSSL as a bug.
void ExitIfOpenSslIsUnusable();

}  // namespace diloco

#endif  // COMMON_IO_OPENSSL_CHECK_H_
