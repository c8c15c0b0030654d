"""`sync.overlap: auto` on simulated links, whose time does not depend on the machine."""

import re
import unittest

import first_run
import harness
from simulate_test import report, simulate

INTERVAL = 20
ROUNDS = 10
SLOW_LINK = "--links=20k/50ms"


def cluster_with(**sync):
    change = {
        "sync": {"interval": INTERVAL, "overlap": "auto", **sync},
        "train": {"tokens": 2 * ROUNDS * INTERVAL * harness.BATCH_TOKENS},
        "join": {"probe": False},
        "eval": {"every": "never"},
    }
    return harness.Cluster(change=first_run.settings(change))


class Auto(unittest.TestCase):
    def overlaps(self, cluster, *flags):
        done = simulate(cluster, "out", "--log-level=debug", *flags)
        self.assertEqual(done.returncode, 0, done.stderr)
        found = re.findall(r"round \d+ opened: .*?(?:overlap (\d+); )?deadline", done.stderr)
        return [int(steps or 0) for steps in found]

    def test_a_slow_sync_is_hidden_and_the_run_can_be_replayed(self):
        with cluster_with() as cluster:
            overlaps = self.overlaps(cluster, SLOW_LINK, "--jitter=0.1")
            self.assertEqual((len(overlaps), overlaps[0], overlaps[-1]), (ROUNDS, 0, 0))
            self.assertEqual(len(set(overlaps[5:-1])), 1, overlaps)
            self.assertGreater(overlaps[5], INTERVAL / 4)
            done = simulate(cluster, "again", "--decisions", cluster.path("out", "state"))
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(report(cluster, "again")["digests"], report(cluster, "out")["digests"])

    def test_a_site_downloads_only_a_sync_of_a_new_model(self):
        with cluster_with() as cluster:
            done = simulate(cluster, "out", "--log-level=debug", SLOW_LINK)
            self.assertEqual(done.returncode, 0, done.stderr)
            start = done.stderr.partition("has the global model")[0]
            # Each of the two sites would download all 15 parts.
            self.assertIn(start.count(" downloaded "), range(1, 15))

    def test_waiting_for_a_slower_site_is_no_reason_to_overlap(self):
        with cluster_with() as cluster:
            self.assertEqual(self.overlaps(cluster, "--speeds=1,0.5"), ROUNDS * [0])

    def test_settings_that_lose_or_cannot_keep_the_steps_are_named(self):
        for sync, code, text in (
            ({"overlap": 5}, 0, "5 of every 20; auto keeps them"),
            ({"mix": 0.5}, 0, "has no effect"),
            ({"overlap": "40%", "merge": "slip"}, 2, "a percentage needs sync.merge exact"),
            ({"overlap": "120%"}, 2, "out of bounds"),
        ):
            with self.subTest(sync), cluster_with(**sync) as cluster:
                done = cluster.ctl("config", "check", cluster.write_run_file())
                self.assertEqual(done.returncode, code, done.stderr)
                self.assertIn(text, done.stdout + done.stderr)


if __name__ == "__main__":
    harness.main()
