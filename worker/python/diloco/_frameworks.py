"""What the adapters for torchtitan, Megatron-Core and DeepSpeed share."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from ._errors import DilocoError
from ._ranks import Ranks
from ._worker import Worker


def check_support(
    framework: str, version: str, tested: str, unsupported: Callable[[], dict[str, object]]
) -> None:
    """Raises on every rank if any has another release, or uses a feature that is named.

    An adapter reads private attributes, which another release may give another meaning.
    """

    def check() -> None:
        if not version.startswith(f"{tested}."):
            raise DilocoError(
                f"{framework} {version} is installed, but the adapter is tested with {tested} "
                "only; install that release, or use diloco.Worker with shards="
            )
        if used := [name for name, is_used in unsupported().items() if is_used]:
            raise DilocoError(f"the adapter for {framework} does not support {used[0]}")

    with contextlib.closing(Ranks(f"use the adapter for {framework}")) as ranks:
        ranks.agree(check)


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
    """An inner step is a call of the framework's own method, and not of the optimiser in it.

    A framework may step its optimiser several times, or copy weights afterwards.
    """

    _step_method: tuple[object, str]

    def _set_rates(self) -> None:
        """Moves the framework's schedule to the run's progress, just before a step."""
        raise NotImplementedError

    def _end_step(self, result: Any) -> bool:
        """Returns False if the framework has skipped the step. Its batch counts for the next."""
        raise NotImplementedError

    def _schedule_step(self, steps: int) -> int:
        """The number of the coming step, from 0, if the run is a schedule of so many steps."""
        return max(0, round(self.progress * steps) - 1)

    def _observe_steps(self, cleanup: contextlib.ExitStack) -> None:
        own = getattr(*self._step_method)

        def step(*arguments: Any, **options: Any) -> Any:
            self._before_step()
            self._set_rates()
            rate = self._options.optimizers.learning_rate()  # The step may advance the schedule.
            result = own(*arguments, **options)
            if self._end_step(result):
                self._note_step(rate)
            return result

        cleanup.enter_context(replaced(*self._step_method, step))
