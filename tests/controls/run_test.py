"""What tests/controls/run counts as a catch, with scripts in place of the test programs."""

import runpy
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

RUN = runpy.run_path(str(Path(__file__).with_name("run")))
TITLE = f"{'-' * 79}\nan update counts once\n{'-' * 79}\n"
FAILED = "a_test.cc:9: FAILED:\n  REQUIRE( count == 1 )\n"
SIGNAL = "a_test.cc:7: FAILED:\ndue to a fatal error condition:\n  SIGSEGV\n"


class Verdicts(unittest.TestCase):
    def verdict(self, output, end, case=None):
        program = Path(self.enterContext(tempfile.TemporaryDirectory()), "program")
        program.write_text(f"#!/bin/sh\ncat <<'END'\n{output}END\n{end}\n")
        program.chmod(0o755)
        return RUN["first_failure"](str(program), case)

    def test_a_failed_check_is_a_catch_even_if_a_crash_follows(self):
        self.assertIsNone(self.verdict(TITLE, "exit 0"))
        self.assertEqual(self.verdict("BROKEN counted twice\n", "exit 1"), "counted twice")
        for output, end in ((FAILED, "exit 1"), (FAILED + SIGNAL, "kill -KILL $$")):
            self.assertEqual(self.verdict(TITLE + output, end), "an update counts once")

    def test_a_crash_is_no_catch(self):
        for output, end in (("", "exit 1"), (TITLE + SIGNAL, "kill -KILL $$")):
            with self.assertRaisesRegex(RUN["Inconclusive"], "exit"):
                self.verdict(output, end)

    def test_a_timeout_is_no_catch(self):
        expired = subprocess.TimeoutExpired("program", 1)
        with mock.patch("subprocess.run", side_effect=expired):
            self.assertRaisesRegex(RUN["Inconclusive"], "not at an end", self.verdict, "", "")

    def test_a_case_is_selected_by_the_beginning_of_its_title(self):
        selected = self.verdict("", 'printf "BROKEN %s" "$2"; exit 1', "one, [two] ")
        self.assertEqual(selected, r"one\, \[two\]*")

    def test_the_catching_case_runs_first_and_replaces_no_program(self):
        fault = {"tests": ("a", "b", "diloco-sim"), "case": "named"}
        whole = [(program, None) for program in fault["tests"]]
        self.assertEqual(RUN["attempts"](fault, None), [("a", "named"), *whole])
        self.assertEqual(RUN["attempts"](fault, ["b", "last"]), [("b", "last"), *whole])
        for program in ("diloco-sim", "removed"):
            self.assertEqual(RUN["attempts"](fault, [program, "last"]), whole)


if __name__ == "__main__":
    unittest.main()
