"""Runs the shipped programs on the null driver, and reads its logs."""

import json
import os
import shutil
import sys
import tempfile
import unittest
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "e2e"))
import harness  # noqa: E402

BIN = Path(harness.BIN).absolute()
DRIVER = BIN.parent / "null-gpu"
VALUES = DRIVER / "values/libdiloco_cuda.so"
PLUGINS = {"libdiloco_cuda.so": DRIVER, "libdiloco_nccl.so": BIN}
SHAPE = {"layers": 2, "hidden": 128, "heads": 2, "kv_heads": 1, "ffn": 256, "vocab": 256}


@dataclass
class Call:
    """A line of the log: a kind, then fields as key=value, then a kernel's name."""

    kind: str
    text: str

    def __getitem__(self, key):
        return dict(word.split("=", 1) for word in self.text.split() if "=" in word)[key]


class Calls(list):
    """What one process asked of the GPU, or a part of that."""

    def of(self, kind, containing=""):
        return Calls(call for call in self if call.kind == kind and containing in call.text)

    def steps(self):
        """The calls between the ends of steps. The first step includes the start-up."""
        ends = [i for i, call in enumerate(self) if call.kind == "step"]
        return [Calls(self[a + 1 : b]) for a, b in zip([-1, *ends], ends, strict=False)]


class Machine:
    """A directory with the worker, its plug-ins and the driver's logs."""

    def __init__(self, directory, without, settings):
        self._logs = directory / "logs"
        self._logs.mkdir()
        # The worker loads the plug-ins that lie beside it, so a symbolic link would not do.
        self.worker = str(directory / "diloco-worker")
        try:
            os.link(harness.WORKER, self.worker)
        except OSError:
            shutil.copy(harness.WORKER, self.worker)
        for name, home in PLUGINS.items():
            if name != without:
                (directory / name).symlink_to(home / name)
        self.env = {
            **os.environ,
            "LD_PRELOAD": str(DRIVER / "libcuda.so.1"),
            "CUDA_VISIBLE_DEVICES": ",".join(map(str, range(settings.get("count", 1)))),
            "NULL_GPU_LOGS": str(self._logs),
            **{f"NULL_GPU_{name.upper()}": str(value) for name, value in settings.items()},
        }

    def run(self, *arguments):
        return harness.run([self.worker, *arguments], env=self.env)

    def train_local(self, **flags):
        data = f"{harness.data_dir()}/train-0.bin"
        flags = {**SHAPE, "seq_len": 64, "batch": 4, "steps": 4, "data": data, **flags}
        words = [f"--{name.replace('_', '-')}={value}" for name, value in flags.items()]
        return self.run("train-local", "--device=cuda", "--json", *words)

    def join(self, cluster, *flags, **change):
        """Starts the cluster's coordinator, and its only worker on this machine."""
        cluster.start_coordinator()
        return cluster.start_worker(0, self.env, flags, {"device": "cuda", **change}, self.worker)

    def processes(self):
        """The calls of each process that made any."""
        return [
            Calls(Call(*line.split(" ", 1)) for line in path.read_text().splitlines())
            for path in sorted(self._logs.iterdir())
        ]


class Case(unittest.TestCase):
    def machine(self, without=None, **settings):
        """Settings are the driver's variables: count=2 sets NULL_GPU_COUNT."""
        directory = self.enterContext(tempfile.TemporaryDirectory(prefix="diloco-null-gpu-"))
        # On an H100 the clock chooses the attention, so a test that asks for one also sets `slow`.
        return Machine(Path(directory), without, {"sm": 80, **settings})

    def cluster(self, rounds=2, **change):
        change = harness.merged({"model": SHAPE}, change)
        return self.enterContext(harness.Cluster(workers=1, rounds=rounds, change=change))

    def trained(self, done):
        """The summary of a train-local that succeeded."""
        self.assertEqual(done.returncode, 0, done.stderr)
        return json.loads(done.stdout)

    def check_process(self, calls, device=0):
        self.assertEqual(calls.of("invalid"), [])
        self.assertEqual([int(call["device"]) for call in calls.of("context")], [device])

    def check_warm_step(self, step):
        self.assertEqual(len(step.of("sync")), 1, step.of("copy"))
        for costly in ("malloc", "free", "cudnn_plan"):
            self.assertEqual(step.of(costly), [])
        self.check_products(step)

    def check_products(self, calls):
        self.assertTrue(calls.of("product"))
        self.assertEqual([call for call in calls.of("product") if call["align"] != "16"], [])

    def check_ranks(self, machine, ranks):
        """Returns each rank's calls."""
        processes = sorted(machine.processes(), key=lambda calls: calls.of("group")[0]["rank"])
        self.assertEqual(len(processes), ranks)
        for rank, calls in enumerate(processes):
            self.check_process(calls, device=rank)
            self.assertEqual(calls.of("collective"), processes[0].of("collective"))
            for peer, other in enumerate(processes):
                way = f"from={rank} to={peer} "
                sent, received = calls.of("send", way), other.of("receive", way)
                self.assertEqual([call.text for call in sent], [call.text for call in received])
        return processes
