"""pip builds the committed tree from its git URL, with and without a PyTorch to link against.

tests/deploy/packages_test.py installs the released wheel.
"""

import os
import subprocess
import sys
import sysconfig
import tempfile
import unittest
import venv
from pathlib import Path
from unittest import mock

import torch
from support import ROOT, harness


def git_url():
    commit = harness.run(["git", "-C", ROOT, "rev-parse", "HEAD"]).stdout.strip()
    return f"git+{ROOT.as_uri()}@{commit}"


class Install(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))
        venv.create(self.dir / "venv", symlinks=True)
        self.bin = self.dir / "venv/bin"
        (self.site,) = self.dir.glob("venv/lib/*/site-packages")
        hidden = ("DILOCO_BIN", "DILOCO_LIBTORCH", "VIRTUAL_ENV")
        self.env = {key: value for key, value in os.environ.items() if key not in hidden}
        self.env |= {"OMP_NUM_THREADS": "1", "XDG_DATA_HOME": str(self.dir)}

    def borrow_torch(self):
        """Saves downloading gigabytes."""
        borrowed = f"{sysconfig.get_path('purelib')}\n{Path(torch.__file__).parents[1]}\n"
        (self.site / "borrowed.pth").write_text(borrowed)

    def install(self):
        pip = [sys.executable, "-m", "pip", "--python", self.bin / "python", "install"]
        env = {"SKBUILD_CMAKE_BUILD_TYPE": "None", **self.env}  # Quicker to compile.
        # With the build inside pip's clone, ccache gives the second case the first one's objects.
        env["SKBUILD_BUILD_DIR"] = "build/pip"
        subprocess.run([*pip, "--no-deps", "--no-cache-dir", git_url()], check=True, env=env)
        libraries = harness.run(["ldd", self.site / "diloco/libexec/diloco/diloco-bridge"]).stdout
        self.assertRegex(libraries, rf"libgrpc\S+ => {self.site}")
        self.assertNotRegex(libraries, "libtorch|not found")
        arrow = harness.run(["ldd", self.site / "diloco/libexec/diloco/libdiloco_arrow.so"]).stdout
        self.assertRegex(arrow, rf"libparquet\S+ => {self.site}")

    def call(self, program, *arguments):
        command = [self.bin / program, *arguments]
        return harness.run(command, timeout=1800, cwd=self.dir, env=self.env)

    def assert_the_example_trains(self):
        done = self.call("python", ROOT / "worker/python/examples/two_workers.py")
        self.assertEqual(done.stdout, "1 + 2 + ... + 8 = 36.0\n", done.stderr)

    def test_with_an_importable_torch(self):
        self.borrow_torch()
        self.install()
        self.assert_the_example_trains()
        done = self.call("python", "-m", "diloco.doctor", "--device=cpu")
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.enterContext(mock.patch.dict(os.environ, self.env, clear=True))
        for name in ("COORDINATOR", "WORKER", "CTL"):
            program = self.bin / Path(getattr(harness, name)).name
            self.enterContext(mock.patch.object(harness, name, str(program)))
        with harness.Cluster(workers=2, rounds=3) as cluster:
            cluster.start_all()
            cluster.finish()

    def test_without_libtorch(self):
        self.install()
        self.borrow_torch()
        self.assert_the_example_trains()
        self.assertEqual(self.call("dilococtl", "--help").returncode, 0)
        done = self.call("diloco-worker", "--version")
        self.assertEqual(done.returncode, 2)
        self.assertIn("built without", done.stderr)
