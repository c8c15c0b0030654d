// `assignment: leased`: what is leased, what is folded, what comes back.
#include <random>

#include "tests/support/catch.h"
#include "tests/support/data_account.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

using Code = absl::StatusCode;
using Windows = std::vector<DataAccount::Window>;

Digest FileDigest(int file) { return Sha256(absl::StrCat("file ", file)); }

// Windows of 10 tokens: a step draws 10 of them, a lease 100.
struct DataRun : CoreRun {
  explicit DataRun(const std::vector<uint64_t>& files) {
    policy.seq_len = 10;
    auto all = std::make_shared<std::vector<DataFile>>();
    for (const uint64_t windows : files) {
      all->push_back({FileDigest(static_cast<int>(all->size())), windows});
    }
    policy.files = std::move(all);
  }
  Decision Join(const std::string& name, const std::vector<int>& files,
                bool fresh = false) {
    JoinEvent event;
    event.worker = name;
    event.attempt = absl::StrCat("attempt of ", name, ++attempts);
    event.new_session = absl::StrCat("session of ", name, attempts);
    if (state.workers.count(name) != 0) {
      event.previous_session = SessionOf(name);
    }
    event.fresh = fresh;
    for (const int file : files) event.files.push_back(FileDigest(file));
    return Do(event);
  }
  // Everything of its lease; `end` where it is in its stream, 0: next to it.
  Decision Deliver(const std::string& name, uint64_t tokens = 0,
                   uint64_t end = 0) {
    UpdateValue value = Value(name, tokens);
    value.data_end =
        end != 0 ? end : state.workers.at(name).data_end + value.tokens;
    return Do(Verified(name, value));
  }
  void Want(const std::string& name, uint64_t tokens) {
    BeatEvent beat{name};
    beat.data_wanted = tokens;
    Do(beat);
  }
  void Round(const Names& names) {
    for (const std::string& name : names) Deliver(name);
    Fold();
  }
  const LeasedData& Of(const std::string& name) const {
    return state.workers.at(name).data;
  }
  DataAccount Account() const {
    DataAccount account;
    for (const Fact& fact : facts) REQUIRE(account.Add(fact) == "");
    return account;
  }
  int attempts = 0;
};

TEST_CASE("windows are leased with a round, in the order of names") {
  DataRun run({1000});
  run.Join("b", {0});
  CHECK(run.Count<DataLeased>() == 0);
  run.Join("a", {0});
  REQUIRE(run.Count<DataLeased>() == 2);
  CHECK(run.Of("a").grants == std::vector<DataGrant>{{0, {{0, 0, 0, 100}}}});
  CHECK(run.Of("b").grants == std::vector<DataGrant>{{0, {{0, 0, 100, 100}}}});
  CHECK(run.View("b").data.grants == run.Of("b").grants);
  // What is folded is not needed any more; the next round brings the next.
  run.Round({"a", "b"});
  CHECK(run.state.data.folded == 200);
  CHECK(run.Of("a").grants ==
        std::vector<DataGrant>{{100, {{0, 0, 200, 100}}}});
  CHECK(run.Of("a").settled == 100);
  CHECK(run.state.data.returned.empty());
}

TEST_CASE("a worker that may train on before its next lease has data for it") {
  DataRun run({1000});
  run.policy.overlap = 3;
  run.Join("a", {0});
  run.Join("b", {0});
  CHECK(run.Of("a").end == 130);
  run.Round({"a", "b"});
  CHECK(run.Of("a").end == 230);
}

TEST_CASE("a grant mixes several files, those furthest behind first") {
  DataRun run({40, 400, 400, 400, 400, 400, 400, 400, 400, 400});
  run.policy.wait_for = 1;
  run.Join("a", {0, 1, 2, 3, 4, 5, 6, 7, 8, 9});
  std::vector<DataRange> first = run.Of("a").grants[0].ranges;
  REQUIRE(first.size() == 8);
  CHECK(first[0] == DataRange{0, 0, 0, 13});
  CHECK(first[7] == DataRange{7, 0, 0, 12});
  run.Round({"a"});
  // The two that were not drawn from, then those with the least of them.
  std::vector<DataRange> second = run.Of("a").grants[0].ranges;
  REQUIRE(second.size() == 8);
  CHECK(second[0] == DataRange{8, 0, 0, 13});
  CHECK(second[1] == DataRange{9, 0, 0, 13});
}

// File 0 has a tenth of what is drawn, 1 and 2 the rest.
DataRun MixedRun() {
  DataRun run({50, 4000, 4000});
  run.policy.mixture = std::make_shared<const std::vector<DataSource>>(
      std::vector<DataSource>{{0.1, {0}}, {0.9, {1, 2}}});
  return run;
}

