"""Progress messages, and the errors that end the quickstart."""

from pathlib import Path


class QuickstartError(Exception):
    """A step failed. The exit code is 1, or 2 if a program rejected the user's input."""

    def __init__(self, message: str, program_exit_code: int = 1) -> None:
        super().__init__(message)
        self.exit_code = 2 if program_exit_code == 2 else 1


class UsageError(Exception):
    """A flag or an input file is wrong. The exit code is 2."""


def say(message: str) -> None:
    print(f"\n== {message}")


def printable(text: str) -> str:
    """Returns the text as one line without control characters."""
    return "".join(c if c.isprintable() else " " for c in text)


def last_line(log: Path) -> str:
    lines = log.read_text(errors="replace").strip().splitlines()
    return lines[-1] if lines else f"{log} is empty"
