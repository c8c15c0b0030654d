"""Checksums by which the coordinator tells whether the sites have the same frozen weights."""

import zlib

import torch

from ._parameters import Parameters

Checksums = dict[str, dict[str, int]]

_MOST_TENSORS = 1024  # The checksums share the 3 MiB of the tensor list.
_PRECISIONS = {"bf16": torch.bfloat16, "fp16": torch.float16}


def frozen_checksums(frozen: Parameters) -> Checksums:
    """Every rank must call this, and only the leader's result is right.

    Sites may load one checkpoint in different precisions, so the checksums are of 16-bit values,
    and a wider tensor has one for each format.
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
