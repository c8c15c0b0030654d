"""Rounds fit unequal sites, in simulated time. tests/bench/fleet_bench.py has many more fleets."""

import re
import sys
import tempfile
import unittest
from pathlib import Path

import harness

sys.path.insert(0, str(Path(harness.ROOT, "tests/bench")))
import fleet_bench


class Fleets(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.sync = fleet_bench.sync_of_config_init()

    def simulate(self, sites, steps, sync=None, first=None, **flags):
        join = {"wait_for": first or len(sites)}
        return fleet_bench.simulate(sites, self.sync | (sync or {}), steps, join, **flags)

    def test_the_interval_and_the_momentum_follow_a_long_sync(self):
        run = self.simulate([(1, 40), (0.2, 3)], 2400)
        self.assertEqual(len(run.intervals), 1, run.intervals)
        self.assertRegex(run.log, r"by sync.interval: auto: outer.momentum .* -> auto\((5|6)\d\)")
        self.assertGreater(min(run.sites), 0.75)

    def test_a_replay_follows_the_interval_and_a_leaver(self):
        sites = [(1, 2), (0.7, 14), (1, 2)]
        sync = {"interval": "auto(5)"}
        with tempfile.TemporaryDirectory() as out:
            run = self.simulate(sites, 900, sync, out=out, leave="w3@8")
            replay = self.simulate(sites, 900, sync, decisions=Path(out, "state"))
        self.assertTrue(run.intervals)
        self.assertRegex(replay.log[-2000:], r"the recorded one in (\d+) of \1 versions")

    def test_a_very_slow_site_holds_up_no_round(self):
        run = self.simulate([(1, 2), (0.01, 2)], 800, first=1)
        self.assertEqual(run.intervals, [])
        self.assertGreater(run.sites[0], 0.93)
        self.assertGreater(run.sites[1], 0)

    def test_no_round_waits_while_a_weak_joiner_catches_up(self):
        run = self.simulate([(1, 3), (0.04, 75)], 6000, first=1)
        self.assertLess(run.seconds, 1.05 * 6000)

    def test_a_round_waits_for_a_strong_joiner_on_a_thin_link(self):
        run = self.simulate([(1, 3), (1, 75)], 6000, first=1)
        self.assertGreater(run.sites[1], 0.6)

    def test_a_fast_joiner_ends_the_first_round_of_a_slow_site(self):
        run = self.simulate([(0.04, 1), (1, 1)], 600, first=1, join="w2@1")
        self.assertGreater(run.sites[1], 0.75)

    def test_a_thin_link_is_no_straggler_with_a_fixed_interval(self):
        for steps in ("equal", "by_speed"):
            with self.subTest(steps):
                sync = {"interval": 10, "steps": steps}
                run = self.simulate([(1, 0.1)] * 3 + [(1, 7)], 560, sync)
                self.assertGreater(run.sites[3], 0.9 * run.sites[0])
                self.assertNotIn("set sync.steps", run.log)

    def test_a_joiner_that_catches_up_is_not_stuck(self):
        sync = {"interval": 10, "steps": "equal"}
        run = self.simulate([(1, 9)] * 2, 500, sync, first=1, join="w2@6")
        self.assertNotIn("stuck", run.log)
        self.assertNotIn("closed: deadline", run.log)
        self.assertGreater(run.sites[1], 0.1)

    def test_equal_steps_get_the_advice_in_the_first_round(self):
        run = self.simulate([(1, 1), (0.1, 1)], 100, {"interval": 25, "steps": "equal"})
        first = re.search("set sync.steps by_speed|round 1 closed", run.log)
        self.assertEqual(first[0], "set sync.steps by_speed")

    def test_the_advice_is_logged_once(self):
        # In the first fleet, a round loses about the least time that raises the advice.
        for speeds, interval, steps in ((1, 0.5), 10, 140), ((1, 1, 1, 0.2), 25, 800):
            sync = {"interval": interval, "steps": "equal"}
            run = self.simulate([(speed, 1) for speed in speeds], steps, sync)
            self.assertEqual(run.log.count("health=waiting"), 1, speeds)


if __name__ == "__main__":
    harness.main()
