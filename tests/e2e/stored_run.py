"""Starts the programs on a stored run of tests/golden/runs."""

import json
import re
import shutil
import struct
from pathlib import Path

import harness

RUNS = Path(harness.ROOT, "tests/golden/runs")


class StoredRun(harness.Cluster):
    """A temporary copy of a run's directory. Only the port in its files changes."""

    def __init__(self, source):
        super().__init__(workers=2)
        self.flags = ["--ranks=2", "--island-shard=gradients"] if source.name == "islands" else []
        shutil.copytree(source, self.dir, dirs_exist_ok=True)
        shutil.copytree(source.parent / "data", self.path("data"))
        for path in Path(self.dir).glob("*.yaml"):
            path.write_text(re.sub(r"127\.0\.0\.1:\d+", f"127.0.0.1:{self.port}", path.read_text()))

    def start_program(self, command, name, env=None):
        # Relative paths keep the temporary directory's name out of the state.
        return super().start_program(["env", "--chdir", self.dir, *command], name, env)

    def start_worker(self, number):
        return super().start_worker(number, flags=self.flags)

    def write_run_file(self):
        return "run.yaml"

    def write_worker_file(self, number, change=None):
        return f"worker-{number}.yaml"

    def records(self, kind):
        return [event["record"][kind] for event in self.events() if kind in event["record"]]

    def final_loss(self):
        """Exports the global model and returns its validation loss."""
        done = self.ctl("export", "--out", self.path("model"))
        assert done.returncode == 0, done.stderr
        flags = ["--model", self.path("model"), "--data", self.path("data/valid.bin"), "--json"]
        done = harness.run([harness.WORKER, "eval", *flags])
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)["loss"]


def checkpoint_header(scratch):
    """Returns the JSON header of the newest checkpoint in a scratch directory."""
    data = max(scratch.glob("checkpoint-*.ckpt")).read_bytes()
    (size,) = struct.unpack_from("<I", data, 12)
    return json.loads(data[16 : 16 + size])
