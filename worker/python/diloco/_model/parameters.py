"""Copies ranges of the run's tensors between the ranks' shards and their windows.

A window is a flat fp32 buffer on one rank, usually the memory that it shares with its bridge. The
bridge sees each tensor whole and flattened, however the ranks have split it.
"""

import functools
import math
from collections.abc import Iterator, Sequence

import torch

from .._base.errors import DilocoError
from .._base.exchange import Exchange
from .._base.ranks import Ranks
from .._base.streams import accelerators
from .catalog import Catalog, Part, Piece
from .shards import Shard, overwrite
from .tensors import Names, Slot, reshard

# A tensor's name, the range's start in that tensor and in the window, and its length.
Slice = tuple[str, int, int, int]
# These are the slices in each rank's window. Further ranks have none.
Slices = Sequence[Sequence[Slice]]

_CHUNK = 1 << 22  # The frozen checksums depend on this size.


class Parameters:
    """Reads and writes a set of the model's tensors, wherever their shards are.

    The session calls `refresh` before a sync, and then `read` or `write` for each request of the
    bridge. `save_initial` reads through `chunks`. Every rank makes the same calls, with the same
    slices. A rank needs memory for a few windows besides its shards, however large a tensor is.
    """

    def __init__(self, names: Names, slots: list[Slot], ranks: Ranks) -> None:
        self._names = names
        self._slots = slots
        self._ranks = ranks
        self.shards, self._parts, self.owners = ranks.agree(lambda: _declare(self._find()))
        devices = accelerators(names.model)
        lists, have_gpus = zip(*ranks.collect((self._parts, bool(devices))), strict=True)
        self.catalog = Catalog(list(lists))
        # Values travel on this device, and so over the default process group unless it is the CPU.
        self.device = devices[0] if all(have_gpus) else torch.device("cpu")
        self._spans: dict[str, list[range]] = {}
        for part in self._parts if ranks.size > 1 else ():
            self._spans.setdefault(part.name, []).append(part.box.span(part.shape))
        # The buffers as the run last wrote them. They stand in for infinities, which stay local.
        self._written = {
            number: torch.zeros(part.box.size, dtype=torch.float32, device=self.device)
            for number, part in enumerate(self._parts)
            if part.kind == "buffer"
        }

    def refresh(self) -> None:
        """Finds this rank's shards again, which training may have moved. No rank waits here."""
        reshard(self._names.model)
        found = self._find()
        if self.shards == [shard for shard, _ in found]:  # They are the very same objects.
            return
        shards, parts, _ = _declare(found)
        before, now = ([(p.name, p.shape, p.box) for p in each] for each in (self._parts, parts))
        if before == now:
            self.shards = shards
            return
        name = min(set(before) ^ set(now) or before)[0]
        old, new = ([list(shape) for n, shape, _ in each if n == name] for each in (before, now))
        if old and new and old[0] != new[0]:
            raise DilocoError(
                f"{name} has changed its shape from {old[0]} to {new[0]}; if it is a cache, "
                "register it with persistent=False"
            )
        raise DilocoError(f"the shards of {name} have changed; they are fixed inside the block")

    def read(self, slices: Slices, window: torch.Tensor) -> None:
        """Fills each rank's window with the ranges that `slices` lists for that rank."""
        exchange, own = Exchange(self._ranks, self.device), self._ranks.rank
        for rank, _, piece, at in self._pieces(slices, writes=False):
            holder = piece.holders[0]
            if holder.rank == rank == own:
                _place(window, at, piece).copy_(self._values(holder.number, piece))
            elif holder.rank == own:
                exchange.send(rank, self._values(holder.number, piece))
            elif rank == own:
                exchange.receive(holder.rank, piece.box.size, _place(window, at, piece).copy_)
        exchange.run()

    def write(self, slices: Slices, window: torch.Tensor, keep: float | None = None) -> None:
        """Stores the windows in all shards that hold their ranges.

        With `keep`, the result is `keep` times the old values plus the window, in fp32. That sum is
        made where the values are if they have one holder. Otherwise it is made once, from the first
        holder's values, so that all holders end up equal.
        """
        exchange, own = Exchange(self._ranks, self.device), self._ranks.rank
        tensors = self.catalog.tensors
        if keep is not None:
            shared = [[s for s in each if not tensors[s[0]].is_held_once] for each in slices]
            if any(shared):
                values = torch.empty_like(window)
                self.read(shared, values)
                for _, _, at, count in shared[own]:
                    window[at : at + count] += values[at : at + count].mul_(keep)
        for rank, name, piece, at in self._pieces(slices, writes=True):
            numbers = [holder.number for holder in piece.holders if holder.rank == own]
            factor = keep if tensors[name].is_held_once else None
            if rank == own:
                given = _place(window, at, piece)
                self._store(numbers, piece, factor, given)
                if len(numbers) < len(piece.holders):
                    for target in {holder.rank for holder in piece.holders} - {own}:
                        exchange.send(target, given)
            elif numbers:
                store = functools.partial(self._store, numbers, piece, factor)
                exchange.receive(rank, piece.box.size, store)
        exchange.run()

    def chunks(self, name: str) -> Iterator[torch.Tensor]:
        """Reads a whole tensor in flat pieces of fp32. Only the leader's pieces have values."""
        whole = self.catalog.tensors[name]
        size = math.prod(whole.shape)
        if self._ranks.size == 1 and size <= _CHUNK and len(whole.sources) == 1:
            [piece] = self.catalog.pieces(name, 0, size)  # No exchange is needed.
            values = self._values(piece.holders[0].number, piece)
            window = torch.empty(whole.shape, dtype=torch.float32, device=self.device)
            yield window.copy_(values).view(-1)
            return
        for first in range(0, size, _CHUNK):
            count = min(_CHUNK, size - first)
            own_count = count if self._ranks.leads else 0
            window = torch.empty(own_count, dtype=torch.float32, device=self.device)
            self.read([[(name, first, 0, count)]], window)
            yield window

    def _find(self) -> list[tuple[Shard, Slot]]:
        return [(shard, slot) for slot in self._slots for shard in self._names.shards(slot)]

    def _pieces(self, slices: Slices, writes: bool) -> Iterator[tuple[int, str, Piece, int]]:
        """Yields the pieces that may concern this rank, each with its window's rank and place."""
        for rank, each in enumerate(slices):
            is_own = rank == self._ranks.rank
            for name, first, at, count in each:
                if is_own or any(
                    span.start < first + count and first < span.stop
                    for span in self._spans.get(name, ())
                ):
                    for piece in self.catalog.pieces(name, first, count, writes):
                        yield rank, name, piece, at

    def _values(self, number: int, piece: Piece) -> torch.Tensor:
        values = self._within(self.shards[number].values, number, piece)
        if number not in self._written:
            return values
        values = values.to(self.device, torch.float32)
        written = self._within(self._written[number], number, piece)
        return torch.where(values.isinf(), written, values)

    def _within(self, values: torch.Tensor, number: int, piece: Piece) -> torch.Tensor:
        """Returns the piece's view in values that have the box of this rank's shard `number`."""
        box = self._parts[number].box
        return values if piece.box == box else values[piece.box.within(box)]

    def _store(
        self, numbers: list[int], piece: Piece, keep: float | None, given: torch.Tensor
    ) -> None:
        for number in numbers:
            target, values = self._within(self.shards[number].values, number, piece), given
            if keep is not None:
                values = target.to(values, copy=True).mul_(keep).add_(values)
            if number in self._written:
                self._within(self._written[number], number, piece).copy_(values)
                values = torch.where(target.isinf(), target, values.to(target))
            overwrite(target, values)


def _declare(found: list[tuple[Shard, Slot]]) -> tuple[list[Shard], list[Part], list[Slot]]:
    parts = [
        Part(each.name, tuple(each.shape), slot.kind, each.values.dtype, each.box, each.master)
        for each, slot in found
    ]
    return [shard for shard, _ in found], parts, [slot for _, slot in found]


def _place(window: torch.Tensor, at: int, piece: Piece) -> torch.Tensor:
    """Returns the view of a piece in a window whose slice begins at `at`."""
    offset = window.storage_offset() + at + piece.start
    return window.as_strided(piece.box.size, piece.strides, offset)
