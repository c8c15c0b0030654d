#include "common/base/parallel.h"

#include <algorithm>
#include <vector>

#include "absl/strings/str_cat.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("nested parallel loops visit every index once") {
  std::vector<int> visits(900);
  ParallelFor(30, [&](int64_t i) {
    ParallelFor(30, [&](int64_t j) { ++visits[30 * i + j]; });
  });
  CHECK(std::ranges::count(visits, 1) == 900);
}

TEST_CASE("a parallel loop reports its first error") {
  const absl::Status status = TryParallelFor(100, [](int64_t i) {
    return i < 37 ? absl::OkStatus() : absl::DataLossError(absl::StrCat(i));
  });
  CHECK(status.message() == "37");
}

}  // namespace

}  // namespace diloco
