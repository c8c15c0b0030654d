"""Notices a script's own schedule that stays near its end when the run is extended.

The worker calls `OwnSchedule.check` after each step, unless the rates follow the run's progress.
"""

import gc
from collections.abc import Iterator

from torch.optim.lr_scheduler import LRScheduler

from .._base.errors import DilocoError
from .._model.optimizers import Optimizers

# A schedule that has begun again rises, or else has half its peak rate in its first quarter.
_EARLY, _LOW = 0.25, 0.5
_LOW_STEPS = 3


def schedulers_of(optimizers: Optimizers) -> Iterator[LRScheduler]:
    """An optimiser does not know its schedulers, so this searches all live objects."""
    groups = set(map(id, optimizers.groups()))
    for each in gc.get_objects():
        if issubclass(type(each), LRScheduler):
            if groups & set(map(id, getattr(vars(each).get("optimizer"), "param_groups", ()))):
                yield each


class OwnSchedule:
    """Watches the rates that the script sets, whether by a scheduler or by hand."""

    def __init__(self, optimizers: Optimizers) -> None:
        self._optimizers = optimizers
        self._peak: float | None = None
        self._last = 0.0
        self._low_steps = 0

    def check(self, progress: float, is_extended: bool) -> None:
        """Raises if the first steps of an extension have a low rate that does not rise."""
        rate = max(float(group.get("lr") or 0) for group in self._optimizers.groups())
        if self._peak is None:
            self._peak, self._last = self._earlier_peak(rate), rate
        self._peak = max(self._peak, rate)
        is_low = rate < _LOW * self._peak and rate <= self._last
        self._last = rate
        self._low_steps = self._low_steps + 1 if is_extended and progress < _EARLY and is_low else 0
        if self._low_steps >= _LOW_STEPS:
            raise DilocoError(
                f"the run was extended, but the script's schedule has left the learning rate at "
                f"{rate:g}, from a peak of {self._peak:g}, so the added tokens would teach little. "
                "Replace that schedule with diloco.scheduler(optimizer, worker), or under "
                "Lightning with DilocoCallback(schedule={}), and start this worker again"
            )

    def _earlier_peak(self, rate: float) -> float:
        """Returns the peak of a scheduler from a checkpoint. A new one may still be warming up."""
        groups = self._optimizers.groups()
        peak = max(float(group.get("max_lr", group.get("initial_lr")) or 0) for group in groups)
        if rate >= _LOW * peak:
            return rate
        steps = (getattr(each, "last_epoch", 0) for each in schedulers_of(self._optimizers))
        return peak if any(count > 0 for count in steps) else rate
