"""Assigns GPUs to the workers. Without a GPU, no device or precision is named anywhere."""

import re
from dataclasses import dataclass
from pathlib import Path

from .console import QuickstartError, printable, say
from .processes import Processes


@dataclass(frozen=True)
class Devices:
    gpus: tuple[str, ...] = ()

    @property
    def precision(self) -> str | None:
        """The precision of a new run. A resumed run keeps its own."""
        return "bf16" if self.gpus else None

    def gpu_for(self, worker: int) -> str | None:
        return self.gpus[worker % len(self.gpus)] if self.gpus else None

    def describe(self, workers: int, precision: str | None) -> str:
        if not self.gpus:
            return "no usable GPU: each worker trains on one CPU thread"
        places = ", ".join(f"worker-{i} on {self.gpu_for(i)}" for i in range(workers))
        return f"training on GPU in {precision or 'fp32'}: {places}"


def detect(processes: Processes, worker: Path) -> Devices:
    try:
        listed = processes.output("listing the devices", [worker, "doctor", "--list-devices"])
    except QuickstartError:
        return Devices()
    for reason in re.findall(r"^# (.*)$", listed, re.MULTILINE):
        say(printable(reason))
    return Devices(tuple(re.findall(r"^cuda:\d+$", listed, re.MULTILINE)))
