"""Starts child processes and makes sure that none outlives the quickstart."""

import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

from .console import QuickstartError, last_line

Command = Sequence[str | Path]
Process = subprocess.Popen[bytes]

POLL_SECONDS = 0.05
_GRACE_SECONDS = 10


def flags(**values: object) -> list[str]:
    """Turns top_p=0.9 into `--top-p 0.9`. True is a switch; False and None are left out."""
    words = []
    for name, value in values.items():
        if value is not None and value is not False:
            words.append("--" + name.replace("_", "-"))
            if value is not True:
                words.append(str(value))
    return words


def _signal_group(leader: Process, number: int) -> bool:
    """Returns whether the process group still exists."""
    leader.poll()  # An unreaped leader would keep it alive.
    try:
        os.killpg(leader.pid, number)
    except ProcessLookupError:
        return False
    return True


class Processes:
    """Gives each child its own process group, so that Ctrl-C reaches only the quickstart.

    The argument `what` names a step in the QuickstartError that its failure raises.
    """

    def __init__(self) -> None:
        self._leaders: list[Process] = []

    def _spawn(
        self,
        command: Command,
        stdout: IO[bytes] | int | None = None,
        stderr: IO[bytes] | int | None = None,
        env: Mapping[str, str] | None = None,
    ) -> Process:
        self._signal_all(0)
        # setpriv ends the child even if the quickstart is killed with SIGKILL.
        child = subprocess.Popen(
            ["setpriv", "--pdeathsig", "TERM", *command],
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            env=env,
            preexec_fn=os.setpgrp,
        )
        self._leaders.append(child)
        return child

    def _signal_all(self, number: int) -> None:
        """Also forgets the groups that have ended, because their ids may be reused."""
        self._leaders = [leader for leader in self._leaders if _signal_group(leader, number)]

    def start(
        self,
        command: Command,
        log: Path,
        stdout: Path | None = None,
        env: Mapping[str, str] | None = None,
    ) -> Process:
        """Starts a command in the background and appends its output to the files."""
        with log.open("ab") as errors, (stdout or log).open("ab") as output:
            return self._spawn(command, output, errors, env)

    def run(self, what: str, command: Command) -> None:
        """Runs a command on the terminal."""
        if code := self._spawn(command).wait():
            raise QuickstartError(f"{what} failed; see the message above", code)

    def output(self, what: str, command: Command) -> str:
        """Runs a command and returns its standard output."""
        child = self._spawn(command, subprocess.PIPE, subprocess.PIPE)
        output, errors = (data.decode(errors="replace") for data in child.communicate())
        if child.returncode:
            reason = errors.strip() or f"exit code {child.returncode}"
            raise QuickstartError(f"{what} failed: {reason}", child.returncode)
        return output

    def result(self, command: Command) -> str:
        """Returns the last line of a command that shows progress and errors on the terminal."""
        child = self._spawn(command, subprocess.PIPE)
        output = os.fsdecode(child.communicate()[0])
        if child.returncode:
            raise SystemExit(max(child.returncode, 1))  # The command has said why.
        return output.splitlines()[-1]

    def stop_all(self) -> None:
        """Asks all children to stop, and kills those that outlast the grace period."""
        self._signal_all(signal.SIGTERM)
        deadline = time.monotonic() + _GRACE_SECONDS
        while self._leaders and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
            self._signal_all(0)
        while self._leaders:
            kill(self._leaders.pop())


def kill(child: Process) -> None:
    _signal_group(child, signal.SIGKILL)
    child.wait()


def wait(what: str, child: Process, log: Path) -> None:
    if child.wait():
        raise QuickstartError(f"{what} failed: {last_line(log)}")


class LogReader:
    """Follows a file from its present end, like `tail -f`."""

    def __init__(self, path: Path) -> None:
        path.touch()
        self._path = path
        self.offset = path.stat().st_size

    def new_lines(self) -> list[str]:
        """Leaves an incomplete last line for the next call."""
        with self._path.open("rb") as log:
            log.seek(self.offset)
            *lines, incomplete = log.read().split(b"\n")
            self.offset = log.tell() - len(incomplete)
        return [line.decode(errors="replace") for line in lines]
