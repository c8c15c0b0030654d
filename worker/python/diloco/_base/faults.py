"""Tells a lack of memory and a fault of a GPU or a rank from an error in the model.

`diloco.train` and `diloco.sft` choose their exit codes with it. PyTorch reports many of both as a
plain `RuntimeError`, so only the text can tell.
"""

import re

import torch
import torch.distributed as dist

from .errors import DilocoError

_NO_MEMORY = re.compile(
    r"out of memory|can't allocate memory|bad_alloc|_ALLOC(ATION)?_FAILED|Failed to CUDA \w*alloc",
    re.IGNORECASE,
)
_COLLECTIVE = re.compile(r"NCCL|nccl\w+Error|gloo")
_DEVICE = re.compile(r"(CUDA|CUDA driver|HIP) error|CU(BLAS|DNN)_STATUS_(EXECUTION|INTERNAL)")
_BAD_INDEX = re.compile(r"device-side assert")  # The same model and data would cause it again.


def is_out_of_memory(error: BaseException) -> bool:
    return isinstance(error, torch.OutOfMemoryError | MemoryError) or _says(error, _NO_MEMORY)


def needs_smaller_pass(error: BaseException) -> bool:
    """A collective that has failed cannot be repeated, whatever its cause."""
    return is_out_of_memory(error) and not is_of_collective(error)


def is_of_collective(error: BaseException) -> bool:
    return isinstance(error, dist.DistError) or _says(error, _COLLECTIVE)


def is_temporary(error: BaseException) -> bool:
    """Whether a GPU or another rank has failed, so that a new start may succeed."""
    is_of_device = isinstance(error, torch.AcceleratorError) or _says(error, _DEVICE)
    return (is_of_device or is_of_collective(error)) and not _says(error, _BAD_INDEX)


def _says(error: BaseException, pattern: re.Pattern[str]) -> bool:
    is_of_torch = isinstance(error, RuntimeError) and not isinstance(error, DilocoError)
    return is_of_torch and bool(pattern.search(str(error)))
