"""The parts of a tensor that a rank holds: declared by a trainer, or derived from a DTensor.

`Names.shards` calls `declared_shards` if the user has passed `shards=`, and otherwise `own_shards`.
`Shard` is public.
"""

import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

import torch
from torch.distributed.tensor import DTensor

from .._base.errors import DilocoError
from .boxes import Box, Boxes, range_boxes


@dataclass(frozen=True, eq=False)
class Shard:
    """A box of one of the run's tensors, which this rank holds.

    Attributes:
        name: The tensor's name in the run, which is the same on every rank and at every site.
        shape: The shape of the whole tensor.
        offset: The index of the box's first element in the whole tensor.
        values: A view of the memory that holds the box. A sync writes through this view.
        master: The values are master weights. If a tensor has any, they must cover it and are
            the ones that are read, while a sync writes to its other shards too.
    """

    name: str
    shape: Sequence[int]
    offset: Sequence[int]
    values: torch.Tensor
    master: bool = False

    @property
    def box(self) -> Box:
        return Box(tuple(map(int, self.offset)), tuple(self.values.shape))

    @staticmethod
    def from_range(
        name: str, shape: Sequence[int], start: int, values: torch.Tensor, master: bool = False
    ) -> list["Shard"]:
        """Returns the shards of a flattened tensor's elements from `start` on, as ZeRO holds them.

        Values beyond the tensor's end are padding, and are left out.
        """
        flat, end = values.detach().view(-1), min(start + values.numel(), math.prod(shape))
        if start >= end and shape:  # An empty shard still gives the tensor's shape.
            nothing = [0] * len(shape)
            return [Shard(name, shape, nothing, flat[:0].view(nothing), master)]
        return [
            Shard(name, shape, box.offset, flat[at - start :][: box.volume].view(box.size), master)
            for box, at in range_boxes(tuple(shape), start, end)
        ]


Shards = Callable[[str, torch.Tensor], Shard | Iterable[Shard] | None]
_Cut = tuple[int, int, int, int]


def declared_shards(declare: Shards, name: str, tensor: torch.Tensor) -> list[Shard] | None:
    """Calls the function that was given as `shards=`, and checks its result."""

    def call() -> list[Shard] | None:
        with torch.no_grad():
            given = declare(name, tensor)
            if given is None:
                return None
            return [given] if isinstance(given, Shard) else list(given)

    try:
        if (shards := call()) is None:
            return None
        for shard, again in zip(shards, call() or (), strict=True):
            _check(shard)
            if shard.values.numel() and shard.values.data_ptr() != again.values.data_ptr():
                raise ValueError("a Shard's values are a copy, so the model would not get a sync")
        _check_views(shards, tensor)
    except Exception as error:  # The other ranks must hear of any failure.
        raise DilocoError(f"cannot find the shards of {name}: {error}") from error
    return [
        replace(shard, shape=tuple(map(int, shard.shape)), values=shard.values.detach())
        for shard in shards
    ]


def _check(shard: Shard) -> None:
    if not isinstance(shard, Shard):
        raise TypeError(f"shards= must return diloco.Shard objects, not {type(shard).__name__}")
    if isinstance(shard.values, DTensor):
        raise TypeError("a Shard's values must be a local tensor; call to_local()")
    if not (shard.values.is_floating_point() or shard.values.is_complex()):
        raise TypeError(f"a Shard's values must be floats, not {shard.values.dtype}")
    for what, numbers in (("offset", shard.offset), ("shape", shard.shape)):
        if any(number != int(number) for number in numbers):
            raise ValueError(f"a Shard's {what} must be whole numbers, not {list(numbers)}")
    (offset, size), shape = shard.box, list(shard.shape)
    if not len(offset) == len(size) == len(shape) or any(
        at < 0 or at + n > whole for at, n, whole in zip(offset, size, shape, strict=True)
    ):
        raise ValueError(
            f"values of shape {list(size)} at offset {list(offset)} do not fit into "
            f"{shard.name} of shape {shape}"
        )


