"""A run on made-up languages that is extended, forked and given other data."""

import array
import csv
import json
import random
from pathlib import Path

import harness

VOCAB = 64
SEQ_LEN = 16
SMALL = {
    "model": {"layers": 1, "vocab": VOCAB},
    "data": {"seq_len": SEQ_LEN},
    "join": {"probe": False, "ramp_steps": 0},
}


def write_text(path, sequences, language=5):
    """In each language, an id is followed by one of three. The file's name seeds the text."""
    choose = random.Random(Path(path).name)
    ids = [0]
    for _ in range(sequences * SEQ_LEN):
        ids.append((ids[-1] * language + 1 + choose.randrange(3)) % VOCAB)
    Path(path).write_bytes(array.array("H", ids).tobytes())


class StagedRun(harness.Cluster):
    def __init__(self, change, workers=1):
        super().__init__(workers, change=harness.merged(SMALL, change))
        self.state = "state"

    def write_worker_file(self, number, change=None):
        own = {"data_dir": self.dir, "shard": "none", "checkpoint": {"with_update": False}}
        return super().write_worker_file(number, harness.merged(own, change or {}))

    def ctl(self, *arguments, timeout=harness.PATIENCE):
        if self.coordinator and "security" in self.settings:
            arguments = ("--credentials", self.path("state", "operator"), *arguments)
        return super().ctl(*arguments, timeout=timeout)

    def must(self, *arguments):
        done = self.ctl(*map(str, arguments))
        if done.returncode:
            self.fail(done.stdout + done.stderr)
        return done.stdout

    def train(self, env=None, **worker_file):
        """Has one worker finish the run, and returns its log."""
        worker = self.start_worker(0, env, change=worker_file)
        self.finish()
        return worker.log()

    def fork(self, name, version, *flags, change=None):
        """Without `change`, the command has to write the fork's run file."""
        if change is not None:
            change = harness.merged(change, {"state": {"dir": f"state-{name}"}})
            self.write_settings(f"{name}.yaml", change)
        files = (self.path("run.yaml"), "--config", self.path(f"{name}.yaml"))
        return self.must("fork", *files, "--at", version, *flags)

    def switch_to(self, name):
        """Serves the run of NAME.yaml at the same address."""
        self.coordinator.terminate()
        self.state = "state" if name == "run" else f"state-{name}"
        command = [harness.COORDINATOR, "--config", self.path(f"{name}.yaml"), *harness.DEBUG]
        self.coordinator = self.start_program(command, name)
        self.wait_status(lambda _: True, "the coordinator answers")

    def column(self, name):
        rows = csv.DictReader(self.must("history", self.path(self.state), "--csv").splitlines())
        return [float(row[name]) for row in rows if row[name]]

    def records(self, kind):
        lines = self.must("inspect", self.path(self.state), "--records", "--json").splitlines()
        return [r["record"][kind] for r in map(json.loads, lines) if kind in r["record"]]

    def ledger(self):
        return json.loads(self.must("ledger", self.path(self.state), "--json"))

    def findings(self, kind):
        return " ".join(found["text"] for found in self.status()["health"] if found["kind"] == kind)
