"""`python -m diloco.doctor` on the CPU. tests/e2e/gpu_report_test.py covers its report."""

import os
import re
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from support import ROOT, harness

from diloco.doctor import short_run


class Doctor(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def doctor(self, code, *flags, **env):
        """Returns the report."""
        env = {**os.environ, "PYTHONPATH": f"{ROOT}/worker/python", "OMP_NUM_THREADS": "1", **env}
        command = [sys.executable, "-m", "diloco.doctor", *flags]
        done = harness.run(command, timeout=3000, cwd=self.dir, env=env)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        self.assertEqual(os.listdir(self.dir), ["diloco-report.txt"])
        return (self.dir / "diloco-report.txt").read_text()

    def test_every_step_passes_without_a_compiler_and_beside_the_settings_of_a_site(self):
        report = self.doctor(0, "--device=cpu", CXX="absent", DILOCO_JOIN_TOKEN="of-another-run")
        passed = re.findall(r"=== (.*): passed", report)
        self.assertEqual(passed[1:], ["Devices", "Doctor", "Island doctor", "Checkpoint", "Speed"])
        for text in (
            "2 ranks over Gloo",
            "resuming from a checkpoint",
            "PyTorch eager: ",
            "torch.compile was not measured",
        ):
            self.assertIn(text, report)

    @harness.long
    def test_the_speed_of_a_compiled_model(self):
        self.assertRegex(self.doctor(0, "--device=cpu"), r"torch.compile: \d+ tokens/s")

    def test_it_exits_with_2_without_a_gpu(self):
        self.assertRegex(self.doctor(2, CUDA_VISIBLE_DEVICES=""), "Doctor +not run")

    def test_a_lost_checkpoint_fails(self):
        train = short_run.train_two_rounds

        def train_and_lose_checkpoints(command, directory, token):
            log = train(command, directory, token)
            for path in directory.glob("scratch/checkpoint*"):
                path.unlink()
            return log

        self.enterContext(mock.patch.dict(os.environ, OMP_NUM_THREADS="1"))
        with mock.patch.object(short_run, "train_two_rounds", train_and_lose_checkpoints):
            with self.assertRaisesRegex(SystemExit, "did not resume"):
                short_run.check("cpu", self.dir)

    def test_the_short_run_has_the_settings_of_a_first_run_file(self):
        import config_print  # `support` puts it on the path.

        files = self.dir / "run.yaml", self.dir / "ours.yaml"
        harness.run([harness.CTL, "config", "init", files[0]], check=True)
        files[1].write_text(short_run.RUN_FILE % (*short_run.SIZES["cuda"], "bf16"))
        first, ours = map(config_print.values, files)
        self.assertEqual(ours["model"], first["model"])
        self.assertEqual(ours["train"]["optimizer"]["name"], first["train"]["optimizer"]["name"])
        # The check needs a known number of rounds, so it has an interval of its own.
        for key in ("preset", "transfer", "fragments", "overlap", "up", "down"):
            self.assertEqual(ours["sync"][key], first["sync"][key], key)


if __name__ == "__main__":
    harness.main()
