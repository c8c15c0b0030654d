"""The workers of tests/bench/store_bench.py still speak the messages of the bridge."""

import sys
from pathlib import Path

import harness
import store_run


class Bench(store_run.StoreTest):
    def test_a_round_completes(self):
        script = Path(harness.ROOT, "tests/bench/store_bench.py")
        # With one size, the benchmark compares no times.
        done = harness.run([sys.executable, script, "sizes", "--millions=1", "--rounds=1"])
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertRegex(done.stdout, r"1 M: [\d.]+ s a round")


if __name__ == "__main__":
    harness.main()
