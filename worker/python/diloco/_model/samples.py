"""Samples and checksums of tensors, for the checks that watch whether weights change.

A few elements stand for a whole tensor, so that `Drift`, `Entries` and `Replicas` cost little even
on a large model.
"""

import functools
from collections.abc import Sequence
from typing import Any

import numpy.typing as npt
import torch

from .boxes import Box, range_boxes
from .tensors import local_part

Values = npt.NDArray[Any]

_ELEMENTS = 32
_CHUNK = 1 << 22
_GOLDEN_RATIO = 0.6180339887


def sample(tensor: torch.Tensor) -> torch.Tensor:
    """Copies the same elements of this rank's part each time, and does not wait for a GPU."""
    # This runs eight times a step, and the test for a DTensor is slow.
    values = (tensor if type(tensor) is torch.nn.Parameter else local_part(tensor)).data
    if values.dtype is torch.complex32:  # It has no take().
        values = torch.view_as_real(values.conj() if values.is_conj() else values)
    return values.take(_indices(values.numel(), values.device))


def checksum(values: torch.Tensor) -> int:
    """Returns a hash of every element, which is the same on any device and for any strides."""
    whole = Box((0,) * values.ndim, tuple(values.shape))
    sums = []
    for first in range(0, whole.volume, _CHUNK):
        for box, _ in range_boxes(whole.size, first, min(first + _CHUNK, whole.volume)):
            bits = (values[box.within(whole)].float() + 0).flatten().view(torch.int32)  # -0 is 0.
            sums += [bits.sum(), bits[::7].sum(), bits[: len(bits) // 2].sum()]
    return hash(tuple(torch.stack(sums).tolist())) if sums else 0


def on_host(samples: Sequence[torch.Tensor]) -> Values:
    """Returns the samples of one tensor as the rows of a NumPy array."""
    device = samples[0].device
    if any(each.device != device for each in samples):
        samples = [each.cpu() for each in samples]
    rows = torch.stack(list(samples)).cpu()
    return rows.to(torch.complex128 if rows.is_complex() else torch.float64).numpy(force=True)


@functools.cache
def _indices(count: int, device: torch.device) -> torch.Tensor:
    # Equal distances could fall into one column of a matrix.
    spread = [int(count * (i * _GOLDEN_RATIO % 1)) for i in range(_ELEMENTS)]
    indices = spread if count > _ELEMENTS else range(count)
    return torch.tensor(indices, dtype=torch.int64, device=device)
