// The arithmetic of `dilococtl plan`.
#include "coordinator/plan/run_plan.h"

#include <map>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/model/fragments.h"
#include "common/tensor/part_file.h"
#include "coordinator/cli/commands.h"
#include "coordinator/plan/plan_summary.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// A run that names no preset gets `diloco`, and has fixed rules for its disk.
RunConfig Load(std::string sync, const std::string& tokens = "10M") {
  if (!sync.contains("preset:")) sync = "preset: diloco, " + sync;
  const auto loaded = ParseRunConfig(
      FileSystem::Posix(), "run.yaml",
      "run: {name: kjv}\n"
      "model: {layers: 4, hidden: 64, heads: 4, ffn: 172, vocab: 512, tied: "
      "true}\n"
      "data: {seq_len: 64}\n"
      "train: {tokens: " +
          tokens + ", batch_tokens: 512}\nsync: {" + sync +
          "}\n"
          "keep: {last: 5, every: 50}\nstate: {spread: false, image_every: "
          "8}\n");
  CAPTURE(loaded.status().ToString());
  REQUIRE(loaded.ok());
  return loaded->config;
}

TEST_CASE("plan: the pauses of Llama 3 8B on 64 GPUs") {
  const auto pauses = [](const std::string& sync, int ranks, double port_rate) {
    const auto loaded = ParseRunConfig(
        FileSystem::Posix(), "run.yaml",
        "run: {name: llama}\n"
        "model: {layers: 32, hidden: 4096, heads: 32, kv_heads: 8, ffn: 14336, "
        "vocab: 128256}\n"
        "data: {seq_len: 8192}\n"
        "train: {tokens: 100B, batch_tokens: 1048576, precision: fp32}\n"
        "sync: {preset: diloco, interval: 30, up: fp16, down: fp16, " +
            sync + "}\n");
    CAPTURE(loaded.status().ToString());
    REQUIRE(loaded.ok());
    PlanInput input;
    input.step = absl::Milliseconds(1900);
    input.ranks = ranks;
    input.disk_rate = input.cores = 1e15;
    input.port_rate = port_rate;
    return PlanOf(loaded->config, input).value().pauses.value();
  };
  // 32.1 GB pass between the ranks twice at 50 GB/s. They divide the rest.
  const PausePlan plain = pauses("overlap: 5", 64, 1e12);
  CHECK(plain.sync_seconds == Approx(1.316).epsilon(0.01));
  CHECK(plain.network_seconds == 0);
  // 27.9 GB pass once more and are copied twice at 45 GB/s, and 666 TFLOP in
  // TF32 are divided among the ranks.
  const PausePlan flat = pauses("overlap: 5, flatten: true", 64, 1e12);
  CHECK(flat.sync_seconds - plain.sync_seconds == Approx(1.83).epsilon(0.01));
  CHECK(flat.share_in_steps == Approx(0.947).epsilon(0.002));
  CHECK(pauses("overlap: 5, flatten: true", 1, 1e12).sync_seconds -
            pauses("overlap: 5", 1, 1e12).sync_seconds ==
        Approx(0.62 + 2.66).epsilon(0.01));
  // Without overlap, training also waits for the network, and for rank 0 to
  // relay 15.8 GB at 3 GB/s and as much at 12 GB/s.
  const PausePlan blocking = pauses("overlap: 0", 64, 1.25e9);
  CHECK(blocking.sync_seconds - plain.sync_seconds ==
        Approx(6.63).epsilon(0.01));
  // One step hides only a part of that work.
  CHECK(pauses("overlap: 1", 64, 1e12).sync_seconds - plain.sync_seconds ==
        Approx(6.63 - 1.9 + 0.064).epsilon(0.01));
  CHECK(blocking.network_seconds == Approx(51.4).epsilon(0.01));
  CHECK(blocking.share_in_steps == Approx(0.490).epsilon(0.01));
}

