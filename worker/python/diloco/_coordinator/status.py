"""A run's status and history as typed values. None stands for a figure that is not known.

`Coordinator.status` and `Coordinator.history` parse the output of `dilococtl` into these classes.
"""

import csv
import io
import json
import math
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class SiteLosses:
    """The global model's losses on one site's own validation data, with their versions."""

    first: float
    first_version: int
    best: float
    best_version: int
    newest: float
    newest_version: int


@dataclass(frozen=True)
class WorkerStatus:
    """A worker as of its last heartbeat.

    Attributes:
        membership: "active", "suspect", "lost", "left", "refused" or "evicted".
        tokens: Its tokens that are in the global model.
        metrics: The newest value of each metric that it has logged by name.
        validation: The losses on its own validation data, if it has reported any.
    """

    name: str
    membership: str
    tokens: int
    loss: float | None
    learning_rate: float
    metrics: dict[str, float]
    validation: SiteLosses | None = None


@dataclass(frozen=True)
class Validation:
    """The mean of the workers' validation losses for one version, weighted by their tokens."""

    version: int
    loss: float
    tokens: int


@dataclass(frozen=True)
class Status:
    """A run at one moment.

    Attributes:
        phase: "waiting", "running", "paused" or "finished", for example. `reason` says why.
        version: The number of outer steps in the global model, summed over its fragments.
        tokens: The tokens that are in the global model, out of `target_tokens`.
        validation: The newest one that is complete.
        health: The text of each health finding.
    """

    phase: str
    reason: str
    version: int
    tokens: int
    target_tokens: int
    validation: Validation | None
    workers: dict[str, WorkerStatus]
    health: list[str]


@dataclass(frozen=True)
class Round:
    """A round that has made a version of the global model.

    Attributes:
        tokens: The tokens that are in that version.
        updates: The number of updates that went into the outer step.
    """

    version: int
    fragment: int
    round: int
    tokens: int
    updates: int
    train_loss: float | None
    validation_loss: float | None
    pseudogradient_norm: float | None
    seconds: float | None


def parse_status(text: str) -> Status:
    """Reads the output of `dilococtl status --json`."""
    status = json.loads(text)
    validation = None
    newest = status.get("eval")
    if newest:
        validation = Validation(newest["version"], _number(newest["loss"]), newest["tokens"])
    return Status(
        phase=status["phase"],
        reason=status["phase_reason"],
        version=sum(fragment["version"] for fragment in status["rounds"]),
        tokens=status["folded_tokens"],
        target_tokens=status["train_tokens"],
        validation=validation,
        workers={worker["name"]: _worker(worker) for worker in status["workers"]},
        health=[finding["text"] for finding in status["health"]],
    )


def parse_history(text: str) -> list[Round]:
    """Reads the output of `dilococtl history --csv`, without the rounds that were undone."""
    rounds = [
        Round(
            version=int(row["model_version"]),
            fragment=int(row["fragment"]),
            round=int(row["round"]),
            tokens=int(row["tokens"]),
            updates=int(row["updates"]),
            train_loss=_cell(row["train_loss"]),
            validation_loss=_cell(row["eval_loss"]),
            pseudogradient_norm=_cell(row["pseudogradient_norm"]),
            seconds=_cell(row["duration_seconds"]),
        )
        for row in csv.DictReader(io.StringIO(text))
        if row["model_version"] and row["undone"] == "false"
    ]
    return sorted(rounds, key=lambda each: each.version)


def _worker(worker: dict[str, Any]) -> WorkerStatus:
    beat = worker.get("progress", {})
    loss = beat.get("loss", 0)
    return WorkerStatus(
        name=worker["name"],
        membership=worker["membership"],
        tokens=worker["tokens_folded"],
        loss=None if loss == 0 else _number(loss),
        learning_rate=_number(beat.get("lr", 0)),
        metrics={each["name"]: _number(each["value"]) for each in beat.get("metrics", [])},
        validation=_site_losses(worker["validation"]) if worker.get("validation") else None,
    )


def _site_losses(losses: dict[str, Any]) -> SiteLosses:
    return SiteLosses(
        first=_number(losses["first"]),
        first_version=losses["first_version"],
        best=_number(losses["best"]),
        best_version=losses["best_version"],
        newest=_number(losses["newest"]),
        newest_version=losses["newest_version"],
    )


def _number(value: float | None) -> float:
    """JSON has null for a number that is not finite."""
    return math.nan if value is None else float(value)


def _cell(text: str) -> float | None:
    return float(text) if text else None
