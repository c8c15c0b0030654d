"""Copies ranges of the run's tensors between the ranks' shards and a window on rank 0."""

import itertools
import math
from collections.abc import Iterator, Sequence

import torch

from ._boxes import Boxes, range_boxes
from ._catalog import Catalog, Part, Piece
from ._errors import DilocoError
from ._ranks import Ranks
from ._shards import Shard, overwrite
from ._tensors import Names, Slot, reshard

# A tensor's name, the range's start in that tensor and in the window, and its length.
Slice = tuple[str, int, int, int]

_CHUNK = 1 << 22  # The frozen checksums depend on this size.


class Parameters:
    """Every rank makes the same calls, and only the leader's window counts.

    A rank needs memory for one window besides its shards, however large a tensor is.
    """

    def __init__(self, names: Names, slots: list[Slot], ranks: Ranks) -> None:
        self._names = names
        self._slots = slots
        self._ranks = ranks
        self.shards, self._parts, self.owners = ranks.agree(self._declare)
        devices = [t.device for t in names.model.parameters() if not (t.is_cpu or t.is_meta)]
        lists, have_gpus = zip(*ranks.collect((self._parts, bool(devices))), strict=True)
        self.catalog = Catalog(list(lists))
        # Values travel on this device, and so over the default process group unless it is the CPU.
        self.device = devices[0] if all(have_gpus) else torch.device("cpu")
        self._numbers: dict[str, list[int]] = {}
        for number, part in enumerate(self._parts):
            self._numbers.setdefault(part.name, []).append(number)
        # The buffers as the run last wrote them. They stand in for infinities, which stay local.
        self._written = {
            number: torch.zeros(part.box.size, dtype=torch.float32, device="cpu")
            for number, part in enumerate(self._parts)
            if part.kind == "buffer"
        }

    def refresh(self) -> None:
        """Finds this rank's shards again, which training may have moved. No rank waits here."""
        reshard(self._names.model)
        self.shards, parts, _ = self._declare()
        before, now = ([(p.name, p.shape, p.box) for p in each] for each in (self._parts, parts))
        if before == now:
            return
        name = min(set(before) ^ set(now) or before)[0]
        old, new = ([list(shape) for n, shape, _ in each if n == name] for each in (before, now))
        if old and new and old[0] != new[0]:
            raise DilocoError(
                f"{name} has changed its shape from {old[0]} to {new[0]}; if it is a cache, "
                "register it with persistent=False"
            )
        raise DilocoError(f"the shards of {name} have changed; they are fixed inside the block")

    def read(self, slices: Sequence[Slice], window: torch.Tensor) -> None:
        pieces: list[list[tuple[Piece, int]]] = [[] for _ in range(self._ranks.size)]
        for name, first, at, count in slices:
            for piece in self.catalog.pieces(name, first, count):
                pieces[piece.holder.rank].append((piece, at + piece.start))
        values = [self._values(piece) for piece, _ in pieces[self._ranks.rank]]
        if any(pieces[1:]):
            sizes = [[piece.box.volume for piece, _ in each] for each in pieces]
            values += self._ranks.gather(values, sizes, self.device)
        if self._ranks.leads:
            for (piece, at), source in zip(itertools.chain(*pieces), values, strict=True):
                run = window[at : at + piece.run.volume].view(piece.run.size)
                run[piece.box.within(piece.run)].copy_(source.view(piece.box.size))

    def write(self, slices: Sequence[Slice], window: torch.Tensor) -> None:
        """Many ranks may hold a value, so all get the window, and each takes its parts."""
        if self._ranks.size > 1:
            size = max((at + count for _, _, at, count in slices), default=0)
            if self._ranks.leads:
                window = window[:size].to(self.device)
            else:
                window = torch.empty(size, dtype=torch.float32, device=self.device)
            self._ranks.broadcast(window)
        for name, first, at, count in slices:
            shape, numbers = self.catalog.tensors[name].shape, self._numbers.get(name, [])
            own = Boxes([self._parts[number].box for number in numbers], shape)
            for run, start in range_boxes(shape, first, first + count):
                values = window[at + start - first :][: run.volume].view(run.size)
                for place, box in own.meeting(run):
                    index = box.within(own.boxes[place])
                    self._store(numbers[place], index, values[box.within(run)])

    def chunks(self, name: str) -> Iterator[torch.Tensor]:
        """Reads a whole tensor in flat pieces of fp32. Only the leader's pieces have values."""
        size = math.prod(self.catalog.tensors[name].shape)
        for first in range(0, size, _CHUNK):
            count = min(_CHUNK, size - first)
            window = torch.empty(count * self._ranks.leads, dtype=torch.float32, device=self.device)
            self.read([(name, first, 0, count)], window)
            yield window

    def _declare(self) -> tuple[list[Shard], list[Part], list[Slot]]:
        found = [(shard, slot) for slot in self._slots for shard in self._names.shards(slot)]
        parts = [
            Part(each.name, tuple(each.shape), slot.kind, each.values.dtype, each.box, each.master)
            for each, slot in found
        ]
        return [shard for shard, _ in found], parts, [slot for _, slot in found]

    def _values(self, piece: Piece) -> torch.Tensor:
        number = piece.holder.number
        index = piece.box.within(self._parts[number].box)
        values = self.shards[number].values[index]
        if number not in self._written:
            return values
        values = values.to("cpu", torch.float32)
        return torch.where(values.isinf(), self._written[number][index], values)

    def _store(self, number: int, index: tuple[slice, ...], values: torch.Tensor) -> None:
        target = self.shards[number].values[index]
        if number in self._written:
            self._written[number][index] = values
            values = torch.where(target.isinf(), target, values.to(target))
        overwrite(target, values)