TEST_CASE("plan: fragments, offsets, means, peaks and totals") {
  const RunConfig config = Load(
      "interval: 40, fragments: 3, pattern: balanced, overlap: 5, up: int8");
  PlanInput input;
  input.workers = 4;
  input.step = absl::Milliseconds(250);
  input.port_rate = 1e6;
  const auto plan = PlanOf(config, input);
  REQUIRE(plan.ok());
  const Layout layout = *ModelLayout(config.model, config.sync.fragments);
  REQUIRE(plan->fragments.size() == 3);
  CHECK(plan->parameters == layout.parameters);
  int64_t parameters = 0;
  uint64_t up = 0;
  uint64_t largest_up = 0;
  for (size_t f = 0; f < 3; ++f) {
    const FragmentPlan& fragment = plan->fragments[f];
    parameters += fragment.parameters;
    CHECK(fragment.bytes_up ==
          PartFileBytes(Codec::kInt8, layout.fragments[f].elements));
    CHECK(fragment.bytes_down ==
          PartFileBytes(Codec::kFp32, layout.fragments[f].elements));
    up += fragment.bytes_up;
    largest_up = std::max(largest_up, fragment.bytes_up);
  }
  CHECK(parameters == plan->parameters);
  CHECK(plan->bytes_up == up);
  CHECK(plan->fragments[0].offset == 0);
  CHECK(plan->fragments[0].first_due == 40);
  CHECK(plan->fragments[1].offset == 13);
  CHECK(plan->fragments[2].first_due == 26);
  // 10M tokens in steps of 4 x 512; rounds of 40 steps, which take 10 s.
  CHECK(plan->inner_steps == 4883);
  CHECK(plan->rounds == 123);
  CHECK(plan->mean_up == Approx(static_cast<double>(up) / 10));
  // Half of 5 steps up, half of them down.
  CHECK(plan->peak_up == Approx(static_cast<double>(largest_up) / 0.625));
  CHECK(plan->ingress == Approx(123.0 * 4 * static_cast<double>(up)));
  CHECK(plan->sync_seconds ==
        Approx(4 * static_cast<double>(up + plan->bytes_down) / 1e6));
  // 5 steps of it are hidden, in each of 123 rounds of the fragment.
  double waits = 0;
  for (const FragmentPlan& fragment : plan->fragments) {
    const auto bytes =
        static_cast<double>(fragment.bytes_up + fragment.bytes_down);
    waits += std::max(0.0, 4 * bytes / 1e6 - 5 * 0.25);
  }
  CHECK(waits > 0);
  CHECK(plan->wait_seconds == Approx(123 * waits));
  CHECK(plan->cost_per_billion == 0);  // No prices.
  RunConfig priced = config;
  priced.prices = {2, 0.05};
  const auto cost = PlanOf(priced, input);
  const double paused =
      123 * (plan->pauses->sync_seconds + plan->pauses->evaluation_seconds +
             plan->pauses->checkpoint_seconds);
  CHECK(paused > 0);
  CHECK(cost->gpu_cost == Approx(2 * 4 *
                                 (4883 * 0.25 + plan->wait_seconds + paused +
                                  plan->first_download_seconds) /
                                 3600));
  // It holds the weights, two moments, the global model and the residual.
  CHECK(plan->checkpoint_bytes == static_cast<uint64_t>(20 * layout.elements));
  CHECK(cost->egress_cost == Approx(0.05 * plan->egress / 1e9));
  CHECK(cost->cost_per_billion ==
        Approx((cost->gpu_cost + cost->egress_cost) * 100));
  // 2 x 3/4 x 4 bytes a parameter in each of 40 steps, against one exchange.
  CHECK(plan->ratio_up == Approx(6.0 * static_cast<double>(plan->parameters) *
                                 4883 / (123 * static_cast<double>(up))));
  CHECK(plan->coordinator_bytes ==
        static_cast<uint64_t>(8 * layout.elements) + (96 << 20));
}

