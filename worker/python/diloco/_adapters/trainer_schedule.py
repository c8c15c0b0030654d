"""Gives the learning-rate schedule of a Hugging Face Trainer the run's length and progress."""

import functools
import math
import warnings
from typing import Any

from torch.optim.lr_scheduler import LRScheduler, ReduceLROnPlateau

from .._base.log import logger
from .._worker.session import Session
from .frameworks import replaced


class TrainerSchedule:
    """Moves the Trainer's schedule to the run's progress.

    The callback in huggingface.py calls `follow` before each step. This covers the schedules of
    transformers and DeepSpeed's warm-ups. Any other that counts steps keeps its own length, and
    catches up with the run.
    """

    def __init__(self, trainer: Any, session: Session) -> None:
        self.step = 0  # The number of the coming step.
        self._built_for = (0, 0.0)  # The site's `length` and `warmup` at the last build.
        self._trainer, self._session = trainer, session
        self._own = getattr(trainer.lr_scheduler, "scheduler", trainer.lr_scheduler)
        function = getattr(getattr(self._own, "lr_lambdas", [None])[0], "func", None)
        self._is_known = getattr(function, "__module__", "") == "transformers.optimization"
        self._is_deepspeed = hasattr(self._own, "inverse_log_warm_up")
        self._is_trainers = trainer._created_lr_scheduler or trainer.is_deepspeed_enabled
        is_constant = trainer._created_lr_scheduler and trainer.args.lr_scheduler_type == "constant"
        self.follows_run = self._is_known or self._is_deepspeed or is_constant
        self._counts_steps = isinstance(self._own, LRScheduler) and hasattr(self._own, "last_epoch")
        self._counts_steps &= not (self.follows_run or isinstance(self._own, ReduceLROnPlateau))
        if session.ranks.leads and not (self.follows_run or self._counts_steps):
            logger.warning(
                "the schedule (%s) knows neither the run's length nor its progress, so sites that "
                "join late or restart get other rates; use one such as lr_scheduler_type='cosine'",
                type(self._own).__name__,
            )

    def follow(self) -> None:
        """Sets the rates of the coming step."""
        own, length = self._own, self._session.site.length
        self.step = max(0, round(self._session.progress * length) - 1)
        if self._is_deepspeed:  # The Trainer has made sure that its settings are these.
            steps = self._warmup_steps(self._trainer.args.get_warmup_steps(length))
            own.warmup_num_steps = max(2, steps)
            own.inverse_log_warm_up = 1 / math.log(own.warmup_num_steps)
            own.total_num_steps = length
            own.step(self.step)
        elif self._is_known:
            wanted = (length, self._session.site.warmup)
            if wanted != self._built_for:
                own.lr_lambdas = [self._with_warmup(shape) for shape in self._shapes(length)]
                self._built_for = wanted
            own.last_epoch = self.step - 1
            own._step_count += 1  # Otherwise PyTorch warns of a step before the first.
            own.step()
        elif self._counts_steps and self._session.running and own.last_epoch < self.step:
            with warnings.catch_warnings(action="ignore"):  # PyTorch expects optimiser steps.
                for _ in range(self.step - own.last_epoch):
                    own.step()

    def _warmup_steps(self, own: int) -> int:
        """Returns a short warm-up for an extension in which the Trainer's is absent or too long."""
        site = self._session.site
        if site.warmup == 0 or 0 < own <= site.length / 4:
            return own
        return int(site.warmup * site.length)

    def _with_warmup(self, shape: Any) -> Any:
        """Returns a function of the schedule with the warm-up of `_warmup_steps`."""
        given = getattr(shape, "keywords", {})
        if "num_warmup_steps" not in given:
            return shape
        steps = self._warmup_steps(given["num_warmup_steps"])
        if steps == given["num_warmup_steps"]:
            return shape
        changed = {"num_warmup_steps": steps}
        if "num_stable_steps" in given:
            stable = self._session.site.length - steps - given["num_decay_steps"]
            changed["num_stable_steps"] = max(0, stable)
        return functools.partial(shape, **changed)

    def _shapes(self, length: int) -> Any:
        """Returns the schedule's functions, built again for a run of `length` steps."""
        if self._is_trainers:
            with replaced(self._trainer, "lr_scheduler", None):
                self._trainer.create_scheduler(length, self._own.optimizer)
                return self._trainer.lr_scheduler.lr_lambdas
        given = self._own.lr_lambdas[0].keywords  # The script has built this schedule.
        stable = length - given.get("num_warmup_steps", 0) - given.get("num_decay_steps", 0)
        lengths = {"num_training_steps": length, "num_stable_steps": max(0, stable)}
        changed = {key: lengths[key] for key in lengths if key in given}
        return [functools.partial(shape, **changed) for shape in self._own.lr_lambdas]
