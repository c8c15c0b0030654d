"""What the daemons write to stderr: progress on a terminal, and errors as JSON."""

import json
import shlex
import unittest

import harness


class Terminal(unittest.TestCase):
    def test_long_transfers_show_progress_only_on_a_terminal(self):
        slow = {"bulk": {"max_rate": "1MiB/s"}}
        with harness.Cluster(
            rounds=1,
            change={
                "model": {"hidden": 256, "ffn": 512},
                "sync": {"up": "fp32", "interval": 1},
                "train": {"tokens": 2 * harness.BATCH_TOKENS},
            },
        ) as cluster:
            cluster.start_coordinator()
            logged = cluster.start_worker(0, change=slow)
            worker = [harness.WORKER, "run", "--config", cluster.write_worker_file(1, slow)]
            # A worker outlives its terminal, so it needs another signal when `script` is killed.
            command = "exec setpriv --pdeathsig KILL " + shlex.join(worker)
            shown = cluster.start_program(
                ["script", "-qefc", command, "/dev/null"], "terminal", {"TERM": "xterm"}
            )
            cluster.wait_version(1)
            for verb in ("downloading", "uploading"):
                self.assertRegex(
                    shown.log(), rf"\x1b\[K{verb} \d+% of 5.5 MB, [\d.]+ MB/s, \w+ left"
                )
            self.assertNotRegex(shown.log(), r"s left\d{4}-")  # No log line is glued to it.
            self.assertNotIn("\x1b", logged.log())

    def test_log_format_applies_to_startup_errors(self):
        for daemon in ([harness.COORDINATOR], [harness.WORKER, "run"]):
            command = [*daemon, "--config", "missing.yaml", "--log-format"]
            done = harness.run([*command, "json"])
            self.assertEqual(done.returncode, 2)
            self.assertIn("missing.yaml", json.loads(done.stderr)["message"])
            done = harness.run([*command, "xml"])
            self.assertEqual(done.returncode, 2)
            self.assertIn("must be text or json", done.stderr)


if __name__ == "__main__":
    harness.main()
