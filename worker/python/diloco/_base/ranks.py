"""The messages that keep the ranks of one worker in step. Rank 0 leads, and the others follow.

The session sends its orders through `Ranks`, and every module that must agree across ranks uses its
collectives.
"""

import contextlib
import ctypes
import io
import math
import pickle
import time
from collections.abc import Callable, Iterator
from datetime import timedelta
from enum import IntEnum
from typing import Any, TypeVar

import safetensors.torch
import torch
import torch.distributed as dist

from .errors import DilocoError, TemporaryDilocoError
from .pulse import Activity
from .retry import request_retry
from .watchdog import waiting_for

T = TypeVar("T")

_POLL = timedelta(seconds=0.5)
_DEVICE_POLL_SECONDS = 1e-4
_GRACE_SECONDS = 6  # When a site fails, its last bridge ends within this time of its first.
_LEAST_PATIENCE_SECONDS = 600


class Order(IntEnum):
    """What the leader tells the other ranks to do next. An order carries up to two numbers."""

    STEP = 0  # Make the next step. The numbers are the progress and the position.
    MEET = 1  # Start your bridge.
    TRANSFER = 2  # Serve your bridge's next read or write.
    END = 3  # Leave. The numbers say whether the run has finished, and the position.
    FAIL = 4  # Raise the error that follows.
    MARK = 5  # Record the place in the data. The numbers are the position, and whether to save.
    VERSION = 6  # Note the version that follows.
    SHOW = 7  # Run the sync hooks.
    END_IDLE = 8  # Leave as after END, because `idle_timeout` has expired.
    OPEN = 9  # Check the model and find its shards, before transfers.
    TASK = 10  # Run the trainer's task that follows.


def world_size() -> int:
    return dist.get_world_size() if dist.is_initialized() else 1


def group_timeout() -> float:
    """The seconds that the script's own collectives wait. PyTorch has no public way to ask."""
    group: Any = dist.group.WORLD
    try:
        limit = max(group._get_backend(each).options._timeout for each in group._device_types)
    except (AttributeError, RuntimeError, ValueError):
        limit = dist.constants.default_pg_timeout
    return float(limit.total_seconds())


class _Pickler(pickle.Pickler):
    """Stores tensors as safetensors. Importing Megatron-Core breaks PyTorch's own unpickling."""

    def reducer_override(self, value: object) -> Any:
        if not isinstance(value, torch.Tensor):
            return NotImplemented
        return _loaded_tensor, (safetensors.torch.save({"tensor": value.contiguous()}),)


def _loaded_tensor(data: bytes) -> torch.Tensor:
    return safetensors.torch.load(data)["tensor"]


def _pickled(value: object) -> bytes:
    file = io.BytesIO()
    _Pickler(file).dump(value)
    return file.getvalue()


