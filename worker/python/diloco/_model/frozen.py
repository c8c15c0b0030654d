"""Checksums by which the coordinator tells whether the sites have the same constants.

The run never sends frozen weights or integer tables. Instead, `save_initial` stores their checksums
in the initial file, and each session sends its own when it joins.
"""

import re
import zlib
from collections.abc import Container

import torch

from .._base.ranks import Ranks
from .parameters import Parameters
from .tensors import Selection

Checksums = dict[str, dict[str, int]]

_MOST_TENSORS = 1024  # The checksums share the 3 MiB of the tensor list.
_PRECISIONS = {"bf16": torch.bfloat16, "fp16": torch.float16}


def frozen_checksums(frozen: Parameters) -> Checksums:
    """Returns the checksums of the frozen weights, by name and precision.

    Every rank must call this, and only the leader's result is right. Sites may load one checkpoint
    in different precisions, so the checksums are of 16-bit values, and a wider tensor has one for
    each format.
    """
    checksums, tensors = {}, frozen.catalog.tensors
    for name in sorted(tensors, key=lambda name: zlib.crc32(name.encode()))[:_MOST_TENSORS]:
        whole = tensors[name]
        sums: dict[str, list[int]] = {
            precision: []
            for precision, dtype in _PRECISIONS.items()
            if whole.dtype == dtype or whole.dtype.itemsize > 2
        }
        for chunk in frozen.chunks(name):
            for precision, each in sums.items():
                # Sums of integers are the same on any device. The second notices a permutation.
                bits = chunk.to(_PRECISIONS[precision]).view(torch.int16)
                each += torch.stack([bits.sum(), bits[::7].sum()]).tolist()
        checksums[name] = {
            precision: zlib.crc32(repr((list(whole.shape), each or [0, 0])).encode())
            for precision, each in sums.items()
        }
    return checksums


def table_checksums(selection: Selection, ranks: Ranks) -> Checksums:
    """Returns the checksums of integer tensors, except counters and those where ranks differ."""
    own = {
        slot.name: zlib.crc32(slot.tensor.cpu().contiguous().numpy().data)
        for slot in selection.integers
        if slot.held.numel() > 1
    }
    found: dict[str, set[int]] = {}
    for report in ranks.collect(own):
        for name, value in report.items():
            found.setdefault(name, set()).add(value)
    names = sorted(name for name in found if len(found[name]) == 1)
    return {name: {"integers": found[name].pop()} for name in names[:_MOST_TENSORS]}


def refused_among(refusal: Exception, sent: Container[str]) -> list[str]:
    """Returns the names in `sent` that the coordinator's refusal lists as different."""
    names = re.search(r"\n  different \(\d+\): (.*)", str(refusal))
    return [name for name in names[1].split("; ") if name in sent] if names else []
