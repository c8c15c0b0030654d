"""`diloco.scheduler`, a learning-rate schedule that follows the run and not this worker's steps.

The worker calls the scheduler whenever the run's progress changes, and again when it leaves.
"""

import math
from collections.abc import Callable
from typing import Any

import torch
from torch.optim.lr_scheduler import LRScheduler

from .._base.errors import DilocoError
from .._base.log import logger
from .._model.optimizers import OneOrMore, Optimizers
from .own_schedule import schedulers_of
from .worker import Worker

_DECAYS: dict[str, Callable[[float], float]] = {
    "cosine": lambda done: (1 + math.cos(math.pi * done)) / 2,
    "linear": lambda done: 1 - done,
    "constant": lambda done: 1.0,
}


class RunScheduler(LRScheduler):
    """Sets each group's rate to its peak times a factor, while the worker is in its block.

    A group keeps its peak as `initial_lr` and the last rate that was set as `diloco_lr`, so that
    a checkpoint of the optimiser carries both. A rate that differs was set by someone else.
    """

    def __init__(self, optimizers: Optimizers, worker: Worker, factor: Callable[[], float]) -> None:
        self.optimizer = optimizers.last
        self.last_epoch = 0
        self._optimizers = optimizers
        self._worker = worker
        self._factor = factor
        self._is_active = self._has_warned = False
        self._retire_earlier_schedulers()
        self._set_rates()
        worker._rates_follow_run = True
        worker._listeners.append(self._follow)
        worker._on_leaving.append(self._release)

    def step(self, epoch: int | None = None) -> None:
        if self._is_active:
            self._set_rates()

    def state_dict(self) -> dict[str, Any]:
        return {}

    def load_state_dict(self, state_dict: dict[str, Any]) -> None:
        self.step()

    def _follow(self) -> None:
        if self._is_active:
            self.last_epoch += 1
        self._set_rates()

    def _set_rates(self) -> None:
        factor, groups = self._factor(), self._optimizers.groups()
        for group, peak in zip(groups, list(map(self._peak, groups)), strict=True):
            _set_rate(group, peak * factor)
        self._last_lr = [group["diloco_lr"] for group in groups]
        self._is_active = self._worker._cleanup is not None or self._worker._session.running

    def _release(self) -> None:
        """Gives the optimiser its own rates back, or a later run would step at the final ones."""
        self._is_active = False
        for group in self._optimizers.groups():
            if float(group["lr"]) == group.get("diloco_lr"):
                _set_rate(group, float(group["initial_lr"]))

    def _retire_earlier_schedulers(self) -> None:
        """Detaches other schedulers of these groups, as when a notebook's cell is run again."""
        own = set(map(id, self._optimizers.groups()))
        for listener in self._worker._listeners[:]:
            earlier = getattr(listener, "__self__", None)
            if not isinstance(earlier, RunScheduler):
                continue
            if own & set(map(id, earlier._optimizers.groups())):
                earlier._release()
                self._worker._listeners.remove(earlier._follow)
                self._worker._on_leaving.remove(earlier._release)

    def _peak(self, group: dict[str, Any]) -> float:
        """Returns the group's peak rate, and reacts if someone else has changed its rate."""
        rate = float(group["lr"])
        peak = float(group.setdefault("initial_lr", rate))
        if rate == group.get("diloco_lr", peak):
            return peak
        if "diloco_lr" not in group:
            self._warn(
                f"the learning rate is {rate:g}, but a checkpoint or another scheduler has left "
                f"initial_lr={peak:g}, which diloco.scheduler takes as the peak; set it to choose"
            )
        elif self._is_active:
            self._judge_change(rate, group["diloco_lr"])
        else:
            peak = group["initial_lr"] = rate
        return peak

    def _judge_change(self, rate: float, own: float) -> None:
        worker = self._worker
        was_used = worker._options.optimizers.learning_rate() == worker._stepped_lr
        rival = "" if self._has_warned else _other_scheduler(self._optimizers)
        problem = (
            f"diloco.scheduler sets the learning rate at every step, but {rival or 'the script'} "
            f"has changed it from {own:g} to {rate:g}"
        )
        advice = "Remove one of them, or change the peak through the group's initial_lr"
        if rival or not (was_used or self._has_warned):
            raise DilocoError(f"{problem}. {advice}")
        self._warn(f"{problem}, which lasts for one step only. {advice}")

    def _warn(self, text: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            logger.warning("%s", text)


def _set_rate(group: dict[str, Any], rate: float) -> None:
    if isinstance(group["lr"], torch.Tensor):
        group["lr"].fill_(rate)
    else:
        group["lr"] = rate
    group["diloco_lr"] = float(group["lr"])


def _other_scheduler(optimizers: Optimizers) -> str:
    """Names another scheduler of these optimisers, or returns an empty text."""
    for each in schedulers_of(optimizers):
        if not isinstance(each, RunScheduler):
            return f"the scheduler {type(each).__name__}"
    return ""


def scheduler(
    optimizer: OneOrMore,
    worker: Worker,
    *,
    warmup: float = 0.0,
    decay: str | Callable[[float], float] = "cosine",
    final: float = 0.0,
) -> LRScheduler:
    """Scales every group's learning rate by the run's progress, until the worker leaves.

    All workers then have the same rate, whenever they joined. Calling the result's `step()` is
    allowed, but not needed.

    Args:
        warmup: The share of the run in which the rate rises from 0. With 0, only an extension of
            the run gets a warm-up, which is short.
        decay: "cosine", "linear", "constant", or a function from the share of the remaining run
            that is done to a factor.
        final: The share of the peak rate at which the decay ends.
    """
    if not isinstance(worker, Worker):
        raise TypeError(f"worker must be a diloco.Worker, not {type(worker).__name__}")
    if not 0 <= warmup < 1:
        raise ValueError(f"warmup={warmup}: expected a share of the run below 1, such as 0.02")
    if not 0 <= final <= 1:
        raise ValueError(f"final={final}: expected a share of the peak rate, from 0 to 1")
    shape = decay if callable(decay) else _DECAYS.get(decay)
    if shape is None:
        raise ValueError(f"decay={decay!r}: expected a function or one of {', '.join(_DECAYS)}")

    def factor() -> float:
        if worker.progress < warmup:
            return worker.progress / warmup
        height = final + (1 - final) * shape((worker.progress - warmup) / (1 - warmup))
        ramp = 0.0 if warmup else worker._session.site.warmup
        return height * worker.progress / ramp if worker.progress < ramp else height

    return RunScheduler(Optimizers(optimizer), worker, factor)
