// A store's reply: a refusal is an error in printable text, and a listing is
// refused or has all its keys.
#include "common/base/utf8.h"
#include "common/bucket/store_reply.h"
#include "tests/fuzz/fuzz_input.h"

using namespace diloco;  // NOLINT

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const absl::string_view body = fuzz::Text(data, size);
  for (const long http : {301, 400, 403, 404, 500}) {
    const absl::Status status = StatusOfRefusal({http, body, size % 2 == 0});
    DILOCO_CHECK(!status.ok());
    DILOCO_CHECK(Printable(status.message()) == status.message());
    DILOCO_CHECK(!absl::IsNotFound(status) ||
                 XmlTexts(body, "Code").at(0) == "NoSuchKey");
  }
  if (const auto listing = ParseListing(body, "run/"); listing.ok()) {
    DILOCO_CHECK(listing->keys.size() == XmlTexts(body, "Key").size());
  }
  return 0;
}
