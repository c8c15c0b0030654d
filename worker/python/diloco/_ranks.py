"""Keeps the ranks of a torchrun job in step. Rank 0 leads, and the others follow."""

from collections.abc import Callable
from datetime import timedelta
from enum import IntEnum
from typing import TypeVar

import torch
import torch.distributed as dist

from ._errors import DilocoError
from ._watchdog import waiting_for

T = TypeVar("T")


class Order(IntEnum):
    STEP = 0
    GATHER = 1
    SCATTER = 2
    END = 3
    FAIL = 4
    MARK = 5
    VERSION = 6
    SHOW = 7
    END_IDLE = 8
    OPEN = 9


def world_size() -> int:
    return dist.get_world_size() if dist.is_initialized() else 1


class Ranks:
    """The default process group, or this process alone."""

    def __init__(self, duty: str = "enter the diloco.Worker block", alone: bool = False) -> None:
        """`duty` is what every rank must do to get here."""
        self.size = 1 if alone else world_size()
        self.rank = dist.get_rank() if self.size > 1 else 0
        self.leads = self.rank == 0
        self._group = None
        if self.size > 1:
            with waiting_for("the other ranks", f"every rank must {duty}"):
                # A paused run may keep the followers waiting far beyond NCCL's timeout.
                self._group = dist.new_group(backend="gloo", timeout=timedelta(days=365))

    def order(self, order: Order, first: float = 0, second: float = 0) -> None:
        if self.size > 1:
            self.broadcast(torch.tensor([order, first, second], dtype=torch.float64, device="cpu"))

    def next_order(self) -> tuple[Order, float, float]:
        message = torch.empty(3, dtype=torch.float64, device="cpu")
        self.broadcast(message)
        order, first, second = message.tolist()
        return Order(int(order)), first, second

    def broadcast(self, tensor: torch.Tensor) -> None:
        if self.size > 1:
            dist.broadcast(tensor, 0, self._group if tensor.is_cpu else None)

    def share(self, value: T) -> T:
        """Returns the leader's value."""
        values = [value]
        if self.size > 1:
            dist.broadcast_object_list(values, 0, self._group, torch.device("cpu"))
        return values[0]

    def gather(
        self, own: list[torch.Tensor], sizes: list[list[int]], device: torch.device
    ) -> list[torch.Tensor]:
        """Gives the leader the other ranks' tensors, flat and in fp32. `sizes` is by rank."""
        nothing = [0] * self.size
        totals = [0, *map(sum, sizes[1:])]
        incoming = totals if self.leads else nothing
        sent, received = (
            torch.empty(count, dtype=torch.float32, device=device)
            for count in (totals[self.rank], sum(incoming))
        )
        if not self.leads:
            for target, values in zip(torch.split(sent, sizes[self.rank]), own, strict=False):
                target.view(values.shape).copy_(values)
        group = self._group if sent.is_cpu else None
        dist.all_to_all_single(received, sent, incoming, [len(sent), *nothing[1:]], group)
        parts = [size for each in sizes[1:] for size in each]
        return list(torch.split(received.cpu(), parts)) if self.leads else []

    def agree(self, action: Callable[[], T]) -> T:
        """Returns the action's result, or raises on every rank if the action has failed on any."""
        try:
            result, problem = action(), None
        except DilocoError as error:
            problem = error
        problems = self.collect(problem and str(problem))
        for rank, text in enumerate(problems):
            if text:
                where = "" if all(problems) else f"on rank {rank}, "
                raise DilocoError(where + text) from (problem and problem.__cause__)
        return result

    def sum(self, values: list[float]) -> list[float]:
        """Only the leader's result is the sum."""
        if self.size == 1:
            return values
        own = torch.tensor(values, dtype=torch.float64, device="cpu")
        rows = own.repeat(self.size, 1)
        dist.gather(own, list(rows) if self.leads else None, 0, self._group)
        return rows.sum(0).tolist()

    def collect(self, value: T) -> list[T]:
        values = [value] * self.size
        if self.size > 1:
            dist.all_gather_object(values, value, self._group)
        return values

    def close(self) -> None:
        if self._group is not None and dist.is_initialized():
            dist.destroy_process_group(self._group)
        self._group = None
