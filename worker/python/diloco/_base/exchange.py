"""Moves blocks of values between the ranks, each straight to the rank that needs it.

`Parameters` uses this to copy between shards and windows, and `Flattener` to collect a matrix.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Sequence

import torch

from .ranks import Ranks

Store = Callable[[torch.Tensor], object]

_MOST_BUFFERED = 1 << 24  # A rank sends and receives about this many values at a time.


class Exchange:
    """One all-to-all exchange. Each rank lists its part with `send` and `receive`, and calls `run`.

    Two ranks must list the blocks that pass between them in the same order. The values travel in
    fp32 on `device`, and so over the default process group unless that is the CPU. What a rank
    sends to itself is not buffered.
    """

    def __init__(self, ranks: Ranks, device: torch.device) -> None:
        self._ranks = ranks
        self._device = device
        self._sent: dict[int, list[torch.Tensor]] = defaultdict(list)
        self._awaited: dict[int, list[tuple[Sequence[int], Store]]] = defaultdict(list)

    def send(self, rank: int, values: torch.Tensor) -> None:
        self._sent[rank].append(values)

    def receive(self, rank: int, shape: Sequence[int], store: Store) -> None:
        self._awaited[rank].append((shape, store))

    def run(self) -> None:
        """Moves all the listed values. Every rank must call this."""
        own, size = self._ranks.rank, self._ranks.size
        pairs = zip(self._sent.pop(own, ()), self._awaited.pop(own, ()), strict=True)
        for values, (_, store) in pairs:
            store(values)
        out, into = [0] * size, [0] * size
        for rank, boxes in self._sent.items():
            out[rank] = sum(values.numel() for values in boxes)
        for rank, awaited in self._awaited.items():
            into[rank] = sum(math.prod(shape) for shape, _ in awaited)
        # A value goes to each of its replicas, so the sum may be many windows.
        busiest = self._ranks.most(max(sum(out), sum(into)))
        turns = min(size, math.ceil(busiest / _MOST_BUFFERED))
        for turn in range(turns):
            peers = {rank for rank in range(size) if (own + rank) % turns == turn}
            self._run_turn(
                [out[rank] if rank in peers else 0 for rank in range(size)],
                [into[rank] if rank in peers else 0 for rank in range(size)],
            )

    def _run_turn(self, out: list[int], into: list[int]) -> None:
        """Exchanges with the ranks whose counts in `out` and `into` are not 0."""
        blocks = [each for rank, count in enumerate(out) if count for each in self._sent[rank]]
        sent = torch.empty(sum(out), dtype=torch.float32, device=self._device)
        at = 0
        for values in blocks:
            sent[at : at + values.numel()].view(values.shape).copy_(values)
            at += values.numel()
        received = self._ranks.all_to_all(sent, out, into)
        awaited = [each for rank, count in enumerate(into) if count for each in self._awaited[rank]]
        at = 0
        for shape, store in awaited:
            store(received[at : at + math.prod(shape)].view(shape))
            at += math.prod(shape)
