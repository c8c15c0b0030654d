"""`diloco-worker simulate`: the same theta as real processes, bit for bit; kills,
speeds and lines; what it writes and what it refuses."""
import collections
import json
import os
import shutil
import unittest

import harness

# What `diloco-worker simulate` starts. Calling it directly loads LibTorch once
# instead of twice.
SIMULATOR = (os.path.join(harness.BIN, "diloco-simulate"),)


def simulate(cluster, out, *flags, data=None, names=True, program=SIMULATOR):
    """Simulates the cluster's run file; what the command said."""
    shards = ",".join(os.path.join(harness.data_dir(), f"train-{n % 3}.bin")
                      for n in range(cluster.count))
    command = [*program, "--config",
               cluster.write_run_file(), "--data",
               data or (harness.data_dir() if cluster.leases else shards),
               "--out", cluster.path(out)]
    if names:
        command += ["--names", ",".join(f"worker-{n}"
                                        for n in range(cluster.count))]
    return harness.run(command + list(flags))


def digests(cluster, out):
    """By fragment and its version; a row's own is theta's."""
    found = {}
    newest = collections.Counter()
    with open(cluster.path(out, "rounds.json"), encoding="utf-8") as rows:
        for row in map(json.loads, rows):
            fragment = row.get("fragment", 0)
            newest[fragment] += 1
            found[fragment, newest[fragment]] = row["digest"]
    return found


def report(cluster, out):
    with open(cluster.path(out, "report.json"), encoding="utf-8") as file:
        return json.load(file)


