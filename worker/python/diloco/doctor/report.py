"""The report of a machine's check: each step's verdict and output, without secrets.

kit.py fills in the steps as it runs them, and saves the `Report` before each one and at the end.
"""

import datetime
import enum
import os
import re
import socket
from dataclasses import dataclass, field
from pathlib import Path

# Of a long output, the report keeps this many lines from each end.
KEPT_LINES = 200
SETTINGS = re.compile(r"(CUDA|NCCL|NVIDIA|PYTORCH|TORCH|GLOO)_")
SECRET_NAME = re.compile(r"TOKEN|SECRET|PASSW|CREDENTIAL|KEY|AUTH", re.IGNORECASE)
# Shorter values, such as the 1 of TOKENIZERS_PARALLELISM, would blank out ordinary text.
SHORTEST_SECRET = 6
# What precedes the @ in a URL, or in USER:PASSWORD@HOST.
URL_CREDENTIALS = re.compile(r"(?<=://)[^\s/]+(?=@)|(?<![^\s=\"'])[\w.%-]+:(?!//)\S+(?=@\w)")


class Role(enum.Enum):
    """What a step's result means for the rest of the check."""

    CHECK = enum.auto()  # Later steps run even if this one fails.
    NEEDS_TWO_GPUS = enum.auto()  # This is a check that one GPU skips.
    FACT = enum.auto()  # Its failure leaves the exit code alone.
    # A failure of one of these three ends the whole check.
    PREPARES = enum.auto()
    FINDS_DRIVER = enum.auto()
    LISTS_GPUS = enum.auto()


@dataclass
class Step:
    """One shell command of the check, with its verdict and its output once it has run."""

    command: str
    limit_seconds: int
    role: Role = Role.CHECK
    started: bool = False
    verdict: str = "not run"
    lines: list[str] = field(default_factory=list)

    def output(self) -> str:
        omitted = len(self.lines) - 2 * KEPT_LINES
        if omitted <= 0:
            return "".join(self.lines)
        gap = f"[{omitted} lines omitted]\n"
        return "".join([*self.lines[:KEPT_LINES], gap, *self.lines[-KEPT_LINES:]])


def redacted(text: str) -> str:
    """Removes the environment's secrets, URL credentials, and the names of user and host."""
    secrets = {
        line
        for name, value in os.environ.items()
        if SECRET_NAME.search(name)
        for line in value.splitlines()
        if len(line) >= SHORTEST_SECRET
    }
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, "[secret]")
    text = URL_CREDENTIALS.sub("[secret]", text)
    for name, replacement in (
        (os.getcwd(), "."),
        (os.path.expanduser("~"), "~"),
        (socket.gethostname(), "[host]"),
    ):
        if name != "/":
            text = re.sub(rf"(?<![\w/-]){re.escape(name)}(?![\w-])", replacement, text)
    return text


class Report:
    """The file that lists all steps. `save` writes it anew, with what is known so far."""

    def __init__(self, path: Path, program: str, steps: dict[str, Step]) -> None:
        self.steps = steps
        self._path = path
        self._title = f"Report of {program}, {datetime.datetime.now().astimezone():%F %R %z}\n"

    def summary(self) -> str:
        return "".join(f"{name:15}{step.verdict}\n" for name, step in self.steps.items())

    def save(self) -> None:
        settings = [f"{k}={v}\n" for k, v in sorted(os.environ.items()) if SETTINGS.match(k)]
        parts = [
            self._title,
            self.summary(),
            "=== Environment\n" + "".join(settings),
            *(
                f"=== {name}: {step.verdict}\n$ {step.command}\n{step.output()}"
                for name, step in self.steps.items()
                if step.started
            ),
        ]
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.write_text(redacted("\n".join(parts)), "utf-8", "replace")