std::map<uint32_t, uint64_t> LeasedByFile(const DataRun& run) {
  std::map<uint32_t, uint64_t> windows;
  for (const Fact& fact : run.facts) {
    const auto* leased = std::get_if<DataLeased>(&fact);
    if (leased == nullptr) continue;
    for (const DataRange& range : leased->grant.ranges) {
      windows[range.file] += range.count;
    }
  }
  return windows;
}

TEST_CASE("a mixture's shares are kept, and a small source is drawn again") {
  DataRun run = MixedRun();
  run.Join("a", {0, 1, 2});
  run.Join("b", {0, 1, 2});
  for (int round = 1; round <= 20; ++round) {
    std::map<uint32_t, uint64_t> windows = LeasedByFile(run);
    REQUIRE(windows[0] + windows[1] + windows[2] ==
            static_cast<uint64_t>(200 * round));
    REQUIRE(windows[0] == static_cast<uint64_t>(20 * round));
    run.Round({"a", "b"});
  }
  // 50 windows, 420 leased.
  CHECK(run.state.data.files.at(0).epoch == 8);
  const DataAccount account = run.Account();
  for (uint64_t epoch = 0; epoch < 7; ++epoch) {
    for (uint64_t i = 0; i < 50; ++i) {
      REQUIRE(account.folded().count({0, epoch, i}) == 1);
    }
  }
  // Never in a lump: of any 100 windows in a row that a worker draws.
  DataAccount drawn = run.Account();
  const Windows& stream = drawn.stream("a");
  for (size_t first = 0; first + 100 <= stream.size(); ++first) {
    const auto small = std::count_if(
        stream.begin() + static_cast<int64_t>(first),
        stream.begin() + static_cast<int64_t>(first) + 100,
        [](const DataAccount::Window& one) { return std::get<0>(one) == 0; });
    REQUIRE(small >= 7);
    REQUIRE(small <= 13);
  }
}

TEST_CASE("who has a source that others lack gets more of it") {
  DataRun run = MixedRun();
  run.Join("a", {0, 1, 2});
  run.Join("b", {1, 2});
  for (int round = 1; round <= 10; ++round) run.Round({"a", "b"});
  std::map<uint32_t, uint64_t> windows = LeasedByFile(run);
  CHECK(windows[0] + windows[1] + windows[2] == 2200);
  // What b draws after a is not in a's share yet.
  CHECK(windows[0] >= 200);
  CHECK(windows[0] <= 220);
}

TEST_CASE("the sources at hand keep their ratio while another has no holder") {
  DataRun run({4000, 4000, 4000});
  run.policy.mixture = std::make_shared<const std::vector<DataSource>>(
      std::vector<DataSource>{{0.495, {0}}, {0.005, {1}}, {0.5, {2}}});
  run.Join("a", {0, 1});
  run.Join("b", {0, 1});
  for (int round = 1; round <= 10; ++round) run.Round({"a", "b"});
  std::map<uint32_t, uint64_t> windows = LeasedByFile(run);
  CHECK(windows[0] == 2178);
  CHECK(windows[1] == 22);
}

TEST_CASE("a changed mixture holds for what is drawn from then on") {
  DataRun run = MixedRun();
  run.Join("a", {0, 1, 2});
  run.Join("b", {0, 1, 2});
  for (int round = 1; round <= 5; ++round) run.Round({"a", "b"});
  const uint64_t before = LeasedByFile(run)[0];
  REQUIRE(before == 120);
  SettingsChanged change;
  change.revision = 1;
  change.changes = {{"data.mixture", "{old}", "{new}", false}};
  REQUIRE(Evolve(run.state, change).ok());
  run.facts.push_back(change);
  run.Deliver("a");
  run.Deliver("b");
  run.policy.mixture = std::make_shared<const std::vector<DataSource>>(
      std::vector<DataSource>{{0.5, {0}}, {0.5, {1, 2}}});
  run.Fold();
  for (int round = 1; round < 5; ++round) run.Round({"a", "b"});
  CHECK(LeasedByFile(run)[0] - before == 500);
}

