"""Finds or builds diloco-coordinator, diloco-worker and dilococtl."""

import os
from pathlib import Path

from .build import Builder
from .console import UsageError, say
from .processes import Processes

_CHECKOUT = Path(__file__).resolve().parents[2]


def in_checkout(path: str) -> Path:
    """Returns a path that is short to print and valid in the caller's directory."""
    return Path(path) if Path.cwd() == _CHECKOUT else _CHECKOUT / path


class Programs:
    def __init__(self) -> None:
        self._prebuilt = os.environ.get("DILOCO_BIN")
        self._build = in_checkout("build/release")
        self._bin = Path(self._prebuilt).resolve() if self._prebuilt else self._build / "bin"
        self.coordinator = self._bin / "diloco-coordinator"
        self.worker = self._bin / "diloco-worker"
        self.ctl = self._bin / "dilococtl"

    def provide(self, processes: Processes) -> None:
        """Checks the programs in DILOCO_BIN, or else sets up the machine and builds them."""
        names = [program.name for program in (self.coordinator, self.worker, self.ctl)]
        if self._prebuilt:
            for name in names:
                if not os.access(self._bin / name, os.X_OK):
                    raise UsageError(f"DILOCO_BIN={self._prebuilt}: {name} is missing")
            say(f"using the programs in {self._bin}")
            return
        builder = Builder(processes, in_checkout("build/quickstart.log"))
        builder.set_up(in_checkout("deploy/setup"))
        configure = ["cmake", "-S", str(_CHECKOUT), "--preset", "release"]
        if libtorch := os.environ.get("DILOCO_LIBTORCH"):
            configure.append(f"-DDILOCO_LIBTORCH={_CHECKOUT / libtorch}")
        # The quickstart starts neither of the last two. Python workers look for the bridge in this
        # build, and `cmake --install` needs both.
        builder.build(configure, self._build, [*names, "diloco-bridge", "diloco-simulate"])
