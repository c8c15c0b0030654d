"""`dilococtl stop` ends a run whose workers have gone."""

import unittest

import first_run
import harness
import journal

STAGGERED = {"sync": {"preset": "streaming", "fragments": 2, "overlap": 1}}


class WithoutWorkers:
    def start(self):
        change = harness.merged(self.change, {"sync": {"deadline": "1h"}})
        run = self.enterContext(harness.Cluster(1, harness.ENDLESS, change=change))
        run.start_all()
        run.wait_version(2)
        return run

    def lose_worker(self, run):
        run.ctl("set", "join.lease", "5s").check_returncode()
        run.wait_status(lambda now: now["workers"][0]["membership"] == "lost", "the worker is lost")

    def check_result(self, run):
        self.assertGreater(int(run.status()["folded_tokens"]), 0)
        journal.check(self, run)
        for command in (("verify", run.path("state")), ("export", "--out", run.path("model"))):
            done = run.ctl(*command)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_last_worker_has_left(self):
        run = self.start()
        self.assertEqual(run.workers[0].terminate(), 0)
        # The final evaluation waits one lease for a worker to return.
        run.ctl("set", "join.lease", "5s").check_returncode()
        run.stop()
        self.check_result(run)

    def test_the_last_worker_was_lost(self):
        run = self.start()
        run.workers.pop(0).kill()
        self.lose_worker(run)
        run.stop()
        self.check_result(run)

    def test_the_last_worker_is_lost_after_the_stop(self):
        run = self.start()
        run.workers.pop(0).kill()
        run.ctl("set", "join.lease", "5s").check_returncode()
        run.stop()
        self.check_result(run)


class PipelinedFragments(WithoutWorkers, unittest.TestCase):
    change = first_run.settings()


class StaggeredFragments(WithoutWorkers, unittest.TestCase):
    change = STAGGERED


if __name__ == "__main__":
    harness.main()
