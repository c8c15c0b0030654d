"""Stores the places in the data that a worker may restart from.

A mark is a file with one rank's `Place` at one position, which is the number of tokens that the
worker had trained on. `Resume` writes a mark at each update and checkpoint, because the run decides
later from which of them a restart continues.
"""

import dataclasses
from pathlib import Path
from typing import Any

import torch

from .loader import Layout
from .reader import Place, Start

FORMAT = 2
_MOST_MARKS = 32


def load_saved(path: Path) -> dict[str, Any]:
    """Reads a mark or a state file, and refuses one that a newer release has written."""
    saved: dict[str, Any] = torch.load(path, "cpu", weights_only=True)
    if saved.get("format", 1) > FORMAT:
        raise ValueError(f"{path.name} has format {saved['format']}; install a newer release")
    return saved


class Marks:
    """One rank's marks in a directory: their paths, their contents, and the search for one."""

    def __init__(self, directory: Path, rank: int, ranks: int) -> None:
        self._directory = directory
        self._rank = rank
        self._ranks = ranks

    def path(self, position: int) -> Path:
        return self._directory / f"data-{self._rank}-at-{position}.pt"

    def contents(self, place: Place, lineage: str, version: int) -> dict[str, Any]:
        """The last steps before the place were made on that version of the global model."""
        parts = {key: vars(getattr(place, key)) for key in ("layout", "opening", "start")}
        about = {"format": FORMAT, "ranks": self._ranks, "lineage": lineage, "version": version}
        return about | {"place": {**vars(place), **parts}}

    def drop_undone(self, run: str, lineage: str, version: int) -> int | None:
        """Deletes the marks after steps that a rollback to `version` has undone.

        The lineages of this run, unlike those of its forks, begin with `run`.
        Returns the position of the newest remaining mark, or 0. It is None if none was deleted.
        """
        known, has_dropped = self._positions(), False
        # If earlier marks have been pruned, the oldest is nearer than the first row.
        fewest = 1 if version and len(known) >= _MOST_MARKS else 0
        while len(known) > fewest:
            saved = load_saved(self.path(known[-1]))
            before = saved.get("lineage", lineage)
            if before == lineage or not before.startswith(run) or saved["version"] < version:
                break
            self.path(known.pop()).unlink()
            has_dropped = True
        return max(known, default=0) if has_dropped else None

    def prune(self, position: int) -> None:
        """Keeps the newest places up to `position`. Later ones are of steps that were lost."""
        known = self._positions()
        for stale in set(known) - set([at for at in known if at <= position][-_MOST_MARKS:]):
            self.path(stale).unlink(missing_ok=True)

    def newest(self, position: int) -> tuple[int, int, Place] | None:
        """Returns the last mark up to `position`: its position, its number of ranks, its place."""
        known = [at for at in self._positions() if at <= position]
        if not known:
            return None
        saved = load_saved(self.path(known[-1]))
        fields = saved["place"]
        place = dataclasses.replace(
            Place(**fields),
            layout=Layout(**fields["layout"]),
            opening=Start(**fields["opening"]),
            start=Start(**fields["start"]),
        )
        return known[-1], saved["ranks"], place

    def _positions(self) -> list[int]:
        paths = self._directory.glob(f"data-{self._rank}-at-*.pt")
        return sorted(int(path.stem.rpartition("-")[2]) for path in paths)
