"""What the callbacks for Hugging Face's and Lightning's Trainers share.

A callback has no `with` block, so it calls `enter` when training begins and `leave` when it ends.
"""

import os
import threading
from collections.abc import Mapping
from numbers import Real

import torch

from .._base.errors import DilocoError, TemporaryDilocoError
from .._base.retry import request_retry
from .._worker.worker import Worker

# A framework may not tell its callbacks that training has raised. The cell that is then run
# again has a new callback, which must end the old one's worker.
_entered: dict[tuple[int, int], Worker] = {}


def enter(worker: Worker) -> None:
    """Joins the run, after ending any worker that this thread's last training has left behind."""
    key = os.getpid(), threading.get_ident()
    if earlier := _entered.pop(key, None):
        earlier.__exit__(DilocoError)
    _entered[key] = worker.__enter__()


def log_metrics(worker: Worker, metrics: Mapping[str, object]) -> None:
    """Passes on as many of a framework's scalars as a worker can report."""
    figures = worker._session.figures
    for name, value in metrics.items():
        if not figures.has_room_for(name):
            continue
        if isinstance(value, torch.Tensor) and value.numel() == 1:
            figures.add_metric(name, value)
        elif isinstance(value, Real):
            figures.add_metric(name, float(value))


def leave_data_alone(worker: Worker, reason: str, is_fault: bool = False) -> None:
    """Keeps a restart from moving the loader, and gives the reason for its report."""
    if worker._session.resume:
        worker._session.resume.leave_data_alone(reason, is_fault)


def end_if_undone(worker: Worker) -> None:
    """Ends training once steps have been undone, since only a restart returns to their rows."""
    session = worker._session
    if session.take_new_lineage() and session.ranks.any(worker._reader is not None):
        request_retry()
        raise TemporaryDilocoError(
            "the run was restored, rolled back or forked, and has lost steps of this site; "
            "start this site again, so that it returns to their rows"
        )


def leave(worker: Worker, failure: type[BaseException] | None) -> None:
    """Leaves the run. The callback then decides whether an unfinished run is an error."""
    for key in [key for key, entered in _entered.items() if entered is worker]:
        del _entered[key]
    Worker.__exit__(worker, failure)
