"""Writes the initial file for `save_initial`, in the safetensors format.

The safetensors library needs all tensors in memory. This writer takes them piece by piece, so that
no rank ever holds a whole tensor.
"""

import json
import math
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import torch

from .._base.errors import DilocoError
from .._base.private import private_file
from .._base.ranks import Ranks

# The safetensors library stores tensors in this order, which aligns each of them.
_DTYPES = {torch.float32: "F32", torch.bfloat16: "BF16", torch.float16: "F16", torch.uint8: "U8"}


class Entry(NamedTuple):
    """One tensor of the file, whose values are read only when they are written."""

    dtype: torch.dtype
    shape: tuple[int, ...]
    chunks: Iterator[torch.Tensor]  # Reading these may need every rank.


def write_safetensors(
    path: Path, entries: dict[str, Entry], metadata: dict[str, str], ranks: Ranks
) -> None:
    """Every rank must call this. The leader replaces the file once the new one is complete."""
    order = list(_DTYPES)
    names = sorted(entries, key=lambda name: (order.index(entries[name].dtype), name))
    header: dict[str, object] = {"__metadata__": metadata}
    end = 0
    for name in names:
        dtype, shape, _ = entries[name]
        start = end
        end = start + math.prod(shape) * dtype.itemsize
        header[name] = {"dtype": _DTYPES[dtype], "shape": shape, "data_offsets": [start, end]}
    text = json.dumps(header, separators=(",", ":"), ensure_ascii=False).encode()
    text += b" " * (-len(text) % 8)
    chunks = (chunk.to(entries[name].dtype) for name in names for chunk in entries[name].chunks)
    failure = None
    try:
        if ranks.leads:
            _write(path, len(text).to_bytes(8, "little") + text, chunks)
    except OSError as error:
        if ranks.size == 1:
            raise
        failure = f"cannot write {path}: {error}"
    for _ in chunks:  # The ranks read every chunk together, even after a failure.
        pass
    if failure := ranks.share(failure):
        raise DilocoError(failure)


def _write(path: Path, header: bytes, chunks: Iterator[torch.Tensor]) -> None:
    partial = private_file(path.with_name(f".{path.name}.{os.getpid()}"))
    try:
        with partial.open("wb") as file:
            file.write(header)
            for chunk in chunks:
                file.write(chunk.cpu().view(torch.uint8).numpy().data)
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
