"""Finds or builds diloco-coordinator, diloco-worker and dilococtl."""

import os
import subprocess
from pathlib import Path

from .console import QuickstartError, UsageError, say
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
        say("setup")
        # Setup stays in the foreground, where sudo can ask for a password.
        if subprocess.call([in_checkout("deploy/setup")]):
            raise QuickstartError("deploy/setup failed; see the message above")
        say(f"building {', '.join(names)}")
        configure = ["cmake", "-S", str(_CHECKOUT), "--preset", "release"]
        if libtorch := os.environ.get("DILOCO_LIBTORCH"):
            configure.append(f"-DDILOCO_LIBTORCH={_CHECKOUT / libtorch}")
        processes.run("configuring the build", configure, quiet=True)
        processes.run("the build", ["cmake", "--build", self._build, "--target", *names])