class Simulate(unittest.TestCase):

    def ok(self, done):
        self.assertEqual(done.returncode, 0, done.stderr)
        return done

    def test_a_dropped_update_arrives_with_the_next(self):
        # Under plain averaging a lone worker loses nothing, unless its last update is dropped.
        change = {"sync": {"preset": "fedavg", "up": "fp32"},
                  "eval": {"every": "1 round",
                           "shard": f"{harness.data_dir()}/valid.bin"}}
        with harness.Cluster(workers=1, rounds=8, change=change) as cluster:
            del cluster.settings["outer"]
            losses = {}
            for drop in ("0", "0.5"):
                self.ok(simulate(cluster, drop, "--drop", drop))
                with open(cluster.path(drop, "rounds.json"), encoding="utf-8") as rows:
                    losses[drop] = [json.loads(row)["eval_loss"] for row in rows]
            kept = [abs(a - b) < 1e-4 for a, b in zip(*losses.values())]
            self.assertEqual(kept.count(False), report(cluster, "0.5")["dropped_updates"])
            self.assertIn((False, True), list(zip(kept, kept[1:])))
            cluster.settings["sync"] = {"preset": "streaming", "interval": 8}
            self.assertIn("--drop needs", simulate(cluster, "refused", "--drop", "0.5").stderr)

    def test_an_update_that_spans_dropped_ones_is_not_screened(self):
        with harness.Cluster(workers=4, rounds=10, change={"screen": {"norm": 1.5}}) as cluster:
            done = self.ok(simulate(cluster, "out", "--drop", "0.3", "--log-level", "info"))
            self.assertGreater(report(cluster, "out")["dropped_updates"], 3)
            self.assertNotIn("screen.norm", done.stderr)

    def test_lengths_in_steps_for_another_pool_are_warned_of(self):
        change = {"train": {"tokens": "8 steps"}, "join": {"wait_for": 1}}
        with harness.Cluster(workers=2, change=change) as cluster:
            done = self.ok(simulate(cluster, "out"))
            self.assertIn("set join.expected to 2", done.stderr)

    def same_theta(self, change):
        with harness.Cluster(workers=2, rounds=4, seed=5,
                             change=change) as cluster:
            self.ok(simulate(cluster, "simulated"))
            cluster.start_all()
            cluster.finish()
            real = {}
            for event in cluster.events():
                fact = event["record"].get("version_published")
                if fact is not None:
                    place = fact.get("fragment", 0), int(fact["version"])
                    real[place] = fact["digest"]
            self.assertGreaterEqual(len(real), 4)
            self.assertEqual(digests(cluster, "simulated"), real)

    def test_theta_is_that_of_real_processes(self):
        self.same_theta({})

    def test_theta_is_that_of_real_processes_with_small_updates(self):
        self.same_theta({"sync": {"up": "e3m0", "error_feedback": "on"}})

    def test_theta_is_that_of_real_processes_with_sparse_updates(self):
        self.same_theta({"sync": {"preset": "sparse"},
                         "outer": {"momentum": 0}})

    def test_theta_is_that_of_real_processes_with_overlap(self):
        # Real processes take, send and fetch beside training; what arrives when
        # does not matter.
        self.same_theta({"sync": {"overlap": 3, "mix": 0.5}})

    def test_theta_is_that_of_real_processes_with_fragments(self):
        self.same_theta({"sync": {"fragments": 2, "pattern": "balanced",
                                  "overlap": 2, "mix": 0.5}})

    @harness.long
    def test_theta_is_that_of_real_processes_with_leased_data(self):
        self.same_theta(harness.leased())
        self.same_theta(harness.merged(harness.leased(), {
            "sync": {"fragments": 2, "overlap": 2, "mix": 0.5}}))

    def test_theta_is_that_of_real_processes_with_a_mixture(self):
        self.same_theta(harness.merged(harness.leased(), {"data": {
            "mixture": {"train-0.bin": 0.2, '"*"': 0.8}}}))

    def test_theta_is_that_of_real_processes_with_masked_documents(self):
        self.same_theta(harness.merged(harness.leased(), {"data": {
            "packing": "masked", "eos_id": ord("\n")}}))

    @harness.long
    def test_decisions_of_a_run_are_taken_again(self):
        """One worker misses rounds, one comes back with nothing, a setting
        changes: the simulation of the state directory has the same theta."""
        change = {"sync": {"quorum": 1, "grace": "200ms", "up": "e3m0",
                           "error_feedback": "on"},
                  "join": {"lease": "5s"}}
        with harness.Cluster(workers=3, rounds=harness.ENDLESS, change=change) as cluster:
            cluster.start_all()
            cluster.wait_version(3)
            cluster.workers[1].kill()
            cluster.workers[2].kill()
            shutil.rmtree(cluster.path("scratch-2"))
            version = cluster.status()["rounds"][0].get("version", 0)
            cluster.wait_version(int(version) + 3)
            changed = cluster.ctl("set", "outer.lr", "0.5")
            self.assertEqual(changed.returncode, 0, changed.stderr)
            for worker in [cluster.start_worker(number, flags=harness.DEBUG)
                           for number in (1, 2)]:
                cluster.wait(lambda: worker.log().count(" uploaded ") >= 3,
                             "a restarted worker takes part again")
            self.ok(cluster.ctl("decay", "--tokens", "10000"))
            digest = cluster.finish()
            done = self.ok(simulate(cluster, "again", "--decisions",
                                    cluster.path("state"), names=False))
            self.assertIn("worker-2 restarts without", done.stderr)
            found = report(cluster, "again")
            versions = found["recorded_versions"]
            self.assertEqual(versions["first_difference"], "")
            self.assertEqual(versions["same"], versions["compared"])
            self.assertGreater(versions["same"], 6)
            self.assertTrue(found["digests"][0].startswith(digest))

    def test_decisions_end_where_the_run_was_stopped(self):
        with harness.Cluster(workers=1, rounds=20) as cluster:
            cluster.start_coordinator()
            self.ok(cluster.ctl("stop", "--after-round", "2"))
            cluster.start_worker(0)
            cluster.finish()
            self.ok(simulate(cluster, "again", "--decisions",
                             cluster.path("state")))
            self.assertEqual(len(digests(cluster, "again")), 2)

    def test_decisions_end_with_windows_shorter_than_the_overlap(self):
        # The last window of the last fragment has one step.
        steps = 33
        change = {"sync": {"interval": 12, "overlap": 3, "mix": 0.5,
                           "fragments": 3, "pattern": "balanced"},
                  "train": {"tokens": 2 * steps * harness.BATCH_TOKENS}}
        with harness.Cluster(workers=2, change=change) as cluster:
            self.ok(simulate(cluster, "one"))
            self.ok(simulate(cluster, "two", "--decisions",
                             cluster.path("one", "state")))
            versions = report(cluster, "two")["recorded_versions"]
            self.assertEqual(versions["first_difference"], "")
            self.assertEqual(versions["same"], versions["compared"])

    def test_kill_speeds_lines_and_files(self):
        change = {"sync": {"deadline": "auto"}, "join": {"lease": "15s"}}
        with harness.Cluster(workers=3, rounds=4, change=change) as cluster:
            flags = ("--speeds", "1,0.5", "--links", "none,100k/10ms",
                     "--kill", "w2@2,w1@99", "--back-after", "20s")
            done = self.ok(simulate(cluster, "one", *flags, names=False))
            self.assertIn("w2 is killed in round 2", done.stderr)
            self.assertIn("w1 is not killed: the run ended before round 99",
                          done.stderr)
            again = self.ok(simulate(cluster, "two", *flags, names=False,
                                     program=(harness.WORKER, "simulate")))
            self.assertIn("MB sent", again.stdout)
            self.assertEqual(digests(cluster, "one"), digests(cluster, "two"))
            workers = {worker["name"]: worker
                       for worker in report(cluster, "one")["workers"]}
            self.assertEqual(set(workers), {"w1", "w2", "w3"})
            # On a line without limits nothing takes time; half as fast, a
            # step takes two seconds.
            self.assertEqual(workers["w1"]["transfer_seconds"], 0)
            self.assertGreater(workers["w3"]["transfer_seconds"], 0)
            self.assertAlmostEqual(workers["w1"]["train_seconds"],
                                   workers["w1"]["inner_steps"])
            self.assertAlmostEqual(workers["w3"]["train_seconds"],
                                   2 * workers["w3"]["inner_steps"])
            self.assertGreater(workers["w1"]["wait_seconds"], 0)
            # It is a run like any other.
            verified = harness.run([harness.CTL, "verify",
                                    cluster.path("one", "state")])
            self.assertEqual(verified.returncode, 0, verified.stderr)

    def test_workers_join_and_leave(self):
        change = {"join": {"wait_for": 1}}
        with harness.Cluster(workers=3, rounds=4, change=change) as cluster:
            done = self.ok(simulate(cluster, "out", "--join", "w2@3,w3@99",
                                    "--leave", "w1@6", names=False))
            self.assertIn("w3 never joins", done.stderr)
            with open(cluster.path("out", "rounds.json"),
                      encoding="utf-8") as rows:
                updates = [json.loads(row)["updates"] for row in rows]
            self.assertEqual(updates[:2], [1, 1])
            self.assertEqual(updates[3:5], [2, 2])
            self.assertEqual(set(updates[6:]), {1})

    def test_updates_get_as_small_as_the_slowest_line_asks_for(self):
        change = {"sync": {"up": "auto"}}
        with harness.Cluster(workers=2, rounds=4, change=change) as cluster:
            self.ok(simulate(cluster, "one", "--links", "none,100k/10ms",
                             names=False))
            found = harness.run([harness.CTL, "history",
                                 cluster.path("one", "state"), "--json"])
            changes = [round["settings"]
                       for round in map(json.loads, found.stdout.splitlines())
                       if round.get("settings")]
            self.assertEqual(len(changes), 1, found.stdout)
            self.assertIn("sync.up auto -> int4", str(changes))

    def test_what_cannot_be_is_refused(self):
        with harness.Cluster(workers=2, rounds=1) as cluster:
            for flags, words in (
                    (("--speeds", "0"), "--speeds"),
                    (("--links", "fast"), "--links"),
                    (("--join", "nobody@1"), "--join: there is no worker"),
                    (("--join", "w1@2"), "join.wait_for is 2"),
                    (("--join", "w1@2", "--leave", "w1@2"), "a later one"),
                    (("--leave", "w1@2,w2@3"), "0 workers in round 3"),
                    (("--kill", "w1"), "--kill"),
                    (("--kill", "nobody@1"), "no worker nobody"),
                    (("--workers", "1", "--names", "a"), "join.wait_for is 2")):
                done = simulate(cluster, "out", *flags, names=False)
                self.assertEqual(done.returncode, 2, done.stderr)
                self.assertIn(words, done.stderr)
            self.ok(simulate(cluster, "out"))
            done = simulate(cluster, "out")
            self.assertEqual(done.returncode, 2, done.stderr)
            self.assertIn("has a run already", done.stderr)


if __name__ == "__main__":
    harness.main()