class Ranks:
    """The ranks of the default process group, or this process alone, with their collectives.

    Every rank makes the same calls in the same order. Messages go over a separate Gloo group, which
    the owner ends with `close`. Once `failure` is set, a wait ends with the site's error if a rank
    dies.
    """

    def __init__(self, duty: str = "enter the diloco.Worker block", alone: bool = False) -> None:
        """`duty` is what every rank must do to get here."""
        self.size = 1 if alone else world_size()
        self.rank = dist.get_rank() if self.size > 1 else 0
        self.leads = self.rank == 0
        # Given the seconds that it may wait, this returns why the site has failed, if it has.
        self.failure: Callable[[float], DilocoError | None] | None = None
        self.activity = Activity()
        self.is_broken = False
        self._patience = math.inf
        self._group: dist.ProcessGroup | None = None
        if self.size > 1:
            with waiting_for("the other ranks", f"every rank must {duty}"):
                # A paused run may keep the followers waiting far beyond NCCL's timeout.
                group = dist.new_group(backend="gloo", timeout=timedelta(days=365))
            assert isinstance(group, dist.ProcessGroup)  # Every rank is a member.
            self._group = group

    def order(self, order: Order, first: float = 0, second: float = 0) -> None:
        if self.size > 1:
            self._broadcast(torch.tensor([order, first, second], dtype=torch.float64, device="cpu"))

    def next_order(self) -> tuple[Order, float, float]:
        message = torch.empty(3, dtype=torch.float64, device="cpu")
        self._broadcast(message)
        order, first, second = message.tolist()
        return Order(int(order)), first, second

    def share(self, value: T) -> T:
        """Returns the leader's value."""
        if self.size == 1:
            return value
        messages = [_pickled(value) if self.leads else b""]
        with self._met():
            dist.broadcast_object_list(messages, 0, self._group, torch.device("cpu"))
        return value if self.leads else pickle.loads(messages[0])

    def all_to_all(self, sent: torch.Tensor, out: list[int], into: list[int]) -> torch.Tensor:
        """`out` and `into` have the number of values for each rank and from each rank."""
        received = sent.new_empty(sum(into))
        group = self._group if sent.is_cpu else None
        with self._explained():
            work = dist.all_to_all_single(received, sent, into, out, group, async_op=True)
            self._wait(work, sent.is_cpu)
        return received

    def agree(self, action: Callable[[], T]) -> T:
        """Returns the action's result, or raises on every rank if the action has failed on any."""
        try:
            result, problem = action(), None
        except DilocoError as error:
            problem = error
        problems = self.collect(str(problem or "")) if self.any(bool(problem)) else []
        for rank, text in enumerate(problems):
            if text:
                where = "" if all(problems) else f"on rank {rank}, "
                raise DilocoError(where + text) from (problem and problem.__cause__)
        return result

    def sum(self, values: list[float]) -> list[float]:
        """Adds the lists of all ranks, element by element. Only the leader's result is the sum."""
        return values if self.size == 1 else self._gather(values).sum(0).tolist()

    def most(self, value: int) -> int:
        """Returns the largest value of any rank. Gloo's all-reduce would go round a ring."""
        if self.size == 1:
            return value
        largest = self._gather([value]).amax(0)
        self._broadcast(largest)
        return int(largest)

    def any(self, flag: bool) -> bool:
        """Returns whether the flag is set on any rank."""
        return self.most(1 if flag else 0) > 0

    def collect(self, value: T) -> list[T]:
        """Returns every rank's value, in the order of the ranks."""
        if self.size == 1:
            return [value]
        messages = [b""] * self.size
        with self._met():
            dist.all_gather_object(messages, _pickled(value), self._group)
        return [pickle.loads(message) for message in messages]

    def limit_waits(self) -> None:
        """Call this once the bridges, which would find a rank that hangs, have ended."""
        self._patience = max(group_timeout(), _LEAST_PATIENCE_SECONDS)

    def close(self) -> None:
        if self._group is not None and dist.is_initialized():
            dist.destroy_process_group(self._group)
        self._group = None

    def _broadcast(self, tensor: torch.Tensor) -> None:
        with self._explained():
            self._wait(dist.broadcast(tensor, 0, self._group, async_op=True))

    def _gather(self, values: list[float]) -> torch.Tensor:
        own = torch.tensor(values, dtype=torch.float64, device="cpu")
        rows = own.repeat(self.size if self.leads else 1, 1)
        with self._explained():
            targets = list(rows) if self.leads else None
            self._wait(dist.gather(own, targets, 0, self._group, async_op=True))
        return rows

    def _wait(self, work: Any, is_gloo: bool = True) -> None:
        """Gives up if the site has failed, since a rank that has vanished closes no connection."""
        begin, deadline = time.monotonic(), None
        while self.failure and not work.is_completed():
            if is_gloo:
                with contextlib.suppress(RuntimeError):  # A failure is raised again below.
                    work.wait(_POLL)
            else:
                time.sleep(_DEVICE_POLL_SECONDS)
            if work.is_completed():
                break
            if cause := self.failure(0) or self._overdue(begin):
                # After any other failure, the leader may still send a better message.
                is_lost = isinstance(cause, TemporaryDilocoError)
                deadline = deadline or time.monotonic() + (0 if is_lost else _GRACE_SECONDS)
                if time.monotonic() > deadline:
                    self.is_broken = True
                    # The group's destructor would wait for this work, so it must never run.
                    ctypes.pythonapi.Py_IncRef(ctypes.py_object(self._group))
                    raise cause
        work.wait()

    def _overdue(self, begin: float) -> DilocoError | None:
        if time.monotonic() - begin < self._patience:
            return None
        request_retry()
        return TemporaryDilocoError(
            f"rank {self.rank} has waited {self._patience:g} s for the others to save their state; "
            "check their nodes and the scratch directory, or raise the process group's timeout"
        )

    @contextlib.contextmanager
    def _met(self) -> Iterator[None]:
        """Surrounds a collective that cannot be given up, which begins once all ranks are there."""
        if self.failure:
            self.most(0)
        with self._explained():
            yield

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        """Replaces Gloo's error about a connection with the cause that the bridges have found."""
        if self.is_broken and self.failure and (cause := self.failure(0)):
            raise cause
        try:
            with self.activity.waiting():
                yield
        except RuntimeError as error:
            if self.failure and (cause := self.failure(_GRACE_SECONDS)):
                self.is_broken = True
                raise cause from error
            raise