TEST_CASE("plan: the disk, round trips and overwritten steps cost time") {
  PlanInput input;
  const auto summary = [&input](const std::string& overlap) {
    const RunConfig config =
        Load("transfer: fast, interval: 30, overlap: " + overlap);
    std::string text = PlanSummary(config, input, *PlanOf(config, input),
                                   *AdviceFor(config, input));
    CHECK(std::ranges::count(text, '\n') <= 12);
    return text;
  };
  CHECK(absl::StrContains(summary("0"), "give yours with --link"));
  input.round_trip = absl::Seconds(1);
  CHECK(absl::StrContains(summary("0"), "with 83% of the time"));
  CHECK(absl::StrContains(summary("0"), "limit    round trips"));
  CHECK(absl::StrContains(summary("0"), "sync.overlap to auto"));
  CHECK_FALSE(absl::StrContains(summary("0"), "store"));
  CHECK(absl::StrContains(summary("15"), "with 50% of the time"));
  CHECK(absl::StrContains(summary("auto"), "with 100% of the time"));
  // Two updates and a change take 30 s to write. Almost every seventh
  // round adds a snapshot of 150 s, of which its steps hide 30.
  input = {};
  input.disk_rate =
      static_cast<double>(PlanOf(Load("transfer: fast"), input)->bytes_up) / 10;
  CHECK(absl::StrContains(summary("0"), "with 39% of the time"));
  CHECK(absl::StrContains(summary("0"), "limit    the coordinator's disk"));
}

TEST_CASE("plan: one fragment is due once an interval, all at once") {
  const auto plan = PlanOf(Load("interval: 40"), PlanInput());
  REQUIRE(plan.ok());
  REQUIRE(plan->fragments.size() == 1);
  CHECK(plan->largest_share == 1);
  CHECK(plan->fragments[0].offset == 0);
  CHECK(plan->fragments[0].parameters == plan->parameters);
}

// By key.
std::map<std::string, Advice> Advised(const RunConfig& config, uint32_t workers,
                                      double port_rate = 1e9) {
  PlanInput input;
  input.workers = workers;
  input.port_rate = port_rate;
  std::map<std::string, Advice> all;
  const std::vector<Advice> list = *AdviceFor(config, input);
  for (const Advice& advice : list) {
    all[advice.key] = advice;
  }
  return all;
}

TEST_CASE("plan: what is known to do well follows workers and length") {
  const auto advised = [](uint32_t workers, const std::string& tokens,
                          const std::string& key, double port_rate = 1e9) {
    return Advised(Load("", tokens), workers, port_rate)[key].advised;
  };
  // 162 outer steps with two workers: a short run.
  CHECK(advised(2, "5M", "sync.interval") == "30");
  CHECK(advised(2, "5M", "outer.momentum") == "0.5");
  CHECK(advised(2, "5M", "outer.lr") == "0.7");
  CHECK(advised(2, "10M", "sync.interval") == "30");
  CHECK(advised(2, "10M", "outer.momentum") == "0.9");
  CHECK(advised(2, "10M", "outer.lr") == "0.6");
  // What a slow port needs makes it short.
  CHECK(std::stoi(advised(2, "10M", "sync.interval", 3e3)) > 50);
  CHECK(advised(2, "10M", "outer.momentum", 3e3) == "0.5");
  // 130 and 24 outer steps with eight workers.
  CHECK(advised(8, "16M", "outer.momentum") == "0.9");
  CHECK(advised(8, "1M", "outer.momentum") == "0.5");
  CHECK(advised(8, "100M", "outer.lr") == "0.8");
  CHECK(advised(8, "100M", "sync.up") == "int4");
  CHECK(advised(8, "100M", "sync.min_updates") == "4");
  CHECK(advised(8, "100M", "sync.quorum") == "all");
  CHECK(advised(32, "1G", "sync.up") == "int4");
  CHECK(advised(32, "1G", "sync.min_updates") == "16");
  CHECK(advised(32, "1G", "sync.quorum") == "90%");
  CHECK(advised(32, "1G", "sync.down") == "int4");
}

