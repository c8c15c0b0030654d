#include "worker/island/collective_watch.h"

#include <algorithm>
#include <thread>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/time/clock.h"

namespace diloco {
namespace {

constexpr absl::Duration kTick = absl::Milliseconds(200);
constexpr int kSlowdown = 10;

using RanksByActivity = std::map<RankActivity, std::vector<int>>;

std::string WhatRanksDo(const RanksByActivity& ranks) {
  std::vector<std::string> clauses;
  for (const auto& [activity, numbers] : ranks) {
    const char* doing = "done";
    if (activity == RankActivity::kBusy) doing = "still at work";
    if (activity == RankActivity::kInCollective)
      doing = "waiting in a collective";
    clauses.push_back(absl::StrCat(
        numbers.size() == 1 ? "rank " : "ranks ", absl::StrJoin(numbers, ", "),
        numbers.size() == 1 ? " is " : " are ", doing));
  }
  return absl::StrJoin(clauses, "; ");
}

}  // namespace

CollectiveWatch::CollectiveWatch(RankLinks& links, absl::Duration timeout,
                                 std::string advice)
    : links_(links), timeout_(timeout), advice_(std::move(advice)) {
  std::thread([this] {
    absl::Status status;
    while (status.ok()) {
      absl::SleepFor(kTick);
      status = Tick();
    }
    links_.Fail(status);
  }).detach();
}

absl::Status CollectiveWatch::Tick() {
  RanksByActivity ranks = links_.Activities();
  const bool at_work = ranks.contains(RankActivity::kBusy);
  MutexLock lock(&mu_);
  if (kind_.empty()) return absl::OkStatus();
  taken_ += kTick;
  all_waiting_ = at_work ? absl::ZeroDuration() : all_waiting_ + kTick;
  const auto known = longest_.find(kind_);
  if (known == longest_.end()) {
    if (all_waiting_ < 3 * timeout_) return absl::OkStatus();
  } else {
    const auto step = longest_.find("step");
    const absl::Duration usual = step == longest_.end()
                                     ? known->second
                                     : std::max(known->second, step->second);
    if (taken_ < 2 * timeout_ + kSlowdown * usual) return absl::OkStatus();
  }
  return absl::UnavailableError(absl::StrCat(
      "its ", kind_, " has not ended after ", absl::ToInt64Seconds(taken_),
      " s (", WhatRanksDo(ranks), "); check ",
      at_work ? "the devices of the ranks at work, and " : "the devices, and ",
      "start the island again. ", advice_,
      "If it was only slow, raise island.timeout"));
}

CollectiveWatch::Operation::Operation(CollectiveWatch& watch, std::string kind)
    : watch_(watch) {
  MutexLock lock(&watch_.mu_);
  watch_.kind_ = std::move(kind);
  watch_.taken_ = watch_.all_waiting_ = absl::ZeroDuration();
}

CollectiveWatch::Operation::~Operation() {
  MutexLock lock(&watch_.mu_);
  absl::Duration& longest = watch_.longest_[std::exchange(watch_.kind_, "")];
  longest = std::max(longest, watch_.taken_);
}

}  // namespace diloco
