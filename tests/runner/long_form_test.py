"""The long form of a file runs each case that differs in it, and no other."""

import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

E2E = Path(__file__).resolve().parents[1] / "e2e"
PLAIN = """
class Plain(unittest.TestCase):
    def test_same(self): pass
"""
MIXED = """
class Mixed(unittest.TestCase):
    @harness.margins(1)
    @harness.long
    def test_heavy(self, margin): pass
    def test_reads(self): harness.LONG
    @harness.alone
    def test_timed(self): harness.LONG
"""


class LongForm(unittest.TestCase):
    def cases(self, text, group, helper="", code=0):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (directory / "helper.py").write_text(f"import harness\n{helper}")
        main = directory / "a_test.py"
        main.write_text(f"import harness, helper, unittest\n{text}\nharness.main()")
        env = {"PYTHONPATH": E2E, "DILOCO_E2E_LONG": group and "1", "DILOCO_E2E_CASES": group}
        done = subprocess.run([sys.executable, main], env=env, capture_output=True, text=True)
        self.assertEqual(done.returncode, code, done.stderr)
        return sorted(re.findall(r"(?m)^test_(\w+) .* ok$", done.stderr))

    def test_the_groups(self):
        self.assertEqual(self.cases(PLAIN + MIXED, ""), ["reads", "same", "timed"])
        self.assertEqual(self.cases(PLAIN + MIXED, "long"), ["heavy", "reads"])
        self.assertEqual(self.cases(PLAIN + MIXED, "alone"), ["timed"])
        self.assertEqual(self.cases(PLAIN, "long"), [])
        self.cases(PLAIN, "misspelt", code=1)

    def test_a_marked_subclass_runs_without_its_base(self):
        text = PLAIN + "Variant = harness.long(type('Variant', (Plain,), {}))"
        self.assertEqual(self.cases(text, "long"), ["same"])

    def test_a_use_outside_a_case_selects_every_case(self):
        for use in ("N = harness.LONG", "def check(): harness.LONG", "from harness import LONG"):
            self.assertIn("same", self.cases(PLAIN + MIXED + use, "long"))
            self.assertIn("same", self.cases(PLAIN + MIXED, "long", helper=use))

    def test_a_hidden_mark_is_not_lost(self):
        text = MIXED.replace("harness.margins(1)", "(lambda test: lambda self: test(self, 1))")
        self.assertIn("heavy", self.cases(text, "alone"))

    def test_the_short_form_fails_if_cmake_would_miss_the_long_one(self):
        self.cases(PLAIN, "", helper="def check(): harness.LONG", code=1)


if __name__ == "__main__":
    unittest.main()