TEST_CASE("plan: it compresses first, overlaps second and lengthens last") {
  // This run has 8,160 steps, or 272 rounds at H = 30.
  const RunConfig config = Load("", "8355840");
  auto fast = Advised(config, 2, 1e6);
  CHECK(fast["sync.transfer"].advised == "fast");
  CHECK(fast["sync.overlap"].advised == "auto");
  CHECK(fast["sync.interval"].advised == "30");
  CHECK_FALSE(fast.contains("sync.stagger"));

  auto slow = Advised(config, 2, 3e4);
  CHECK(slow["sync.overlap"].advised == "auto");
  CHECK(slow["sync.interval"].advised == "30");

  auto slower = Advised(config, 2, 1.1e4);
  CHECK(slower["sync.interval"].advised == "39");
  CHECK_FALSE(absl::StrContains(slower["sync.interval"].reason, "MuLoCo"));

  const std::string why = Advised(config, 2, 3e3)["sync.interval"].reason;
  CAPTURE(why);
  CHECK(absl::StrContains(why, "the links allow only 58 rounds"));
  CHECK(absl::StrContains(why, "H = 240 cost 5% in loss"));
  CHECK(absl::StrContains(why, "a store"));
}

TEST_CASE("plan: two bits are for four or more sites that their links limit") {
  const RunConfig config = Load("transfer: fast", "16711680");
  CHECK(Advised(config, 4, 1e9)["sync.up"].advised == "int4");
  CHECK(Advised(config, 3, 6e3)["sync.up"].advised == "int4");
  auto slow = Advised(config, 4, 6e3);
  CHECK(slow["sync.down"].advised == "int2");
  CHECK(absl::StrContains(slow["sync.up"].reason, " rounds instead of "));
  const RunConfig two =
      Load("transfer: fast, up: int2, down: int2", "16711680");
  CHECK_FALSE(Advised(two, 2, 1e9)["sync.up"].IsChange());
  CHECK(Advised(two, 4, 6e3)["sync.up"].reason == slow["sync.up"].reason);
}

TEST_CASE("plan: an automatic interval hides a slow sync") {
  const RunConfig file = Load("transfer: fast, interval: auto, overlap: auto");
  REQUIRE(file.sync.interval == 25);
  PlanInput input;
  input.workers = 2;
  input.step = absl::Seconds(1);
  input.link_rate = 2e3;
  REQUIRE(PlanOf(file, input)->wait_seconds > 0);
  const RunConfig settled = WithPlannedInterval(file, input).value();
  const RunPlan plan = PlanOf(settled, input).value();
  CHECK(plan.wait_seconds == 0);
  CHECK(settled.sync.interval == Approx(1.5 * plan.sync_seconds).margin(1));
}

TEST_CASE("plan: the links are not blamed for a short run's few rounds") {
  const RunConfig config =
      Load("transfer: fast, interval: auto, overlap: auto", "300k");
  const Advice advice =
      Advised(*WithPlannedInterval(config, {}), 2)["sync.interval"];
  CHECK(advice.reason == "auto: 21 rounds; the run is too short for 100");
}

TEST_CASE("plan: advice states its traffic, and needs a gain") {
  auto advice = Advised(Load("interval: 90"), 2);
  CHECK(
      absl::StrContains(advice["sync.interval"].reason, "3 times the traffic"));
  CHECK_FALSE(advice["sync.overlap"].IsChange());
  CHECK(Advised(Load(""), 2, 3e4)["sync.overlap"].IsChange());
}

TEST_CASE("plan: a short run gets a shorter interval, for 100 rounds") {
  CHECK(Advised(Load("", "2048000"), 2)["sync.interval"].advised == "20");
  // No link makes it fewer than ten.
  CHECK(Advised(Load("", "2048000"), 2, 1)["sync.interval"].advised == "200");
}

