"""What people read of a healthy run: its logs, its status, and the tools' verdicts and help."""

import re
import tempfile
import unittest

import harness

PARTS = 4
FAST = {"sync": {"transfer": "fast", "fragments": PARTS}}
INFO = ("--log-level", "info")


class Readable(unittest.TestCase):
    def test_a_round_is_one_line_and_the_tools_find_the_state(self):
        with harness.Cluster(rounds=4, change=FAST) as run:
            run.start_coordinator(flags=INFO)
            for number in range(2):
                run.start_worker(number)
            run.finish()

            def tool(*arguments):
                return harness.run([harness.CTL, *arguments], cwd=run.dir, check=True).stdout

            log = run.coordinator.log()
            self.assertNotRegex(log, "recovered|digest|deadline")
            lines = re.findall(r"coordinator (round .*)", log)
            self.assertEqual(len(lines), 4, log)
            losses = re.findall(r"(?m)^ +\d+ +\d+ +(\d\.\d+) ", tool("history"))
            for number, (line, loss) in enumerate(zip(lines, losses, strict=True), 1):
                self.assertEqual(
                    line,
                    f"round {number} closed: 2 of 2 updates in; "
                    f"progress={25 * number}.0% loss={float(loss):g} sites=2 run=genesis",
                )
            self.assertRegex(tool("verify"), r"\Astate is intact: \d+ checks passed.*\n\Z")
            self.assertNotIn("intact", tool("verify", "--json"))
            self.assertEqual(tool("ledger"), tool("ledger", "state"))

    def test_restarts_count_the_versions_of_the_whole_model(self):
        with harness.Cluster(rounds=harness.ENDLESS, change=FAST) as run:
            run.start_all()
            run.wait_version(5)
            run.workers[1].freeze()
            run.wait_status(lambda now: now["rounds"][-1].get("round"), "a round is open")
            self.assertNotIn("steps each", run.ctl("status").stdout)
            self.assertEqual(run.coordinator.log().count("debug coordinator round 2 opened: "), 1)
            run.workers[0].kill()
            run.coordinator.kill()
            for process, words in (
                (run.start_coordinator(flags=INFO), "recovered"),
                (run.start_worker(0), "resuming from a checkpoint"),
            ):
                run.wait_log(process, words)
                line = re.search(words + r".* version=(\d+).*", process.log())
                number = int(re.search(r"round=(\d+)", line[0])[1])
                self.assertGreaterEqual(int(line[1]), PARTS * max(2, number - 2), line[0])
                self.assertNotIn("digest", line[0])

    def test_the_doctor_stops_at_a_failed_connection(self):
        with tempfile.TemporaryDirectory() as scratch:
            site = ["--coordinator", f"127.0.0.1:{harness.free_port()}", "--scratch", scratch]
            done = harness.run([harness.WORKER, "doctor", *site])
        self.assertEqual(done.returncode, 1)
        *_, finding, verdict = done.stdout.splitlines()
        self.assertRegex(finding, "^connection FAILED")
        self.assertRegex(verdict, "^verdict +a check has failed")

    def test_help_begins_with_everyday_things(self):
        def help_of(*command):
            return harness.run([*command, "--help"], check=True).stdout

        self.assertRegex(help_of(harness.CTL), r"\neveryday:\n  config .*\n  invite ")
        self.assertRegex(help_of(harness.WORKER, "run"), "(?s)--ranks.*--text.*--proxy.*--log-")
        self.assertIn("DIR defaults to state", help_of(harness.CTL, "backup"))
        self.assertNotIn("--proxy", help_of(harness.CTL, "backup"))


if __name__ == "__main__":
    harness.main()
