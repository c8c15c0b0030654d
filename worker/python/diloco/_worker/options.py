"""The keyword arguments that the adapters and callbacks accept, and pass on to `Worker`."""

import difflib
import os
from collections.abc import Iterable
from typing import TypedDict

from .._model.shards import Shards
from .._model.tensors import Exclude
from .._resume.resume import Parts
from .flatten import Patterns
from .worker import SyncHook


class WorkerOptions(TypedDict, total=False):
    """The keyword arguments of `Worker`, as the adapters and callbacks take them."""

    coordinator: str | None
    name: str | None
    token: str | None
    scratch: str | os.PathLike[str] | None
    config: str | os.PathLike[str] | None
    connect_timeout: float | None
    drain_timeout: float | None
    idle_timeout: float | None
    take_over: bool
    proxy: str | None
    exclude: Exclude
    resume: Parts
    on_sync: SyncHook | None
    flatten: Patterns
    shards: Shards | None
    data_parallel: int | None


def check_options(names: Iterable[str]) -> None:
    """Refuses a misspelt option at once, since the Worker may be made much later."""
    known = WorkerOptions.__annotations__
    for name in names:
        if name not in known:
            choices = difflib.get_close_matches(name, known, 1) or known
            raise TypeError(f"diloco.Worker has no option {name!r}; use {', '.join(choices)}")
