// Signs boot nonces, so that only a holder of the run's fencing key can make
// one. A signed nonce is three random bytes, followed by five bytes of an HMAC
// over those bytes, the lineage and the epoch. That is short, but each guess
// takes an RPC from an invited worker.
#ifndef COMMON_SECURITY_BOOT_NONCE_H_
#define COMMON_SECURITY_BOOT_NONCE_H_

#include <string>

#include "common/base/fencing.h"

namespace diloco {

// Returns the first three bytes of `fencing.boot_nonce` with their signature.
// If `key` is empty, it returns the nonce unchanged.
std::string SignedBootNonce(const Fencing& fencing, const std::string& key);

// Returns whether the nonce is signed with `key`, or true if `key` is empty.
bool HasSignedBootNonce(const Fencing& fencing, const std::string& key);

}  // namespace diloco

#endif  // COMMON_SECURITY_BOOT_NONCE_H_