TEST_CASE("what was not folded comes back and is leased before anything else") {
  DataRun run({1000});
  run.policy.late = LatePolicy::kReject;
  run.policy.deadline = absl::Seconds(60);
  run.policy.lease = absl::Minutes(10);
  run.Join("a", {0});
  run.Join("b", {0});
  // b misses the round, and its window is lost; it drew 70 windows.
  run.Deliver("a");
  run.Pass(absl::Seconds(61), {"a", "b"});
  run.Fold();
  REQUIRE(run.open_round().leases.count("b") == 1);
  // Its new window goes on from there, beyond what it was leased.
  run.Want("b", 1700);
  CHECK(run.Of("b").end == 200);
  run.Deliver("a");
  run.Deliver("b", 1000, 1700);
  run.Fold();
  CHECK(run.state.data.returned.empty());  // Leased again at once.
  const Windows again = [&] {
    Windows windows;
    for (const DataRange& range : run.Of("a").grants[0].ranges) {
      for (uint64_t i = 0; i < range.count; ++i) {
        windows.push_back({range.file, range.epoch, range.first + i});
      }
    }
    return windows;
  }();
  // Those of b's first 70 are with a now.
  CHECK(std::find(again.begin(), again.end(), DataAccount::Window{0, 0, 100}) !=
        again.end());
  CHECK(std::find(again.begin(), again.end(), DataAccount::Window{0, 0, 169}) !=
        again.end());
  run.Account();
}

TEST_CASE("the windows of a void round and of a refused update come back") {
  DataRun run({1000});
  run.policy.wait_for = 1;
  run.Join("a", {0});
  run.Refuse("a");  // Every update was refused: void.
  // The refused window ended at 100 windows, the next begins there.
  run.Want("a", 2000);
  run.Deliver("a", 1000, 2000);
  run.Fold();
  REQUIRE(run.Of("a").grants.size() == 1);
  CHECK(run.Of("a").grants[0] == DataGrant{200, {{0, 0, 0, 100}}});
}

TEST_CASE(
    "a round that needs every site names the one whose update was refused") {
  DataRun run({1000});
  run.policy.wait_for = run.policy.min_updates = 2;
  run.Join("a", {0});
  run.Join("b", {0});
  run.Deliver("a", 1000, 1000);
  run.Refuse("b");
  CHECK(absl::StrContains(run.View("a").notice, "the update of b was refused"));
}

TEST_CASE("ranges go only where they are held") {
  DataRun run({500, 500});
  run.Join("a", {0});
  run.Join("b", {1, 7});
  CHECK(run.Of("a").grants[0].ranges == std::vector<DataRange>{{0, 0, 0, 100}});
  CHECK(run.Of("b").grants[0].ranges == std::vector<DataRange>{{1, 0, 0, 100}});
  const Decision foreign = run.Join("c", {7, 8});
  CHECK(foreign.status.code() == Code::kFailedPrecondition);
  CHECK(run.state.workers.count("c") == 0);
  CHECK(FileNumbers(run.policy, {FileDigest(7), FileDigest(1)}) ==
        std::vector<uint32_t>{0, 2});
}

TEST_CASE("what comes back waits for a worker that has its file") {
  DataRun run({500, 500});
  run.policy.wait_for = 1;
  run.Join("b", {1});
  run.Refuse("b");
  run.Want("b", 2000);
  run.Join("a", {0});
  run.Deliver("b", 1000, 2000);
  run.Fold();
  // b's refused windows are its own file's, which a does not have.
  for (const DataGrant& grant : run.Of("a").grants) {
    for (const DataRange& range : grant.ranges) CHECK(range.file == 0);
  }
  REQUIRE_FALSE(run.Of("b").grants.empty());
  CHECK(run.Of("b").grants.back().ranges ==
        std::vector<DataRange>{{1, 0, 0, 100}});
}

TEST_CASE("what a worker that is away has goes out when its epoch ends") {
  DataRun run({300});
  run.Join("a", {0});
  run.Join("b", {0});
  run.Do(LeaveEvent{"b", "asked to stop"});
  run.Deliver("a");
  run.Fold();
  // There is more of the epoch.
  CHECK(run.Of("b").grants.size() == 1);
  CHECK(run.Of("a").grants[0].ranges ==
        std::vector<DataRange>{{0, 0, 200, 100}});
  run.Round({"a"});
  CHECK(run.Count<DataReclaimed>() == 1);
  CHECK(run.Of("b").grants.empty());
  CHECK(run.Of("b").revoked == 100);
  CHECK(run.Of("a").grants[0].ranges ==
        std::vector<DataRange>{{0, 0, 100, 100}});
  run.Round({"a"});
  CHECK(run.Account().folded().size() == 300);
  CHECK(run.Of("a").grants[0].ranges == std::vector<DataRange>{{0, 1, 0, 100}});

  // It comes back with a window of those, which are not its own any more.
  run.Join("b", {0}, /*fresh=*/false);
  CHECK(run.View("b").data.revoked == 100);
  run.Round({"a"});
  REQUIRE(run.open_round().leases.count("b") == 1);
  UpdateValue old = run.Value("b", 1000);
  old.data_end = 1500;
  const auto judged = run.Judge("b", run.round(), old);
  REQUIRE(judged.ok());
  CHECK(judged->kind == UploadVerdict::Kind::kLate);
  CHECK_THAT(judged->reason, Catch::Contains("leased to others"));
  old.data_end = 2000;
  CHECK(run.Judge("b", run.round(), old).ok());
  old.data_end = 2010;  // More than it was leased.
  CHECK(run.Judge("b", run.round(), old).status().code() ==
        Code::kInvalidArgument);
}

