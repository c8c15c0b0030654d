"""Overlapped steps count exactly once when their worker leaves or its next lease is shorter."""

import signal
import unittest
from pathlib import Path

import first_run
import harness
import journal
from stored_run import checkpoint_header

INTERVAL = 20
OVERLAP = 16
SETTINGS = {
    # min_updates holds the round even if worker-1 has been silent for too long to get a lease.
    "sync": {"interval": INTERVAL, "overlap": "80%", "deadline": "1h", "min_updates": 2},
    "join": {"probe": False, "lease": "1h", "wait_for": 1},
}


class HeldRun(harness.Cluster):
    """A run whose first round awaits worker-1, while worker-0 holds overlapped steps."""

    def __init__(self):
        super().__init__(2, harness.ENDLESS, change=first_run.settings(SETTINGS))

    def start_into_overlap(self, drain_timeout="1h"):
        """Returns worker-0 once it has submitted its update and trained the whole overlap."""
        self.start_coordinator()
        self.ctl("pause").check_returncode()
        address = f"127.0.0.1:{harness.free_port()}"
        change = {"listen": {"metrics": address}, "drain_timeout": drain_timeout}
        worker = self.start_worker(0, change=change)
        for process in (worker, self.start_worker(1)):
            self.wait_log(process, "has the global model")
        self.workers[1].freeze()
        self.ctl("resume").check_returncode()
        self.wait_status(
            lambda now: all(fragment.get("delivered") for fragment in now["rounds"]),
            "worker-0 has submitted every fragment",
        )
        steps = f"diloco_worker_inner_steps_total {INTERVAL + OVERLAP}\n"
        self.wait(lambda: steps in harness.get(f"http://{address}/metrics")[1], "the overlap ends")
        return worker

    def release(self):
        self.workers[1].signal(signal.SIGCONT)
        self.ctl("set", "sync.min_updates", "1").check_returncode()

    def drain(self):
        self.ctl("drain", "worker-0").check_returncode()

    def send_sigterm(self):
        self.workers[0].signal(signal.SIGTERM)

    def trained_tokens(self, number):
        return checkpoint_header(Path(self.path(f"scratch-{number}")))["totals"]["tokens"]

    def counted_tokens(self, number):
        """Returns the worker's tokens in each fragment of the global model."""
        tokens = first_run.FRAGMENTS * [0]
        for closed in journal.closed_rounds(self):
            for member in closed.get("members", []):
                if member["worker"] == f"worker-{number}":
                    tokens[journal.fragment_of(closed)] += int(member["tokens"])
        return tokens


class Leaving(unittest.TestCase):
    def test_a_drained_worker_submits_its_overlap(self):
        self.check_all_steps_count(HeldRun.drain)

    def test_a_worker_submits_its_overlap_after_sigterm(self):
        self.check_all_steps_count(HeldRun.send_sigterm)

    @harness.margins("3s", "20s", "2m")
    def test_a_drained_worker_reports_what_it_cannot_submit_in_time(self, timeout):
        self.check_warning(HeldRun.drain, timeout)

    @harness.margins("3s", "20s", "2m")
    def test_a_worker_reports_what_it_cannot_submit_in_time_after_sigterm(self, timeout):
        self.check_warning(HeldRun.send_sigterm, timeout)

    def check_all_steps_count(self, ask_to_leave):
        with HeldRun() as run:
            worker = run.start_into_overlap()
            ask_to_leave(run)
            run.wait_log(worker, "leaving the run")
            run.release()
            self.assertEqual(worker.wait(), 0, worker.log())
            run.stop()
            trained = run.trained_tokens(0)
            self.assertGreaterEqual(trained, (INTERVAL + OVERLAP) * harness.BATCH_TOKENS)
            self.assertEqual(set(run.counted_tokens(0)), {trained}, worker.log())
            self.assertNotIn("not submitted", worker.log())
            journal.check(self, run)

    def check_warning(self, ask_to_leave, timeout):
        with HeldRun() as run:
            worker = run.start_into_overlap(timeout)
            ask_to_leave(run)
            self.assertEqual(worker.wait(), 0, worker.log())
            harness.require("exiting now" not in worker.log(), "the worker ends before its timer")
            self.assertRegex(worker.log(), rf" warning .*\b{OVERLAP} steps were not submitted")
            self.assertNotIn("nothing is left to submit", worker.log())


class ShorterLease(unittest.TestCase):
    def test_a_lower_interval_keeps_the_token_count(self):
        self.check_token_count("sync.interval", 5)

    def test_a_smaller_batch_keeps_the_token_count(self):
        self.check_token_count("train.batch_tokens", harness.SEQ_LEN)

    def check_token_count(self, key, value):
        with HeldRun() as run:
            run.start_into_overlap()
            run.ctl("set", key, str(value)).check_returncode()
            run.release()
            run.wait_version(3)
            run.stop()
            records = (event["record"] for event in run.journal_records())
            updates = [r["update_committed"] for r in records if "update_committed" in r]
            submitted = sum(int(update["value"]["tokens"]) for update in updates)
            self.assertEqual(int(run.status()["folded_tokens"]), submitted / first_run.FRAGMENTS)
            journal.check(self, run)


if __name__ == "__main__":
    harness.main()
