"""What the callbacks for Hugging Face's and Lightning's Trainers share.

A callback has no `with` block, so it calls `enter` when training begins and `leave` when it ends.
"""

import os
import threading
from collections.abc import Mapping
from numbers import Real

import torch

from .._base.errors import DilocoError
from .._base.log import logger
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


def leave(worker: Worker, failure: type[BaseException] | None, limits: str) -> None:
    """Leaves the run, and warns if training has ended before the run.

    `limits` names the framework's settings that can end training early.
    """
    for key in [key for key, entered in _entered.items() if entered is worker]:
        del _entered[key]
    early = worker._cleanup is not None and failure is None
    advice = f"raise the limit ({limits})" if worker._session.running else "start it again"
    worker.__exit__(failure)
    if early and not worker.finished:
        logger.warning(
            "training has ended before the run, which is at %.0f%%. The model is this worker's "
            "local one: get the global model from dilococtl export, or %s",
            100 * worker.progress,
            advice,
        )
