"""What a `Session` is created with. `Worker` fills it in, and so does train/site.py."""

from dataclasses import dataclass
from typing import Protocol

import torch

from .._base.bridge import Message
from .._base.errors import DilocoError
from .._base.ranks import Ranks
from .._model.optimizers import Optimizers
from .._model.parameters import Parameters
from .._model.shards import Shards
from .._model.tensors import Exclude, Selection
from .._resume.resume import Parts


class Tasks(Protocol):
    """A trainer that the bridge drives, in place of a user's loop.

    train/trainer.py implements it. The session calls each method on all ranks together.
    """

    def attach(self, selection: Selection, ranks: Ranks) -> None:
        """Receives the run's tensors and the ranks, before the session joins."""

    def run(self, request: Message, data: bytearray) -> Message:
        """Answers `start`, `train` or `evaluate`. `data` has the bytes after the request."""

    def moments(self, name: str) -> Parameters:
        """Returns one of the optimiser's buffers, laid out like the parameters."""


@dataclass(frozen=True)
class Options:
    """A worker's checked arguments, most of which `Worker` documents."""

    model: torch.nn.Module
    optimizers: Optimizers
    exclude: Exclude
    resume: Parts
    settings: Message  # These go into the first message to the bridge.
    environment: dict[str, str]  # The bridge gets the secrets as environment variables.
    flatten: list[str] | None = None
    shards: Shards | None = None
    data_parallel: int | None = None
    hidden: list[str] | None = None  # An adapter's patterns, for layers that only it recognises.
    tokenizer: object = None  # Its chat template must agree with the run's.
    problem: Exception | None = None  # An argument is invalid, and joining tells every rank.
    tasks: Tasks | None = None  # With a trainer, `join` returns only when the worker has left.

    @staticmethod
    def refused(problem: Exception) -> "Options":
        """Returns stand-ins with which a rank gets as far as meeting the others."""
        optimizers = Optimizers(torch.optim.SGD([{"params": []}]))
        return Options(torch.nn.Module(), optimizers, (), False, {}, {}, problem=problem)

    def check(self, ranks: Ranks) -> None:
        """Raises on every rank if an argument is invalid on any, or differs where it must not."""

        def check_own() -> None:
            if self.problem:
                raise DilocoError(str(self.problem)) from self.problem

        ranks.agree(check_own)
        resume = self.resume if isinstance(self.resume, str) else bool(self.resume)
        own = {"resume": resume, "data_parallel": self.data_parallel}
        names, arguments = zip(*ranks.collect((self.settings.get("name"), own)), strict=True)
        if len(set(names)) > 1:
            raise DilocoError(
                "the ranks of a process group are one worker, so they need the same name; "
                "start one torchrun job for each worker"
            )
        for rank, given in enumerate(arguments):
            for key, first in arguments[0].items():
                if given[key] != first:
                    raise DilocoError(
                        f"rank 0 has {key}={first!r}, but rank {rank} has {key}={given[key]!r}; "
                        "the ranks are one worker, so they must agree"
                    )
