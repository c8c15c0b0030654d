"""Reads the state for restarts in format 1, which stored runs may still have. Nothing writes it.

`Resume` comes here if a scratch directory has no file of the current format. Format 1 kept the
optimiser's state by position, and all of a rank's places in the data in one JSON file.
"""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .._base.ranks import Ranks
from .._data.fingerprint import digest
from .._data.marks import load_saved
from .._data.reader import Reader
from .._data.seek import OTHER_BEGINNING, Outcome, leave_finished_epoch, replay
from .optimizer_state import OptimizerState


@dataclass(frozen=True)
class OldPlace:
    """A place in the data. `data` is a digest of the first batch, or describes a framework."""

    data: str
    epoch: int
    batches: int
    total: int


def state_path(directory: Path, optimizer: OptimizerState, ranks: Ranks) -> Path:
    own = f"-{ranks.rank}-of-{ranks.size}" if optimizer.is_sharded else ""
    return directory / f"optimizer{own}.pt"


def read_state(path: Path, optimizer: OptimizerState, shards: int) -> dict[str, Any] | None:
    """Returns the file's contents in the current format, or None if there is no such file."""
    if not path.exists():
        return None
    old = load_saved(path)
    # The file's outline has the shapes of each parameter group, and then those of local tensors.
    saved_groups = old["outline"][: len(old["outline"]) - len(old["local"])]
    groups = [
        (type(member).__name__, [list(each.shape) for each in group["params"]])
        for member in optimizer.members
        for group in member.param_groups
    ]
    if saved_groups != groups:
        raise ValueError("it is of another optimiser, or of other parameter groups")
    return {
        "position": None,
        "shards": shards,
        "optimizers": optimizer.by_name(old["optimizers"]),
        "local": {name: {"values": v, "first_shape": None} for name, v in old["local"].items()},
    }


def newest_place(directory: Path, ranks: Ranks, position: int) -> tuple[int, int, OldPlace] | None:
    """Returns this rank's last place up to `position`, in the form that `Marks.newest` has."""
    path = directory / f"data-{ranks.rank}-of-{ranks.size}.json"
    saved = json.loads(path.read_text()) if path.exists() else []
    places = [(at, ranks.size, OldPlace(*place)) for at, place in saved if at <= position]
    return places[-1] if places else None


def seek(reader: Reader[Any], place: OldPlace, framework: str) -> Outcome:
    """Moves the reader to `place`. `framework` describes a Trainer's data as format 1 did."""
    reader.open(0)
    first = reader.peek()
    if framework and (reader.loader.layout.length is None or reader.loader.layout.is_stream):
        return Outcome("an earlier release saved the place, and did not identify the stream")
    expected = framework or (first and _batch_digest(first[0]))
    if expected != place.data.rpartition("+")[2]:
        return Outcome(OTHER_BEGINNING)
    reader.is_resumed = True
    if place.epoch:
        replay(reader, place.epoch, place.total)
        reader.open(place.epoch)
    reader.skip_to(place.batches)
    reader.total = reader.most_per_step = place.total
    leave_finished_epoch(reader)
    return Outcome()


def _batch_digest(batch: object) -> str:
    return digest(batch, lambda values: repr(values.tolist()).encode())
