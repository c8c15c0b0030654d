"""Keeps the ranks of a torchrun job in step. Rank 0 leads, and the others follow."""

from datetime import timedelta
from enum import IntEnum
from typing import TypeVar

import torch
import torch.distributed as dist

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


class Ranks:
    """The default process group, or this process alone."""

    def __init__(self) -> None:
        self.size = dist.get_world_size() if dist.is_initialized() else 1
        self.rank = dist.get_rank() if self.size > 1 else 0
        self.leads = self.rank == 0
        self._group = None
        if self.size > 1:
            with waiting_for("the other ranks", "every rank must enter the diloco.Worker block"):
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
