"""Finds the native programs, and runs `dilococtl`.

`Bridge`, `Coordinator` and the doctor call `find_program` for the programs that they start.
`Coordinator` and invitations.py call `dilococtl` to query or steer a run.
"""

import os
import subprocess
import sys
from pathlib import Path

from .errors import DilocoError


def find_program(name: str) -> Path:
    """Returns the path of the wheel's program, or in a checkout the one that was built there."""
    roots = sys.modules["diloco"].__path__  # An editable install has two.
    installed = [Path(root, part) for root in roots for part in ("bin", "libexec/diloco")]
    built = (
        os.environ.get("DILOCO_BIN")
        or Path(__file__).resolve().parent / "../../../../build/release/bin"
    )
    for directory in (*installed, Path(built)):
        if (directory / name).exists():
            return (directory / name).absolute()
    raise DilocoError(f"{name} is not in {built}; install the package with pip")


def dilococtl(*arguments: str | os.PathLike[str]) -> str:
    """Runs `dilococtl` without the credentials of the user's shell, and returns its output."""
    environment = {key: value for key, value in os.environ.items() if key != "DILOCO_CREDENTIALS"}
    done = subprocess.run(
        [find_program("dilococtl"), *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        errors="replace",
        env=environment,
    )
    if done.returncode:
        raise DilocoError(done.stderr.strip() or f"dilococtl exited with code {done.returncode}")
    return done.stdout
