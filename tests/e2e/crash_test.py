"""Processes that are killed with SIGKILL and started again: the run goes on,
and where no deadline decides it ends with the theta of an undisturbed run.

DILOCO_E2E_KILLS sets how often a process is killed (default 6, in the long form
200), and DILOCO_E2E_SEED at which moments."""
import glob
import os
import random
import re
import time
import unittest

import first_run
import harness

KILLS = int(os.environ.get("DILOCO_E2E_KILLS", 200 if harness.LONG else 6))
SEED = int(os.environ.get("DILOCO_E2E_SEED", "11"))
ROUNDS = 6 + 2 * KILLS


class Crash(unittest.TestCase):

    @classmethod
    def setUpClass(cls):
        with first_run.Cluster(rounds=ROUNDS) as cluster:
            first_run.check(cluster)
            cluster.start_all()
            cls.undisturbed = first_run.finish(cluster)

    def kill_at_random(self, cluster, random_seed, victim, start):
        """Kills `victim()` and calls `start()`, KILLS times, each after some
        new versions and a moment anywhere in a round."""
        draw = random.Random(random_seed)
        version = 1  # The joiner submits its first update in round 2.
        for _ in range(KILLS):
            version += draw.randint(1, 2)
            cluster.wait_version(version)
            # Any moment will do: this is when the process dies, not a wait
            # for something to happen.
            time.sleep(draw.uniform(0, 0.15))
            victim().kill()
            start()

    def test_C7_1_coordinator_killed_at_random_moments_ends_with_the_same_theta(
            self):
        with first_run.Cluster(rounds=ROUNDS) as cluster:
            cluster.start_all()
            self.kill_at_random(cluster, SEED, lambda: cluster.coordinator,
                                cluster.start_coordinator)
            self.assertEqual(first_run.finish(cluster), self.undisturbed)
            self.assertGreaterEqual(
                int(cluster.status()["fencing"]["epoch"]), KILLS + 1)

    def test_C7_3_worker_killed_at_random_moments_ends_with_the_same_theta(
            self):
        with first_run.Cluster(rounds=ROUNDS) as cluster:
            cluster.start_all()
            self.kill_at_random(cluster, SEED + 1, lambda: cluster.workers[1],
                                lambda: cluster.start_worker(1))
            self.assertEqual(first_run.finish(cluster), self.undisturbed)


class LostWork(unittest.TestCase):
    @harness.alone
    def test_C7_3_killed_worker_loses_at_most_checkpoint_every_of_work(self):
        # Windows of several seconds, checkpoints in the middle of them.
        every = 1.0
        interval = 3000
        # The run ends when it is told to, however fast the machine is.
        run = {"workers": 2 if harness.LONG else 1, "rounds": 100000,
               "change": {"sync": {"interval": interval}}}
        draw = random.Random(13)
        with harness.Cluster(**run) as cluster:
            cluster.start_coordinator()
            for number in range(1, cluster.count):
                cluster.start_worker(number)
            port = harness.free_port()
            settings = {"checkpoint": {"every": f"{every}s"},
                        "listen": {"metrics": f"127.0.0.1:{port}"}}

            def totals():
                text = harness.get(f"http://127.0.0.1:{port}/metrics")[1]
                steps = re.search(r"^diloco_worker_inner_steps_total (\S+)",
                                  text, re.M)
                seconds = re.search(
                    r"^diloco_worker_step_duration_seconds_sum (\S+)", text, re.M)
                return float(steps[1]), float(seconds[1])

            def checkpoints():
                return set(glob.glob(
                    cluster.path("scratch-0", "checkpoint-*.ckpt")))

            worker = cluster.start_worker(0, change=settings)
            before = 0
            inside_a_window = False
            for kill in range(3 if harness.LONG else 2):
                cluster.wait_log(worker, "has the global model" if kill == 0
                                 else "resuming from a checkpoint")
                # Anywhere from the first checkpoint of this life on.
                cluster.wait(lambda: totals()[0] > 0, "work is done")
                old = checkpoints()
                cluster.wait(lambda: (totals()[1] > every if harness.LONG
                                      else checkpoints() - old),
                             "a checkpoint is due")
                time.sleep(draw.uniform(0, every))
                steps, seconds = totals()
                worker.kill()
                worker = cluster.start_worker(0, change=settings)
                cluster.wait_log(worker, "resuming from a checkpoint")
                kept = int(re.search(r"resuming from a checkpoint.*"
                                     r"inner_steps=(\d+)", worker.log())[1])
                lost = (before + steps - kept) * seconds / steps
                if harness.LONG:
                    # The write itself, and what was done after the look.
                    self.assertLess(lost, every + 0.5)
                self.assertGreater(kept, before)
                inside_a_window |= kept % interval != 0
                before = kept
            self.assertTrue(inside_a_window)
            cluster.ctl("stop")
            digest = cluster.finish()
            last = cluster.status()["rounds"][0]["version"]
        with harness.Cluster(**run) as undisturbed:
            undisturbed.start_coordinator()
            undisturbed.ctl("stop", "--after-round", str(last))
            for number in range(undisturbed.count):
                undisturbed.start_worker(number)
            self.assertEqual(undisturbed.finish(), digest)


if __name__ == "__main__":
    harness.main()