TEST_CASE("an update that may still be folded keeps its windows") {
  DataRun run({200});
  run.policy.min_updates = 1;
  run.Join("a", {0});
  run.Join("b", {0});
  run.Deliver("b");
  run.Do(LeaveEvent{"b", "asked to stop"});
  // The epoch has no more for a, and b's are in the open round.
  run.Want("a", 1500);
  CHECK(run.Count<DataReclaimed>() == 0);
  CHECK(run.Of("a").grants.back().ranges[0].epoch == 1);
  run.Deliver("a");
  run.Fold();
  CHECK(run.Account().folded().size() == 200);
}

TEST_CASE("a worker without what it held draws its windows again") {
  DataRun run({1000});
  run.Join("a", {0});
  run.Join("b", {0});
  run.Round({"a", "b"});
  const std::vector<DataGrant> before = run.Of("a").grants;
  run.Join("a", {0}, /*fresh=*/true);
  CHECK(run.Of("a").grants == before);
  run.Round({"a", "b"});
  CHECK(run.state.data.folded == 400);
  CHECK(run.state.data.returned.empty());
}

TEST_CASE("a crash between a round and its data is caught up with") {
  DataRun run({1000});
  run.policy.wait_for = 1;
  run.Join("a", {0});
  State cut = run.state;
  REQUIRE(std::holds_alternative<DataLeased>(run.facts.back()));
  run.facts.pop_back();
  State again;
  for (const Fact& fact : run.facts) REQUIRE(Evolve(again, fact).ok());
  run.state = again;
  run.Tick();
  CHECK(run.state == cut);
}

TEST_CASE("a worker that trains on asks for an interval more") {
  DataRun run({1000});
  run.policy.wait_for = 1;
  run.Join("a", {0});
  run.Want("a", 1000);
  CHECK(run.Of("a").end == 100);
  run.Want("a", 1001);
  CHECK(run.Of("a").end == 200);
  // However far it says that it is, an interval for a beat.
  run.Want("a", ~uint64_t{0});
  CHECK(run.Of("a").end == 300);
  run.Pass(absl::Seconds(1), {});
  CHECK(run.Of("a").end == 300);
  // It may never be in time for a round, and trains on all the same.
  for (uint64_t at = 300; at < 900; at += 100) {
    CHECK(run.Of("a").end == at);
    run.Want("a", 10 * at + 1);
  }
}

TEST_CASE("impossible facts of data are refused") {
  DataRun run({1000});
  run.policy.wait_for = 1;
  run.Join("a", {0});
  const State before = run.state;
  for (const DataLeased& bad : std::vector<DataLeased>{
           {"x", {0, {{0, 0, 100, 10}}}, 10},
           {"a", {90, {{0, 0, 100, 10}}}, 10},
           {"a", {100, {}}, 10},
           {"a", {100, {{0, 0, 100, 0}}}, 10},
           {"a", {100, {{0, 0, 90, 10}}}, 10},  // Leased before.
           {"a", {100, {{0, 2, 0, 10}}}, 10},   // Two epochs on.
           {"a", {100, {{0, 0, 100, 10}}}, 0}}) {
    CHECK_FALSE(Evolve(run.state, bad).ok());
    CHECK(run.state == before);
  }
  CHECK_FALSE(Evolve(run.state, DataReclaimed{"a"}).ok());
  CHECK_FALSE(Evolve(run.state, DataReclaimed{"x"}).ok());
}

