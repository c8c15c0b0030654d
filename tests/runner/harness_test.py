"""The end-to-end harness reports how a process ended."""

import contextlib
import io
import os
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness


class Endings(unittest.TestCase):
    def test_a_failure_is_printed_once_unless_the_test_killed_the_process(self):
        with contextlib.redirect_stderr(io.StringIO()) as printed, harness.Cluster() as cluster:
            failed = cluster.start_program(["sh", "-c", "exit 3"], "failed")
            self.assertEqual(failed.wait(), 3)
            unnoticed = cluster.start_program(["sh", "-c", "kill -KILL $$"], "unnoticed")
            os.waitid(os.P_PID, unnoticed.pid, os.WEXITED | os.WNOWAIT)
            cluster.start_program(["true"], "finished").wait()
            cluster.start_program(["sleep", "inf"], "killed").kill()
        self.assertEqual(
            printed.getvalue().splitlines(),
            [
                f"00-failed.log: process {failed.pid} exited with status 3",
                f"01-unnoticed.log: process {unnoticed.pid} ended by signal 9 (Killed)",
            ],
        )


if __name__ == "__main__":
    unittest.main()
