// Creates presigned URLs, with Signature Version 4 in the query string.
#ifndef COMMON_BUCKET_SIGV4_H_
#define COMMON_BUCKET_SIGV4_H_

#include <cstdint>
#include <map>
#include <string>

#include "absl/time/time.h"
#include "common/bucket/aws_profile.h"

namespace diloco {

// Google's signature is Amazon's under other names. Google accepts its own
// headers only with its own names.
enum class Signer : uint8_t { kAmazon, kGoogle };

struct UnsignedRequest {
  std::string method;
  std::string origin;  // SCHEME://HOST[:PORT]
  std::string path;    // The unescaped path, starting with a slash.
  std::map<std::string, std::string> query = {};
  // The signed headers, with names in lower case. The request must carry
  // exactly these values.
  std::map<std::string, std::string> headers = {};
};

std::string Presign(UnsignedRequest request, const AwsKeys& keys,
                    const std::string& region, absl::Time now,
                    absl::Duration valid_for, Signer signer = Signer::kAmazon);

}  // namespace diloco

#endif  // COMMON_BUCKET_SIGV4_H_
