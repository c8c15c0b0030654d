"""The table of which rank holds which part of each of the run's tensors.

`Parameters` collects every rank's list of parts and builds the same `Catalog` on each rank. It then
asks the catalog where the values of a range are.
"""

import functools
import math
from dataclasses import dataclass, field
from typing import NamedTuple

import torch

from .._base.errors import DilocoError
from .boxes import Box, Boxes, Index, range_boxes

_REMEMBERED_CUTS = 1024


class Part(NamedTuple):
    """What a rank tells the others about one of its shards."""

    name: str
    shape: Index
    kind: str
    dtype: torch.dtype
    box: Box
    master: bool


class Holder(NamedTuple):
    """One rank's shard that holds a box."""

    rank: int
    number: int  # The shard's place in that rank's list.


class Piece(NamedTuple):
    """The intersection of a requested range with a box that some ranks hold.

    In a buffer that has the range, the box begins at `start` and has the whole tensor's `strides`.
    """

    holders: list[Holder]  # These are in the order of the ranks.
    box: Box
    strides: Index
    start: int


@dataclass
class Whole:
    """One of the run's tensors, with the holders of each of its boxes."""

    shape: Index
    kind: str
    dtype: torch.dtype
    masters: dict[Box, list[Holder]] = field(default_factory=dict)
    others: dict[Box, list[Holder]] = field(default_factory=dict)
    # Each box has one holder, which stores what it is given. Replicas may drift apart.
    is_held_once: bool = True

    @property
    def sources(self) -> dict[Box, list[Holder]]:
        """The boxes that are read."""
        return self.masters or self.others

    @functools.cached_property
    def targets(self) -> dict[Box, list[Holder]]:
        """The boxes that are written."""
        boxes = self.masters | self.others
        return {box: sorted(self.masters.get(box, []) + self.others.get(box, [])) for box in boxes}


class Catalog:
    """All of the run's tensors by name, each with the holders of its boxes.

    The constructor raises DilocoError unless the ranks' parts cover each tensor, and any two parts
    are equal or disjoint.
    """

    def __init__(self, lists: list[list[Part]]) -> None:
        self.tensors: dict[str, Whole] = {}
        first_ranks: dict[str, int] = {}
        for rank, parts in enumerate(lists):
            for number, part in enumerate(parts):
                if part.name not in first_ranks:
                    first_ranks[part.name] = rank
                    self.tensors[part.name] = Whole(part.shape, part.kind, part.dtype)
                self._add(part, Holder(rank, number), first_ranks[part.name])
        tile = functools.cache(_tiling)  # A model's layers repeat a few layouts.
        arrange = functools.cache(Boxes)
        self._cut = functools.lru_cache(_REMEMBERED_CUTS)(_cut)
        self._sources: dict[str, Boxes] = {}
        self._targets: dict[str, Boxes] = {}  # It has only those that differ from the sources.
        for name, whole in self.tensors.items():
            self._sources[name], overlap, hole = tile(whole.shape, tuple(whole.sources))
            if whole.masters and whole.others:
                self._targets[name] = arrange(tuple(whole.targets), whole.shape)
            if overlap:
                first, second = (f"{name}{b} on rank {whole.sources[b][0].rank}" for b in overlap)
                raise DilocoError(
                    f"{first} overlaps {second}; two shards must be the same box or disjoint, "
                    "unless one is a copy of master weights"
                )
            if hole:
                what = f"master weights for {name}" if whole.masters else name
                raise DilocoError(
                    f"no rank holds {what}{hole}; "
                    f"the shards of all ranks must cover its shape {list(whole.shape)}"
                )

    def pieces(self, name: str, first: int, count: int, writes: bool = False) -> list[Piece]:
        """Cuts a range of the flattened tensor at the boxes that are read, or else written."""
        whole = self.tensors[name]
        holders, boxes = whole.sources, self._sources
        if writes and name in self._targets:
            holders, boxes = whole.targets, self._targets
        cuts = self._cut(boxes[name], whole.shape, first, count)
        return [Piece(holders[held], box, strides, start) for held, box, strides, start in cuts]

    def _add(self, part: Part, holder: Holder, first_rank: int) -> None:
        whole = self.tensors[part.name]
        if part.shape != whole.shape:
            raise DilocoError(
                f"{part.name} has the shape {list(whole.shape)} on rank {first_rank}, but "
                f"{list(part.shape)} on rank {holder.rank}. If the ranks hold parts of it, "
                "describe them with shards=; if they are separate workers, start a job for each"
            )
        if part.kind == "buffer" or part.dtype != whole.dtype:
            whole.is_held_once = False
        if part.master:
            whole.dtype = part.dtype
        if part.box.volume:
            holders = (whole.masters if part.master else whole.others).setdefault(part.box, [])
            if (whole.masters and whole.others) or holders:
                whole.is_held_once = False
            holders.append(holder)


def _cut(boxes: Boxes, shape: Index, first: int, count: int) -> list[tuple[Box, Box, Index, int]]:
    """Returns a range's pieces, each with the box that it lies in instead of its holders."""
    strides = tuple(math.prod(shape[dim + 1 :]) for dim in range(len(shape)))
    return [
        (boxes.boxes[number], box, strides, box.span(shape).start - first)
        for run, _ in range_boxes(shape, first, first + count)
        for number, box in boxes.meeting(run)
    ]


def _tiling(
    shape: Index, boxes: tuple[Box, ...]
) -> tuple[Boxes, tuple[Box, Box] | None, Box | None]:
    """Returns the boxes with two that overlap, if any, and a hole, if any."""
    tiles = Boxes(boxes, shape)
    return tiles, tiles.overlap(), tiles.hole()
