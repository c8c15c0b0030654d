"""The geometry of shards: boxes in a tensor, their intersections, and the holes between them.

A box is a rectangular block of a tensor. The bridge asks for ranges of a flattened tensor, which
`range_boxes` cuts into boxes. The catalog intersects those with the boxes that the ranks hold.
"""

import functools
import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

Index = tuple[int, ...]


class Box(NamedTuple):
    """The elements from `offset` up to `offset + size` in every dimension."""

    offset: Index
    size: Index

    @functools.lru_cache(1024)  # noqa: B019 (A model's layers repeat a few boxes, which are small.)
    def __str__(self) -> str:
        return f"[{', '.join(f'{at}:{at + n}' for at, n in zip(*self, strict=True))}]"

    @property
    def volume(self) -> int:
        return math.prod(self.size)

    def span(self, shape: Index) -> range:
        """The shortest range of the flattened tensor that contains this box."""
        first = last = 0
        for at, n, size in zip(self.offset, self.size, shape, strict=True):
            first, last = first * size + at, last * size + at + n - 1
        return range(first, last + 1)

    def within(self, outer: "Box") -> tuple[slice, ...]:
        """The index of this box in a tensor that holds `outer`."""
        axes = zip(self.offset, self.size, outer.offset, strict=True)
        return tuple(slice(at - origin, at - origin + n) for at, n, origin in axes)


def range_boxes(shape: Index, first: int, end: int) -> Iterator[tuple[Box, int]]:
    """Cuts a range of a flattened tensor into contiguous boxes, and yields each with its start."""
    strides = [math.prod(shape[dim + 1 :]) for dim in range(len(shape))]
    while first < end:
        offset = tuple(first // stride % n for stride, n in zip(strides, shape, strict=True))
        size = [1] * len(shape)
        for dim, stride in enumerate(strides):
            if first % stride == 0 and stride <= end - first:
                rows = min((end - first) // stride, shape[dim] - offset[dim])
                size[dim:] = rows, *shape[dim + 1 :]
                break
        box = Box(offset, tuple(size))
        yield box, first
        first += box.volume


class Boxes:
    """A set of boxes in one tensor, which can be searched for intersections and holes.

    There may be thousands, so they are compared as arrays.
    """

    def __init__(self, boxes: Sequence[Box], shape: Index) -> None:
        self.boxes = boxes
        self._shape = shape
        corners = np.array(boxes, dtype=np.int64).reshape(len(boxes), 2, len(shape))
        self._low, self._high = corners[:, 0], corners.sum(1)

    def meeting(self, box: Box) -> list[tuple[int, Box]]:
        """Returns the number of each box that meets `box`, and their intersection."""
        low = np.maximum(self._low, box.offset)
        size = np.minimum(self._high, np.add(box.offset, box.size)) - low
        return [
            (number, Box(tuple(low[number].tolist()), tuple(size[number].tolist())))
            for number in np.flatnonzero((size > 0).all(1)).tolist()
        ]

    def overlap(self) -> tuple[Box, Box] | None:
        """Returns two boxes that overlap, if there are any."""
        for number, box in enumerate(self.boxes):
            for other, _ in self.meeting(box):
                if other != number:
                    return box, self.boxes[other]
        return None

    def hole(self) -> Box | None:
        """Returns a box of elements that are in none of these boxes, which must not overlap."""
        regions = [Box((0,) * len(self._shape), self._shape)]
        while region := next(filter(self._has_hole, regions), None):
            if not (met := self.meeting(region)):
                return region
            regions = list(_around(met[0][1], region))
        return None

    def _has_hole(self, region: Box) -> bool:
        return sum(box.volume for _, box in self.meeting(region)) < region.volume


def _around(inner: Box, outer: Box) -> Iterator[Box]:
    """Cuts the rest of `outer` into boxes."""
    for dim, (at, n) in enumerate(zip(*inner, strict=True)):
        start, end = outer.offset[dim], outer.offset[dim] + outer.size[dim]
        for low, high in ((start, at), (at + n, end)):
            if low < high:
                offset = (*inner.offset[:dim], low, *outer.offset[dim + 1 :])
                yield Box(offset, (*inner.size[:dim], high - low, *outer.size[dim + 1 :]))
