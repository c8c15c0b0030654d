"""Digests by which a restarted worker recognises a batch, and a run recognises a dataset.

`Reader` takes them of each epoch's first batch, and `seek` compares them after a restart.
"""

import copy
import dataclasses
import hashlib
import itertools
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import numpy as np
import torch

from .._model.tensors import local_part
from .random import random_state, set_random_state

_MOST_ELEMENTS = 4096  # A digest covers at most so many elements of each tensor.
_SAMPLED_ROWS = 64


def dataset_digest(dataset: Any) -> str:
    """Covers the length and a sample of the rows. It is empty if two readings would differ."""
    generators = random_state()
    try:
        first, second = (batch_digest(_some_rows(dataset)) for _ in range(2))
    except Exception:  # A dataset need not be copyable, nor have whole numbers as its keys.
        return ""
    finally:
        set_random_state(generators)
    return first if first == second else ""


def _some_rows(dataset: Any) -> list[Any]:
    if isinstance(dataset, torch.utils.data.IterableDataset):
        # Reading may move a stream, so this reads a copy.
        return list(itertools.islice(copy.deepcopy(dataset), _SAMPLED_ROWS))
    length = len(dataset)
    return [length, *(dataset[row] for row in range(0, length, 1 + length // _SAMPLED_ROWS))]


def batch_digest(batch: object) -> str:
    return digest(batch, _bits)


def sample_digest(batch: object) -> str:
    """Covers only the first sample, so it is the same at any batch size."""
    return digest(_first_sample(batch), _bits)


def digest(batch: object, encode: Callable[[torch.Tensor], bytes]) -> str:
    """Hashes a nested batch. `encode` gives the bytes of the elements taken from each tensor."""
    hasher = hashlib.sha256()
    for part in _contents(batch, encode):
        hasher.update(part)
    return hasher.hexdigest()[:16]


def _bits(values: torch.Tensor) -> bytes:
    dense = torch.empty(values.shape, dtype=values.dtype, device="cpu").copy_(values)
    return dense.view(torch.uint8).numpy().tobytes() if dense.numel() else b""


def _parts(value: object) -> list[object] | None:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return [getattr(value, field.name) for field in dataclasses.fields(value)]
    if isinstance(value, Mapping):
        return list(value.values())
    return list(value) if isinstance(value, list | tuple) else None


def _is_dense(value: torch.Tensor) -> bool:
    return value.layout == torch.strided and not (value.is_nested or value.is_quantized)


def _first_sample(value: object) -> object:
    if isinstance(value, torch.Tensor):
        return local_part(value)[:1] if _is_dense(value) and value.ndim else None
    if isinstance(value, np.ndarray):
        return value[:1] if value.ndim else None
    if isinstance(value, list | tuple) and value and all(isinstance(each, str) for each in value):
        return value[0]  # The default collation leaves strings in a list.
    parts = _parts(value)
    return value if parts is None else list(map(_first_sample, parts))


def _contents(value: object, encode: Callable[[torch.Tensor], bytes]) -> Iterator[bytes]:
    if (parts := _parts(value)) is not None:
        for part in parts:
            yield from _contents(part, encode)
    elif isinstance(value, torch.Tensor) and _is_dense(value):
        flat = local_part(value).detach().flatten()
        yield encode(flat[:: 1 + len(flat) // _MOST_ELEMENTS])
    elif isinstance(value, np.ndarray):
        yield value.tobytes()
    else:  # The default repr has an address, so unknown objects are not taken to be equal.
        yield repr(value).encode(errors="replace")
