"""How the quickstart builds and finds the GPUs, with stand-ins for setup, CMake and the worker."""

import os
import shutil
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import harness

DEPLOY = Path(harness.ROOT, "deploy")
sys.path.insert(0, str(DEPLOY))
from diloco_quickstart import devices  # noqa: E402
from diloco_quickstart.build import BuildProgress  # noqa: E402
from diloco_quickstart.console import QuickstartError  # noqa: E402
from diloco_quickstart.processes import Processes  # noqa: E402

SETUP = """
echo 'setup: Debian packages: installing g++'
echo 'Unpacking g++'
echo 'debconf: delaying' >&2
[[ $FAIL != setup ]] || { printf 'E: no space left' >&2; exit 100; }
"""
CMAKE = """
if [[ $1 != --build ]]; then
  echo '-- Looking for gRPC'
  [[ $FAIL != configure ]] || { echo 'CMake Error: no gRPC' >&2; exit 1; }
  exit
fi
[[ $NINJA_STATUS == '[%f/%t] ' ]]
echo '[1/2] Re-checking globbed directories'
for step in {1..40}; do echo "[$step/40] Building CXX object"; done
[[ $FAIL != build ]] || { echo 'a.cc:1: error: expected a name'; exit 2; }
mkdir -p "$2/bin"
printf '#!/bin/sh\\necho the built worker >&2; exit 1\\n' >"$2/bin/diloco-worker"
chmod +x "$2/bin/diloco-worker"
"""


def write_script(path, body):
    path.write_text(f"#!/usr/bin/env bash\nset -e\n{body}")
    path.chmod(0o755)


class StandIns(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        shutil.copytree(DEPLOY / "diloco_quickstart", self.root / "deploy/diloco_quickstart")
        shutil.copy(DEPLOY / "quickstart", self.root / "deploy")
        self.tools = self.root / "tools"
        self.tools.mkdir()
        write_script(self.root / "deploy/setup", SETUP)
        write_script(self.tools / "cmake", CMAKE)
        self.env = {"PATH": f"{self.tools}:{os.environ['PATH']}", "NINJA_STATUS": "%p "}
        self.env["CUDA_VISIBLE_DEVICES"] = ""
        self.log = self.root / "build/quickstart.log"

    def quickstart(self, fail):
        command = [self.root / "deploy/quickstart"]
        return harness.run(command, cwd=self.tools, env=self.env | {"FAIL": fail})

    def test_the_terminal_gets_progress_and_the_log_gets_the_rest(self):
        done = self.quickstart(fail="nothing")
        self.assertIn("the built worker", done.stderr)
        for shown in (str(self.log), "setup: Debian packages: installing g++", "9 to 18 minutes"):
            self.assertIn(shown, done.stdout)
        self.assertRegex(done.stdout, r"(?m)^20 of 40 steps after .*, about .* left$")
        self.assertEqual(done.stdout.count(" steps after "), 10)
        for logged in ("Unpacking", "debconf", "Looking for gRPC", "Building CXX"):
            self.assertNotIn(logged, done.stdout + done.stderr)
            self.assertIn(logged, self.log.read_text())

    def check_failure(self, done, what, cause):
        self.assertEqual(done.returncode, 1, done.stderr)
        self.assertIn(cause, done.stderr)
        self.assertEqual(
            done.stderr.splitlines()[-1],
            f"quickstart: {what} failed; its output is above, and in {self.log}",
        )

    def test_a_step_that_fails_prints_its_own_output(self):
        for step, what, cause in (
            ("setup", "deploy/setup", "E: no space left"),
            ("configure", "configuring the build", "CMake Error: no gRPC"),
            ("build", "the build", "error: expected a name"),
        ):
            with self.subTest(step):
                done = self.quickstart(fail=step)
                self.check_failure(done, what, cause)
                self.assertEqual(done.stderr.count("Unpacking"), step == "setup")
                self.assertEqual(self.log.read_text().count("Unpacking"), 1)

    def test_the_installation_of_python_is_logged_too(self):
        for tool in ("bash", "cat", "dirname", "ln", "mkdir", "sed", "tee"):
            (self.tools / tool).symlink_to(shutil.which(tool))
        self.env["PATH"] = str(self.tools)
        self.check_failure(self.quickstart(fail="setup"), "deploy/setup", "E: no space left")

        install = f"ln -s {shutil.which('true')} {self.tools}/python3\n"
        write_script(self.root / "deploy/setup", SETUP + install)
        done = self.quickstart(fail="nothing")
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertEqual(done.stdout.splitlines()[1:], ["setup: Debian packages: installing g++"])
        self.assertIn("Unpacking", self.log.read_text())


class UnusableGpu(unittest.TestCase):
    NVIDIA_GPU = ("0x10de", "0x030200")

    def detect(self, doctor, card=("0x1a03", "0x030000"), **variables):
        """The card is a PCI vendor and class, by default those of a server's VGA adapter."""
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (root / "slot").mkdir()
        for name, value in zip(("vendor", "class"), card, strict=True):
            (root / "slot" / name).write_text(f"{value}\n")
        write_script(root / "worker", doctor)
        with (
            mock.patch.object(devices, "_PCI_DEVICES", root),
            mock.patch.dict(os.environ, {"PATH": os.environ["PATH"], **variables}, clear=True),
        ):
            return devices.detect(Processes(), root / "worker").gpus

    def test_it_stops_with_the_remedy_unless_the_gpu_is_hidden(self):
        for doctor, remedy in (
            ("echo '# too old; update the driver'; echo cpu", "update the driver"),
            ("echo cpu", "install an NVIDIA driver"),
            ("echo crashed >&2; exit 1", "crashed"),
        ):
            with self.subTest(doctor):
                with self.assertRaisesRegex(QuickstartError, f"{remedy}.*\n.*VISIBLE_DEVICES="):
                    self.detect(doctor, self.NVIDIA_GPU)
                for hidden in ("", "-1", "NoDevFiles"):
                    gpus = self.detect(doctor, self.NVIDIA_GPU, CUDA_VISIBLE_DEVICES=hidden)
                    self.assertEqual(gpus, ())

    def test_the_workers_reason_counts_without_a_card_on_the_bus(self):
        with self.assertRaisesRegex(QuickstartError, "too old"):
            self.detect("echo '# too old'; echo cpu")

    def test_one_usable_gpu_or_no_gpu_at_all_is_fine(self):
        self.assertEqual(self.detect("echo '# taken'; echo cuda:1", self.NVIDIA_GPU), ("cuda:1",))
        self.assertEqual(self.detect("echo cpu"), ())
        self.assertEqual(self.detect("echo cpu", card=("0x10de", "0x060400")), ())  # A bridge.


class Estimate(unittest.TestCase):
    def test_it_follows_the_pace_so_far_and_breaks_a_minute_of_silence(self):
        progress = BuildProgress(now=1000)
        for seconds, lines, expected in (
            (59, ["[0/2] Re-checking"], []),
            (60, [], ["still building after 60 s"]),
            (120, ["[9/100] a"], ["9 of 100 steps after 2 min"]),
            (121, ["warning: [50/100] is no step"], []),
            (180, ["[25/100] b"], ["25 of 100 steps after 3 min, about 9 min left"]),
            (240, [], ["25 of 100 steps after 4 min, about 12 min left"]),
            (300, ["[100/100] c"], ["100 of 100 steps after 5 min"]),
        ):
            self.assertEqual(progress.update(lines, now=1000 + seconds), expected)


if __name__ == "__main__":
    harness.main()
