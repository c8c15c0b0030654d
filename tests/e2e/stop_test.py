"""SIGTERM: every daemon ends with exit code 0, nothing is lost, and the run
goes on where it was."""
import re
import signal
import time
import unittest

import harness

# A run, and the steps of a window, that are long enough to interrupt.
ROUNDS = (14, 60, 600)
WINDOWS = (200, 2000, 20000)


def long_windows(steps, rounds):
    return {"sync": {"interval": steps},
            "train": {"tokens": 2 * rounds * steps * harness.BATCH_TOKENS}}


class Stop(unittest.TestCase):

    @harness.margins(*ROUNDS)
    def test_C5_4_everything_stopped_with_sigterm_goes_on_to_the_same_theta(
            self, rounds):
        undisturbed = harness.undisturbed_digest(rounds=rounds)
        with harness.Cluster(rounds=rounds) as cluster:
            cluster.start_all()
            cluster.wait_version(5)
            # The coordinator first: no worker can tell it that it leaves, so
            # no round goes on without one.
            self.assertEqual(cluster.coordinator.terminate(), 0)
            cluster.require_rounds_left(2)
            for worker in cluster.workers.values():
                self.assertEqual(worker.terminate(), 0)
            cluster.start_all()
            self.assertEqual(cluster.finish(), undisturbed)
            self.assertIn("state=checkpoint", cluster.workers[0].log())

    def test_C5_4_worker_stopped_with_sigterm_leaves_and_the_others_go_on(
            self):
        with harness.Cluster(rounds=harness.ENDLESS) as cluster:
            cluster.start_all()
            cluster.wait_version(3)
            self.assertEqual(cluster.workers[1].terminate(), 0)
            cluster.wait_log(cluster.coordinator, "worker-1 left")
            version = int(cluster.status()["rounds"][0]["version"])
            # No deadline could close these rounds.
            cluster.wait_version(version + 3)
            cluster.wait_log(cluster.start_worker(1, flags=harness.DEBUG),
                             "uploaded")
            cluster.stop()

    def start_into_window(self, cluster, **change):
        """Starts the run; returns worker 1 once it has taken a step."""
        address = f"127.0.0.1:{harness.free_port()}"
        cluster.start_coordinator()
        cluster.start_worker(0)
        worker = cluster.start_worker(
            1, change={"listen": {"metrics": address}, **change})
        cluster.wait_log(worker, "has the global model")
        cluster.wait(
            lambda: re.search(r"(?m)^diloco_worker_inner_steps_total [1-9]",
                              harness.get(f"http://{address}/metrics")[1]),
            "worker-1 has taken a step")
        return worker

    @staticmethod
    def require_mid_window(worker, window):
        harness.require(f"({window}/{window})" not in worker.log(),
                        "the worker stops in its first window")

    @harness.margins(*WINDOWS)
    def test_C5_4_worker_stopped_in_mid_window_hands_in_its_steps(self, window):
        change = long_windows(window, harness.ENDLESS)
        with harness.Cluster(change=change) as cluster:
            self.start_into_window(cluster)
            self.assertEqual(cluster.workers[1].terminate(), 0)
            self.require_mid_window(cluster.workers[1], window)
            log = cluster.workers[1].log()
            steps = int(re.search(r"submitting (\d+) steps of round 1", log)[1])
            self.assertGreater(steps, 0)
            self.assertLess(steps, window)
            self.assertIn("nothing is left to submit", log)
            # The round does not wait for it, and has its tokens.
            cluster.wait_log(cluster.coordinator, "round 1 closed")
            again = cluster.start_worker(1)
            cluster.wait_log(again, "joined")
            cluster.stop()
            self.assertIn("state=checkpoint", again.log())
            records = [event["record"] for event in cluster.events()]
            closed = [record["round_closed"] for record in records
                      if "round_closed" in record]
            members = {m["worker"]: int(m["weight"])
                       for m in closed[0]["members"]}
            self.assertEqual(members, {
                "worker-0": window * harness.BATCH_TOKENS,
                "worker-1": steps * harness.BATCH_TOKENS})

    @harness.margins(*WINDOWS)
    @harness.long
    @harness.alone
    def test_C5_4_worker_ends_in_drain_timeout_though_nobody_answers(
            self, window):
        change = long_windows(window, rounds=1)
        undisturbed = harness.undisturbed_digest(change=change)
        for timeout, word in ((3, "drain_timeout"),
                              (30, "kept in a checkpoint")):
            with harness.Cluster(change=change) as cluster:
                worker = self.start_into_window(
                    cluster, drain_timeout=f"{timeout}s")
                # It accepts connections and says nothing.
                cluster.coordinator.freeze()
                asked = time.monotonic()
                self.assertEqual(worker.terminate(), 0)
                if harness.LONG:
                    self.assertLess(time.monotonic() - asked, timeout + 5)
                self.require_mid_window(worker, window)
                self.assertIn(word, worker.log())
                cluster.coordinator.signal(signal.SIGCONT)
                cluster.start_worker(1)
                self.assertEqual(cluster.finish(), undisturbed)

    @harness.margins(*ROUNDS)
    def test_C5_4_second_signal_ends_a_worker_at_once_and_it_recovers(
            self, rounds):
        undisturbed = harness.undisturbed_digest(rounds=rounds)
        with harness.Cluster(rounds=rounds) as cluster:
            cluster.start_all()
            cluster.wait_version(3)
            # Both are there when it wakes up.
            cluster.workers[1].freeze()
            cluster.require_rounds_left(2)
            for number in (signal.SIGTERM, signal.SIGINT, signal.SIGCONT):
                cluster.workers[1].signal(number)
            self.assertIn(cluster.workers[1].wait(),
                          (128 + signal.SIGTERM, 128 + signal.SIGINT))
            cluster.start_worker(1)
            self.assertEqual(cluster.finish(), undisturbed)

    def test_worker_writes_a_checkpoint_on_sigusr1_and_trains_on(self):
        with harness.Cluster(workers=1, rounds=harness.ENDLESS) as cluster:
            cluster.start_all()
            cluster.wait_version(1)
            cluster.workers[0].signal(signal.SIGUSR1)
            cluster.wait_log(cluster.workers[0], "checkpoint requested")
            cluster.wait_version(cluster.last_round() + 1)
            cluster.stop()

    @harness.margins(*ROUNDS)
    @harness.alone
    def test_C5_4_coordinator_ends_though_a_worker_is_frozen_or_asked_twice(
            self, rounds):
        undisturbed = harness.undisturbed_digest(rounds=rounds)
        with harness.Cluster(rounds=rounds) as cluster:
            cluster.start_all()
            cluster.wait_version(3)
            # It holds a long poll, or half an upload, and does not answer.
            cluster.workers[1].freeze()
            cluster.require_rounds_left(4)
            version = cluster.last_round()
            cluster.coordinator.signal(signal.SIGTERM)
            # Its grace is ten seconds.
            limit = 30 if harness.LONG else harness.PATIENCE
            self.assertEqual(cluster.coordinator.wait(limit), 0)
            cluster.workers[1].signal(signal.SIGCONT)
            cluster.start_coordinator()
            cluster.wait_version(version + 2)
            # Twice while it is frozen: both are there when it wakes up.
            cluster.coordinator.freeze()
            cluster.coordinator.signal(signal.SIGTERM)
            cluster.coordinator.signal(signal.SIGINT)
            cluster.coordinator.signal(signal.SIGCONT)
            self.assertIn(cluster.coordinator.wait(),
                          (128 + signal.SIGTERM, 128 + signal.SIGINT))
            cluster.start_coordinator()
            self.assertEqual(cluster.finish(), undisturbed)

    @harness.margins(65536, 262144)
    @harness.long
    def test_C5_4_coordinator_stopped_during_a_fold_folds_to_the_same_theta(
            self, vocab):
        # Two million parameters, nearly all of them rows that the data does
        # not use: a fold that takes a while, from windows that do not.
        change = {"model": {"vocab": vocab}, "sync": {"interval": 1},
                  "train": {"tokens": 6 * harness.SEQ_LEN,
                            "batch_tokens": harness.SEQ_LEN},
                  "state": {"image_every": 1}}
        undisturbed = harness.undisturbed_digest(workers=1, change=change)
        with harness.Cluster(workers=1, change=change) as cluster:
            cluster.start_all()
            hits = number = 0
            while number < 5:
                cluster.wait(lambda: re.search(r"round \d+ closed",
                                               cluster.coordinator.log()),
                             "a round closes", pause=0.002)
                self.assertEqual(cluster.coordinator.terminate(), 0)
                # What was asked before the next round opened, was asked
                # before this one was published.
                log = cluster.coordinator.log()
                number = int(re.findall(r"round (\d+) closed", log)[-1])
                before = log.split("stopping")[0]
                hits += (number < 6 and f"round {number} closed" in before
                         and f"round {number + 1} opened" not in before)
                cluster.start_coordinator()
            harness.require(hits > 0, "a signal arrives during a fold")
            self.assertEqual(cluster.finish(), undisturbed)


if __name__ == "__main__":
    harness.main()
