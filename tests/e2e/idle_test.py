"""idle_timeout: a worker leaves a run that stands still, and loses nothing."""

import json
import signal
import time
import unittest
from pathlib import Path

import harness
from island_test import rank_env

IDLE = ("--idle-timeout", "1s")


class Idle(unittest.TestCase):
    def assert_leaves(self, cluster, worker, why):
        self.assertEqual(worker.wait(), 75, worker.log())
        self.assertIn(f"(idle_timeout), because {why}", worker.log())
        self.assertIn("idle_timeout", str(cluster.journal_records()))

    def test_a_waiting_run_ends_as_if_nobody_had_left(self):
        with harness.Cluster() as cluster:
            cluster.start_coordinator()
            mark = Path(cluster.path("marks", "idle"))
            env = {"DILOCO_IDLE_TIMEOUT": "1s", "DILOCO_IDLE_FILE": str(mark)}
            self.assert_leaves(cluster, cluster.start_worker(0, env), "the run has not started")
            self.assertTrue(mark.exists())
            cluster.start_worker(0)
            cluster.start_worker(1)
            self.assertEqual(cluster.finish(), harness.undisturbed_digest())
            self.assertEqual(cluster.start_worker(0, flags=IDLE).wait(), 0)

    def test_a_pause_loses_no_tokens(self):
        for preset in ("diloco", "streaming"):
            change = {"sync": {"preset": preset}}
            with harness.Cluster(1, harness.ENDLESS, change=change) as cluster:
                cluster.start_coordinator()
                settings = {"idle_timeout": "1s", "checkpoint": {"with_update": False}}
                cluster.start_worker(0)
                cluster.wait_version(1)
                cluster.workers[0].terminate()
                worker = cluster.start_worker(0, flags=harness.DEBUG, change=settings)
                cluster.wait_log(worker, "is published")
                cluster.ctl("pause")
                self.assert_leaves(cluster, worker, "the run is paused")
                cluster.ctl("resume")
                worker = cluster.start_worker(0, flags=harness.DEBUG)
                cluster.wait_log(worker, "is published")
                self.assertIn("state=checkpoint", worker.log())
                cluster.stop()
                ledger = json.loads(cluster.ctl("ledger", cluster.path("state"), "--json").stdout)
                for totals in ledger["fragments"]:
                    self.assertEqual((totals["again"], totals["lost"]), (0, 0), preset)

    @harness.margins(1, 10, 100)
    def test_a_missing_worker_counts_but_a_straggler_does_not(self, seconds):
        change = {"sync": {"min_updates": 2}, "join": {"lease": "10m"}}
        with harness.Cluster(rounds=harness.ENDLESS, change=change) as cluster:
            cluster.start_coordinator()
            straggler = cluster.start_worker(1)
            cluster.wait_status(lambda now: now.get("workers"), "the straggler has joined")
            worker = cluster.start_worker(0, None, harness.DEBUG, {"idle_timeout": f"{seconds}s"})
            cluster.wait(lambda: worker.code() or "is published" in worker.log(), "a round")
            harness.require("idle_timeout" not in worker.log(), "the run starts in time")
            straggler.freeze()
            time.sleep(seconds + 2)
            self.assertNotIn("idle_timeout", worker.log())
            straggler.signal(signal.SIGCONT)
            straggler.terminate()
            self.assert_leaves(cluster, worker, "the round waits for more workers")

    def test_every_rank_of_an_island_exits_with_75(self):
        with harness.Cluster() as cluster:
            cluster.start_coordinator()
            port = harness.free_port()
            command = [harness.WORKER, "run", "--config", cluster.write_worker_file(0), *IDLE]
            ranks = [cluster.start_program(command, "rank", rank_env(n, 2, port)) for n in (0, 1)]
            self.assert_leaves(cluster, ranks[0], "the run has not started")
            self.assertEqual(ranks[1].wait(), 75)


if __name__ == "__main__":
    harness.main()
