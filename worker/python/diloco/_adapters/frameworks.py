"""What the adapters for torchtitan, Megatron-Core and DeepSpeed share.

Each adapter derives its worker from `FrameworkWorker`, and reads the framework's private objects
through `inspected`. Other adapters also use `replaced`.
"""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.ranks import Ranks
from .._worker.worker import Worker

T = TypeVar("T")


def inspected(framework: str, version: str, tested: tuple[str, ...], read: Callable[[], T]) -> T:
    """Returns what `read` finds in the framework's objects. A failure raises on every rank."""

    def guarded() -> T:
        try:
            return read()
        except Exception as error:
            reason = error if isinstance(error, DilocoError) else f"this set-up ({error!r})"
            raise DilocoError(
                f"the adapter for {framework} {version} does not support {reason}"
            ) from error

    with contextlib.closing(Ranks(f"use the adapter for {framework}")) as ranks:
        for each in sorted(set(ranks.collect(version))):
            if ranks.leads and ".".join(each.split(".")[:2]) not in tested:
                logger.warning(
                    "%s %s is installed, but the adapter is tested with %s only. It compares the "
                    "weights that it finds with the model's; if it fails, install a tested release",
                    framework,
                    each,
                    " and ".join(tested),
                )
        return ranks.agree(guarded)


def refuse(features: dict[str, object]) -> None:
    """Inside `inspected`, this refuses the first feature that is in use."""
    if used := [name for name, is_used in features.items() if is_used]:
        raise DilocoError(used[0])


@contextlib.contextmanager
def replaced(owner: object, name: str, value: object) -> Iterator[None]:
    """Overrides a method or another attribute of one object."""
    before = vars(owner).get(name)
    setattr(owner, name, value)
    try:
        yield
    finally:
        if before is not None:
            setattr(owner, name, before)
        else:
            delattr(owner, name)


class FrameworkWorker(Worker):
    """A `Worker` whose inner step is a call of the framework's own method, not of an optimiser.

    A framework may step its optimiser several times, or copy weights afterwards. A subclass names
    the method in `_step_method`, and implements `_set_rates` and `_end_step`.
    """

    _step_method: tuple[object, str]
    _rates_follow_run = True

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        super().__exit__(failure)
        if failure is None:
            self._require_finish("of the loop or of its data")

    def _set_rates(self) -> None:
        """Moves the framework's schedule to the run's progress, just before a step."""
        raise NotImplementedError

    def _end_step(self, result: Any) -> bool:
        """Returns False if the framework has skipped the step. Its batch counts for the next."""
        raise NotImplementedError

    def _schedule_step(self, steps: int) -> int:
        """Returns the number of the coming step, from 0, in a schedule of `steps` for the run."""
        return max(0, round(self.progress * steps) - 1)

    def _observe_steps(self, cleanup: contextlib.ExitStack) -> None:
        own = getattr(*self._step_method)
        checked: list[int] = []  # The versions on which a step has been checked.

        def step(*arguments: Any, **options: Any) -> Any:
            self._before_step()
            self._set_rates()
            rate = self._options.optimizers.learning_rate()  # The step may advance the schedule.
            result = own(*arguments, **options)
            if self._end_step(result):
                # A step copies the master weights to the model by the framework's own mapping.
                if len(checked) < 2 and self.version not in checked and self._session.running:
                    self._session.check_mapping(f"after the first {'sync' if checked else 'step'}")
                    checked.append(self.version)
                self._note_step(rate)
            return result

        cleanup.enter_context(replaced(*self._step_method, step))
