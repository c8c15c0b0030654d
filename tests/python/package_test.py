"""The package's version, its typed options and its reference page."""

import sys
import unittest

import reference_page
from support import ROOT, diloco, harness

from diloco.huggingface import DilocoCallback


class Package(unittest.TestCase):
    def test_the_version_is_that_of_the_programs(self) -> None:
        self.assertIn(f" {diloco.__version__}", harness.run([harness.CTL, "--version"]).stdout)

    def test_the_options_are_those_of_the_worker(self) -> None:
        wanted = dict(diloco.Worker.__init__.__annotations__)
        del wanted["model"], wanted["optimizer"], wanted["return"]
        self.assertEqual(diloco.WorkerOptions.__annotations__, wanted)

    def test_a_callback_refuses_a_misspelt_option(self) -> None:
        with self.assertRaisesRegex(TypeError, "'cordinator'; use coordinator$"):
            DilocoCallback(cordinator="host:7600")

    def test_a_command_without_pytorch_says_what_to_install(self) -> None:
        command = [sys.executable, "-S", "-m", "diloco.train"]  # -S hides the installed packages.
        done = harness.run(command, env={"PYTHONPATH": f"{ROOT}/worker/python"})
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, r"\Adiloco: this command needs PyTorch.*pip install.*\n\Z")

    def test_the_reference_page_is_current(self) -> None:
        advice = "run python3 tests/python/reference_page.py"
        self.assertEqual(reference_page.PAGE.read_text(), reference_page.page(), advice)