// Workers that come and go, deliver, miss rounds and train on; each window is
// folded once in an epoch at most, and none is lost.
TEST_CASE("C1.8 an epoch is trained once by two workers, and then by three") {
  DataRun run({97});
  run.policy.batch_tokens = 80;  // 8 windows.
  run.policy.interval = 1;
  run.Join("a", {0});
  run.Join("b", {0});
  const auto round = [&] {
    Names names;
    for (const auto& lease : run.open_round().leases) {
      names.push_back(lease.first);
    }
    run.Round(names);
    return names.size();
  };
  CHECK(round() == 2);
  // Everybody starts again without what it held, and one more comes.
  run.Join("a", {0}, /*fresh=*/true);
  run.Join("b", {0}, /*fresh=*/true);
  run.Join("c", {0});
  size_t most = 0;
  while (run.state.data.folded < 3 * 97) most = std::max(most, round());
  CHECK(most == 3);
  const DataAccount account = run.Account();  // None is folded twice.
  for (uint64_t epoch = 0; epoch < 2; ++epoch) {
    for (uint64_t i = 0; i < 97; ++i) {
      REQUIRE(account.folded().count({0, epoch, i}) == 1);
    }
  }
}

TEST_CASE("no window is folded twice and none is lost, whatever happens") {
  for (uint32_t seed = 1; seed <= 40; ++seed) {
    INFO("seed " << seed);
    std::mt19937 random(seed);
    const auto below = [&](uint32_t n) { return random() % n; };
    DataRun run({150 + below(200), 50 + below(100), 20 + below(30)});
    run.policy.late = seed % 2 == 0 ? LatePolicy::kCarry : LatePolicy::kReject;
    run.policy.deadline = absl::Seconds(60);
    run.policy.lease = absl::Seconds(40);
    run.policy.overlap = below(4);
    if (seed % 3 == 0) {
      run.policy.mixture = std::make_shared<const std::vector<DataSource>>(
          std::vector<DataSource>{{0.3, {2}}, {0.7, {0, 1}}});
    }
    const Names names = {"a", "b", "c"};
    const std::vector<std::vector<int>> held = {{0, 1, 2}, {0, 1}, {1, 2}};
    std::map<std::string, uint64_t> drawn;  // Windows, by worker.
    for (int turn = 0; turn < 400; ++turn) {
      const size_t who = below(3);
      const std::string& name = names[who];
      const bool known = run.state.workers.count(name) != 0;
      const bool active =
          known && run.state.workers.at(name).membership == Membership::kActive;
      if (!active) {
        const bool fresh = !known || below(2) == 0;
        run.Join(name, held[who], fresh);
        const LeasedData& data = run.Of(name);
        if (fresh) drawn[name] = run.state.workers.at(name).data_end / 10;
        drawn[name] = std::max(drawn[name], data.revoked);
        continue;
      }
      switch (below(8)) {
        case 0:
          run.Do(LeaveEvent{name, "asked to stop"});
          break;
        case 1:
          run.Pass(absl::Seconds(30), {name});
          break;
        case 2:
          run.Pass(absl::Seconds(61), names);
          break;
        case 3:
          // A window that nobody will see.
          drawn[name] = std::min(drawn[name] + 30, run.Of(name).end);
          break;
        case 4:
          run.Want(name, 10 * (drawn[name] + 100));
          break;
        default: {
          if (run.folding()) {
            run.Fold();
            break;
          }
          if (!run.open() || run.open_round().leases.count(name) == 0) break;
          const uint64_t most = run.Of(name).end - drawn[name];
          const uint64_t count = std::min<uint64_t>(most, 10 * (1 + below(10)));
          if (count == 0) break;
          UpdateValue value = run.Value(name, 10 * count);
          value.data_end = 10 * (drawn[name] + count);
          const auto judged = run.Judge(name, run.round(), value);
          if (!judged.ok() || judged->kind != UploadVerdict::Kind::kSend) break;
          drawn[name] += count;
          run.Do(run.Verified(name, value));
          break;
        }
      }
      REQUIRE(drawn[name] <= run.Of(name).end);
    }
    DataAccount account = run.Account();
    REQUIRE(account.folded().size() == run.state.data.folded);
    REQUIRE(account.folded().size() > 100);
    // Of each window that was ever leased: folded, back, or with somebody.
    const std::set<DataAccount::Window> leased(account.leased().begin(),
                                               account.leased().end());
    std::multiset<DataAccount::Window> found(account.folded().begin(),
                                             account.folded().end());
    const auto add = [&](const DataRange& range) {
      for (uint64_t i = 0; i < range.count; ++i) {
        found.insert({range.file, range.epoch, range.first + i});
      }
    };
    for (const DataRange& range : run.state.data.returned) add(range);
    for (const std::string& name : names) {
      if (run.state.workers.count(name) == 0) continue;
      const LeasedData& data = run.Of(name);
      for (uint64_t i = data.settled; i < data.end; ++i) {
        found.insert(account.stream(name)[i]);
      }
    }
    REQUIRE(found.size() == leased.size());
    REQUIRE(std::set<DataAccount::Window>(found.begin(), found.end()) ==
            leased);
  }
}

}  // namespace
}  // namespace diloco