def _check_views(shards: list[Shard], tensor: torch.Tensor) -> None:
    """Refuses values that are kept apart from the tensor, where training would not reach them."""
    local = tensor._local_tensor if isinstance(tensor, DTensor) else tensor
    if type(local) not in (torch.Tensor, torch.nn.Parameter) or local.layout != torch.strided:
        return
    memory = local.untyped_storage().data_ptr()
    # A trainer with master weights, or one that has emptied the tensor, keeps the values elsewhere.
    if any(shard.master for shard in shards) or not (local.numel() and memory):
        return
    views = [shard for shard in shards if shard.values.untyped_storage().data_ptr() == memory]
    for shard in shards:
        if shard in views or not shard.values.numel():
            continue
        # A second copy of what a view holds, such as Megatron's of a tied head, does no harm.
        boxes = Boxes([view.box for view in views if view.name == shard.name], tuple(shard.shape))
        if not boxes.meeting(shard.box):
            raise ValueError(
                "a Shard's values are a copy, so the run would not get the tensor's training; "
                "return a view of the tensor, or pass master=True if the optimiser steps the copy"
            )


def own_shards(name: str, tensor: torch.Tensor, is_fsdp: bool) -> list[Shard]:
    """Returns the shards that follow from the tensor itself.

    A plain tensor is held whole. A DTensor has a box for each run of adjacent elements.
    """
    shape = tuple(tensor.shape)
    if not isinstance(tensor, DTensor):
        return [Shard(name, shape, (0,) * len(shape), tensor.detach())]
    if (coordinate := tensor.device_mesh.get_coordinate()) is None:
        return []
    local, cuts = tensor._local_tensor.detach(), []
    for placement, count, own in zip(
        tensor.placements, tensor.device_mesh.shape, coordinate, strict=True
    ):
        if hasattr(placement, "dim"):
            cuts.append((placement.dim, getattr(placement, "split_factor", 1), count, own))
        elif not placement.is_replicate():
            raise DilocoError(f"{name} is a DTensor with {placement!r}; shard or replicate it")
    runs = _held_runs(shape, cuts, is_fsdp)
    if [sum(map(len, each)) for each in runs] != list(local.shape):
        raise DilocoError(
            f"{name} has the local shape {list(local.shape)}, which does not follow from its shape "
            f"{list(shape)} and {tensor.placements}; describe its parts with shards="
        )
    return [
        Shard(name, shape, [run.start for run, _ in axes], local[tuple(at for _, at in axes)])
        for axes in itertools.product(*map(_with_local_slices, runs))
    ]


def _held_runs(shape: Sequence[int], cuts: list[_Cut], is_fsdp: bool) -> list[list[range]]:
    """Returns the indices that a rank holds in each dimension, in their local order.

    A cut is (dimension, pieces, count, own). It divides a dimension into `pieces`, and each piece
    into `count` chunks, of which this rank keeps number `own`.
    """
    if is_fsdp and any(pieces > 1 and dim == cuts[0][0] for dim, pieces, _, _ in cuts):
        # FSDP2 lists its cut first, although it chunks what the other cuts have left.
        dim, _, count, own = cuts[0]
        cuts = [*cuts[1:], (dim, 1, count, own)]
    runs = [[range(size)] for size in shape]
    for dim, pieces, count, own in cuts:
        parts = (_chunk(runs[dim], pieces, piece) for piece in range(pieces))
        runs[dim] = [run for part in parts for run in _chunk(part, count, own)]
    return runs


def _chunk(runs: list[range], count: int, own: int) -> list[range]:
    """Cuts the concatenated runs as torch.chunk does, and returns one chunk."""
    size = math.ceil(sum(map(len, runs)) / count)
    kept = (
        run[max(own * size - at.start, 0) : max((own + 1) * size - at.start, 0)]
        for run, at in _with_local_slices(runs)
    )
    return list(filter(None, kept))


def _with_local_slices(runs: list[range]) -> Iterator[tuple[range, slice]]:
    ends = itertools.accumulate(map(len, runs))
    return ((run, slice(end - len(run), end)) for run, end in zip(runs, ends, strict=True))


def real_shards(shard: Shard) -> list[Shard]:
    """Splits a complex shard in two, because the run stores the parts in a last dimension."""
    if not shard.values.dtype.is_complex:
        return [shard]
    shape = (*shard.shape, 2)
    return [
        replace(shard, shape=shape, offset=(*shard.offset, at), values=part[..., None])
        for at, part in enumerate((shard.values.real, shard.values.imag))
    ]


def overwrite(target: torch.Tensor, values: torch.Tensor) -> None:
    """Copies `values` into `target`, even if that is expanded or an inference tensor."""
    if 0 in target.stride():  # An expanded dimension has one element in memory.
        index = tuple(slice(None if stride else 1) for stride in target.stride())
        target, values = target[index], values[index]
    if target.is_inference() == torch.is_inference_mode_enabled():
        target.copy_(values)  # Entering the mode costs more than a small copy.
        return
    with torch.inference_mode(target.is_inference()):
        target.copy_(values)