TEST_CASE("plan: a site's link can limit a run without a store") {
  const RunConfig config = Load("transfer: fast");
  PlanInput input;
  input.link_rate = 1e3;
  const RunPlan plan = *PlanOf(config, input);
  CHECK(plan.sync_seconds == Approx(static_cast<double>(plan.bytes_up) *
                                    (1 + plan.largest_share) / 1e3));
  const std::vector<Advice> advice = *AdviceFor(config, input);
  CHECK(absl::StrContains(
      std::ranges::find(advice, "sync.interval", &Advice::key)->reason,
      "faster links at the sites"));
}

TEST_CASE("plan: the sparse preset keeps its codecs and a shorter interval") {
  auto sparse = Advised(Load("preset: sparse", "200M"), 8, 2e4);
  auto dense = Advised(Load("", "200M"), 8, 2e4);
  CHECK(Advised(Load("preset: sparse", "1M"), 8, 1e5)["outer.lr"].advised ==
        "3");
  CHECK(Advised(Load("preset: sparse", "100G"), 8, 1e5)["outer.lr"].advised ==
        "7");
  CHECK(sparse["sync.up"].advised == "topk2");
  CHECK(sparse["sync.down"].advised == "topk4");
  CHECK(std::stoi(sparse["sync.interval"].advised) <
        std::stoi(dense["sync.interval"].advised));
}

TEST_CASE("plan: a store is suggested if the port limits a local run") {
  RunConfig config = Load("interval: 40");
  PlanInput input;
  input.workers = 8;
  input.link_rate = input.port_rate = 1e5;
  const RunPlan local = *PlanOf(config, input);
  CHECK(local.suggest_store);
  input.link_rate = 1e4;  // The workers' own links are the limit.
  CHECK_FALSE(PlanOf(config, input)->suggest_store);
  input.link_rate = 1e5;
  input.step = absl::Hours(1);  // The transfers hardly matter.
  CHECK_FALSE(PlanOf(config, input)->suggest_store);

  config.store.url = "s3://bucket/kjv";
  input.step = absl::Seconds(1);
  input.port_rate = 1;
  const RunPlan plan = *PlanOf(config, input);
  CHECK_FALSE(plan.suggest_store);
  CHECK(plan.sync_seconds == local.store.round_seconds);
  CHECK(plan.wait_seconds ==
        Approx(static_cast<double>(plan.rounds) * plan.sync_seconds));
  CHECK(plan.disk.full == 0);
  CHECK(plan.store.egress_bytes * static_cast<double>(plan.rounds) ==
        Approx(plan.egress - 4.0 * input.workers * plan.parameters)
            .epsilon(1e-3));
  CHECK(AdviceFor(config, input)->front().reason.find("through the store") !=
        std::string::npos);
}

TEST_CASE("plan: advice that is taken stays the advice") {
  const uint32_t workers = GENERATE(2, 3, 8, 32);
  const std::string tokens = GENERATE("5M", "40M", "300M", "1G");
  const double port_rate = GENERATE(3e4, 1e6, 1e9);
  CAPTURE(workers, tokens, port_rate);
  RunConfig config = Load("interval_first: 10, rounds_first: 2", tokens);
  const std::map<std::string, Advice> first =
      Advised(config, workers, port_rate);
  std::string taken = first.contains("sync.rounds_first")
                          ? ""
                          : "interval_first: 10, rounds_first: 2, ";
  for (const auto& [key, advice] : first) {
    if (key.starts_with("sync."))
      absl::StrAppend(&taken, key.substr(5), ": ", advice.advised, ", ");
  }
  config = Load(taken, tokens);
  for (const auto& [key, again] : Advised(config, workers, port_rate)) {
    CAPTURE(key, again.reason);
    CHECK(again.advised ==
          (first.contains(key) ? first.at(key).advised : again.value));
  }
}

}  // namespace
}  // namespace diloco
