#include "worker/sync/staging.h"

#include <algorithm>
#include <string>

#include "common/tensor/layout.h"
#include "tests/support/catch.h"
#include "worker/sync/anchors.h"

namespace diloco {
namespace {

// Counts the buffers that exist, since each is pinned for as long as it lives.
struct PinCounter final : Parameters {
  absl::Status ReadParameters(int64_t, absl::Span<float> out) override {
    std::ranges::fill(out, 0.0F);
    return absl::OkStatus();
  }
  absl::Status WriteParameters(int64_t, absl::Span<const float>) override {
    return absl::OkStatus();
  }
  absl::Status ReadFlattened(absl::Span<const HiddenMatrix>) override {
    return absl::OkStatus();
  }
  std::shared_ptr<void> Pin(absl::Span<float>) override { return pin; }
  int64_t buffers() const { return pin.use_count() - 1; }

  std::shared_ptr<void> pin = std::make_shared<int>();
};

TEST_CASE("parts of about one size share a staging buffer") {
  PinCounter local;
  StagingPool pool(&local);
  for (const size_t elements : {1000, 1050, 900})
    CHECK(pool.Acquire(elements)->values.size() >= elements);
  CHECK(local.buffers() == 1);
  const auto small = pool.Acquire(100);
  CHECK(local.buffers() == 2);
  pool.Trim();
  CHECK(local.buffers() == 2);
  // Nobody has used the large buffer since, and the small one is still held.
  pool.Trim();
  CHECK(local.buffers() == 1);
}

TEST_CASE("only the parts in flight keep a copy of their weights") {
  constexpr int kParts = 4;
  std::vector<TensorDecl> tensors;
  tensors.reserve(kParts);
  for (int f = 0; f < kParts; ++f) {
    tensors.push_back(
        {.name = std::to_string(f), .shape = {16, 16}, .fragment = f});
  }
  const Layout layout = BuildLayout(tensors, kParts).value();
  PinCounter local;
  Anchors anchors(layout, &local);
  const auto sync = [&](uint32_t part) {
    REQUIRE(anchors.Take(part, {.keep = true}).ok());
    CHECK(anchors.HasKept(part));
    const Values model = Values::Zeros(layout.fragments[part].elements);
    REQUIRE(anchors.Adopt(part, model, Anchors::MergeMode::kMixTaken, 0).ok());
    CHECK_FALSE(anchors.HasKept(part));
  };
  sync(0);
  const int64_t buffers = local.buffers();
  for (uint32_t part = 1; part < kParts; ++part) sync(part);
  CHECK(local.buffers() == buffers);
}

}  // namespace
}  // namespace diloco
