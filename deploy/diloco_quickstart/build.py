"""Sets up the machine and compiles the programs. Shows progress, and logs the tools' output."""

import re
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from .console import QuickstartError, say
from .processes import POLL_SECONDS, Command, LogReader, Process, Processes

_NINJA_STATUS = "[%f/%t] "
_STEP = re.compile(r"\[(\d+)/(\d+)\] ")
# Ninja counts its check for new files as a build of its own, which predicts nothing.
_MIN_STEPS = 10
_MAX_SILENT_SECONDS = 60


def _duration(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 90 else f"{seconds / 60:.0f} min"


class BuildProgress:
    """Reports each tenth of Ninja's steps, and at least once a minute."""

    def __init__(self, now: float) -> None:
        self._began = self._reported_at = now
        self._done = self._total = self._tenths = 0

    def update(self, lines: list[str], now: float) -> list[str]:
        """Takes the build's new output, and returns the lines to print."""
        reports = []
        for step in filter(None, map(_STEP.match, lines)):
            if int(step[2]) >= _MIN_STEPS:
                self._done, self._total = int(step[1]), int(step[2])
                if (tenths := 10 * self._done // self._total) > self._tenths:
                    self._tenths = tenths
                    reports.append(self._report(now))
        if now - self._reported_at >= _MAX_SILENT_SECONDS:
            reports.append(self._report(now))
        return reports

    def _report(self, now: float) -> str:
        self._reported_at = now
        elapsed = now - self._began
        steps = f"{self._done} of {self._total} steps" if self._total else "still building"
        report = f"{steps} after {_duration(elapsed)}"
        if self._tenths and self._done < self._total:
            left = elapsed * (self._total - self._done) / self._done
            report += f", about {_duration(left)} left"
        return report


class Builder:
    """Runs the steps with their output in `log`, and prints the output of one that fails."""

    def __init__(self, processes: Processes, log: Path) -> None:
        self._processes = processes
        self._log = log
        log.parent.mkdir(parents=True, exist_ok=True)
        log.write_bytes(b"")
        self._reader = LogReader(log)

    def set_up(self, setup: Path) -> None:
        say(f"setup; the output of apt, pip and the compiler goes to {self._log}")
        with self._log.open("ab") as log:
            # Setup stays in the foreground, where sudo can ask for a password.
            child = subprocess.Popen([setup], stdout=log, stderr=log)
        try:
            self._follow(
                "deploy/setup",
                child,
                lambda lines: [line for line in lines if line.startswith("setup: ")],
            )
        finally:
            child.kill()
            child.wait()

    def build(self, configure: Command, directory: Path, targets: list[str]) -> None:
        say(f"building {', '.join(targets)}; a first build takes 9 to 18 minutes on two cores")
        child = self._processes.start(configure, self._log)
        self._follow("configuring the build", child, lambda _lines: [])
        progress = BuildProgress(time.monotonic())
        command: Command = ["cmake", "--build", directory, "--target", *targets]
        child = self._processes.start(["env", f"NINJA_STATUS={_NINJA_STATUS}", *command], self._log)
        self._follow("the build", child, lambda lines: progress.update(lines, time.monotonic()))

    def _follow(self, what: str, child: Process, shown: Callable[[list[str]], list[str]]) -> None:
        start = self._reader.offset
        running = True
        while running:
            time.sleep(POLL_SECONDS)
            running = child.poll() is None
            for line in shown(self._reader.new_lines()):
                print(line)
        if child.returncode:
            output = self._log.read_bytes()[start:].decode(errors="replace")
            print(f"\n{output.rstrip()}", file=sys.stderr)
            raise QuickstartError(f"{what} failed; its output is above, and in {self._log}")
