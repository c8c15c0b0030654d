"""Checks that the shards, which a sync reads and writes, hold what the forward pass uses.

A wrong `shards=`, or a framework that moves its weights, would otherwise give the run another model
than the one that trains. `Selected` makes the check at the start. The adapters for parallel
trainers repeat it after the first step and the first sync.
"""

import sys
from collections.abc import Iterator
from typing import Any

import torch
from torch.distributed.tensor import DTensor

from .._base.errors import DilocoError
from .boxes import Box, Boxes, range_boxes
from .shards import Shard
from .tensors import Selection, Slot, has_values, listed, local_part

_CHUNK = 1 << 22


def check_mapping(selection: Selection, when: str) -> None:
    """Compares every value that this rank holds. All ranks must call it, since ZeRO 3 gathers."""
    if wrong := [slot for slot in selection.synced if not _is_mapped(selection, slot)]:
        raise DilocoError(
            f"{when}, the shards or master weights of {listed(wrong)} differ from the values that "
            "the model computes with, so the run would get another model. Load any weights "
            "before creating the optimiser, or through the framework. Otherwise correct shards=, "
            "or use a tested release of the framework without options that move its weights"
        )


def _is_mapped(selection: Selection, slot: Slot) -> bool:
    if not isinstance(slot.held, DTensor) and selection.declare is None:
        return True  # The tensor is its own shard.
    shards = [shard for shard in selection.shards(slot) if shard.values.numel()]
    used = _used_values(selection, slot, shards)
    if used is None:
        return True
    if not used:  # Master weights alone may be anywhere, but other shards must be the model's.
        return all(shard.master for shard in shards)
    others = (shard for shard in shards if shard not in used)
    return all(_are_close(*pair) for shard in others for pair in _common_parts(shard, used))


def _used_values(selection: Selection, slot: Slot, shards: list[Shard]) -> list[Shard] | None:
    """Returns what the forward pass reads, or None if only the shards can tell."""
    tensor: Any = slot.held
    if hasattr(tensor, "ds_id"):
        with sys.modules["deepspeed"].zero.GatheredParameters(tensor):
            whole = tensor.detach().clone()
        return [Shard(shards[0].name if shards else "", whole.shape, [0] * whole.ndim, whole)]
    local = local_part(tensor).detach()
    if not (has_values(local) and local.untyped_storage().data_ptr() and local.numel()):
        return None
    if isinstance(tensor, DTensor) and selection.declared(slot) is None:
        if tensor.is_complex() or any(hasattr(each, "split_factor") for each in tensor.placements):
            return None
        (chunk,) = tensor.__create_chunk_list__()  # type: ignore[no-untyped-call]
        own = Shard(slot.name, tensor.shape, chunk.offsets, local)
        return [own] if all(each.box == own.box for each in shards) else []
    return [shard for shard in shards if _share_memory(shard.values, local)]


def _share_memory(*tensors: torch.Tensor) -> bool:
    def last_address(tensor: torch.Tensor) -> int:
        axes = zip(tensor.shape, tensor.stride(), strict=True)
        elements = 1 + sum((size - 1) * stride for size, stride in axes)
        return tensor.data_ptr() + elements * tensor.itemsize - 1

    return max(each.data_ptr() for each in tensors) <= min(map(last_address, tensors))


def _common_parts(shard: Shard, used: list[Shard]) -> Iterator[tuple[torch.Tensor, torch.Tensor]]:
    """Yields views of the same elements in both, in pieces that need little memory to compare."""
    used = [each for each in used if (each.name, *each.shape) == (shard.name, *shard.shape)]
    for number, box in Boxes([each.box for each in used], tuple(shard.shape)).meeting(shard.box):
        ours, theirs = (each.values[box.within(each.box)] for each in (shard, used[number]))
        if ours.device == theirs.device and ours.is_set_to(theirs):
            continue
        whole = Box((0,) * len(box.size), box.size)
        for first in range(0, box.volume, _CHUNK):
            for piece, _ in range_boxes(box.size, first, min(first + _CHUNK, box.volume)):
                yield ours[piece.within(whole)], theirs[piece.within(whole)]


def _are_close(first: torch.Tensor, second: torch.Tensor) -> bool:
    """Allows for rounding in either direction. Other checks report values that are not finite."""
    coarse = max(map(torch.finfo, (first.dtype, second.dtype)), key=lambda each: each.eps)
    first, second = first.to(second.device, torch.float32), second.float()
    return not ((first - second).abs() > coarse.eps * (second.abs() + coarse.tiny)).any()
