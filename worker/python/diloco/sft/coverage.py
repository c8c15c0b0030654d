"""Records the rows of each step of `diloco.sft`, to say at the end how many are in the model."""

import collections
import contextlib
import hashlib
import json
import math
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import torch
from transformers import TrainerCallback

from .._base.errors import DilocoError
from .._base.private import private_file
from .._base.watchdog import notify
from .._resume.related_runs import RUN_DIGITS
from .._worker.session import Session


class _Step(NamedTuple):
    """The site's state before a step, and the digests of the step's rows."""

    lineage: str
    version: int
    position: float
    rows: list[int]


class Coverage(TrainerCallback):
    """A callback that records a digest of each trained row, across restarts.

    plan.py adds it to the Trainer, and the command calls `report` at the end. Rank 0 writes one
    file for each start, beside the state for restarts.
    """

    def __init__(self, trainer: Any, plans_all_rows: bool) -> None:
        self._plans_all_rows = plans_all_rows
        self._trainer = trainer
        self._rows: list[int] = []
        self._path: Path | None = None
        training_step = trainer.training_step

        def noted(model: Any, batch: Any, *more: Any) -> Any:
            self._rows += _digests(batch)
            return training_step(model, batch, *more)

        trainer.training_step = noted

    def on_train_begin(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        session: Session = self._trainer.callback_handler.callbacks[0].worker._session
        self._session = session
        if session.resume and session.ranks.leads:
            directory = session.resume._directory
            self._path = directory / f"rows-{len([*directory.glob('rows-*')]):06}.jsonl"
        self._record([])

    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        rows, self._rows = self._rows, []
        if self._session.running:
            self._record([row for own in self._session.ranks.collect(rows) for row in own])

    def report(self) -> None:
        """Prints how many of this site's rows are in the final model, once the run has finished.

        Raises:
            DilocoError: The plan had a pass over all rows, but the model lacks some.
        """
        if not self._path:
            return
        session, rows = self._session, self._trainer.train_dataset
        end = _Step(session._lineage, session.version, math.inf, [])
        steps = _surviving(self._path.parent, end)
        trained = collections.Counter(row for step in steps for row in step.rows)
        is_cut = self._trainer.args.packing and self._trainer.args.packing_strategy != "bfd"
        unit = "packed rows" if is_cut else "rows"
        # An earlier release has made the first steps, or the scratch directory was lost.
        has_gap = bool(steps and steps[0].position)
        doubt = ", apart from any in its first steps, which have no record" if has_gap else ""
        if not hasattr(rows, "__len__") or self._trainer._is_vision_dataset:
            notify(
                f"{trained.total()} {unit} of this site are in the model, counting repeats{doubt}"
            )
            return
        collate = self._trainer.data_collator
        given = collections.Counter(digest for row in rows for digest in _digests(collate([row])))
        missing = (given - trained).total()
        if not missing:
            notify(f"all {given.total()} {unit} of this site are in the model")
            return
        count = f"{missing} of this site's {given.total()} {unit} are not in the model{doubt}"
        advice = "raise train.tokens with dilococtl set, and start the sites again"
        if self._plans_all_rows:
            raise DilocoError(
                f"{count}, although the plan had a pass over all. The run was shortened, a site "
                "was added, or this site's rows, ranks or scratch directory changed. The model is "
                f"in {self._trainer.args.output_dir}; to train the rest, {advice}"
            )
        notify(f"{count}, as the plan had no whole pass; for more, {advice}")

    def _record(self, rows: list[int]) -> None:
        if not self._path:
            return
        step = _Step(self._session._lineage, self._session.version, self._session.position, rows)
        with private_file(self._path).open("a") as file:
            print(json.dumps(step), file=file)


def _surviving(directory: Path, end: _Step) -> list[_Step]:
    """Leaves out the steps that a crash has lost, or that a restore or rollback has undone."""
    steps: list[_Step] = []
    for step in (*_recorded(directory), end):
        while steps and _undoes(step, steps[-1]):
            steps.pop()
        steps.append(step)
    return steps[:-1]


def _undoes(step: _Step, earlier: _Step) -> bool:
    # A step on version n is in the versions after n. A fork has its own numbers.
    is_same_run = step.lineage[:RUN_DIGITS] == earlier.lineage[:RUN_DIGITS]
    is_cut_off = step.lineage != earlier.lineage or step.position == math.inf
    return earlier.position >= step.position or (
        is_same_run and is_cut_off and earlier.version >= step.version
    )


def _recorded(directory: Path) -> Iterator[_Step]:
    for path in sorted(directory.glob("rows-*")):
        # A crash may have cut off the last line.
        with contextlib.suppress(OSError, ValueError, TypeError), path.open() as lines:
            yield from (_Step(*json.loads(line)) for line in lines)


def _digests(batch: Any) -> Iterator[int]:
    """Identifies each row with a loss by its tokens, however the batch pads or packs it."""
    tokens, labels = batch["input_ids"].cpu(), batch["labels"].cpu()
    if "attention_mask" in batch:
        kept = batch["attention_mask"].cpu().bool()
        tokens, labels, lengths = tokens[kept], labels[kept], kept.sum(1).tolist()
    else:
        starts = (batch["position_ids"].cpu().flatten() == 0).nonzero().flatten()
        lengths = starts.diff(append=torch.tensor([tokens.numel()])).tolist()
    for row, own in zip(
        tokens.flatten().split(lengths), labels.flatten().split(lengths), strict=True
    ):
        if (own[1:] >= 0).any():
            yield int.from_bytes(
                hashlib.blake2b(row.numpy().tobytes(), digest_size=8).digest(), "big"
            )
