"""Keeps the results of runs in a JSON Lines file, so that no run is trained twice."""

import contextlib
import dataclasses
import fcntl
import json
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from runs import Result, Run


@contextlib.contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Creates the directory if necessary, and waits until no other process has locked it."""
    directory.mkdir(parents=True, exist_ok=True)
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def write_atomically(file: Path, text: str) -> None:
    pending = file.with_suffix(".tmp")
    pending.write_text(text)
    pending.replace(file)


def records(file: Path) -> list[dict[str, Any]]:
    found = []
    for number, line in enumerate(file.read_text().splitlines() if file.exists() else [], 1):
        try:
            found += [json.loads(line)] if line.strip() else []
        except json.JSONDecodeError as error:
            raise SystemExit(f"{file}:{number}: {error.msg}; restore or delete this line") from None
    return found


def append(file: Path, record: dict[str, Any]) -> None:
    """Adds a record. Several processes may share the file."""
    with locked(file.parent):
        lines = (json.dumps(line, separators=(",", ":")) for line in [*records(file), record])
        write_atomically(file, "\n".join([*lines, ""]))


class Lab:
    def __init__(self, file: Path, train: Callable[[Run], Result]) -> None:
        self._file = file
        self._train = train

    def result(self, run: Run) -> Result:
        """Returns the recorded result, or trains the run and records it."""
        fields = dataclasses.asdict(run)
        for record in records(self._file):
            if record.pop("run") == fields:
                return Result(**record)
        result = self._train(run)
        print(f"{result.loss:.4f} {run}", file=sys.stderr)
        append(self._file, {"run": fields, **dataclasses.asdict(result)})
        return result

    def loss(self, run: Run) -> float:
        return self.result(run).loss

    def select(self, trials: list[Run]) -> Run:
        """Returns the trial with the lowest loss on the selection text."""
        return min(trials, key=lambda run: self.result(run).selection or 0)
