"""Keeps a model's weights in a temporary file, so that `config init` needs little memory."""

import contextlib
import mmap
import os
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import torch
from torch import nn

from .architecture import UsageError

_MIN_BYTES = 1 << 20  # Smaller parameters stay in memory.
_MIN_MAPPING_BYTES = 1 << 28
_RELEASE_SECONDS = 0.05


class WeightFile(contextlib.ExitStack):
    """A file without a name. The parameters that are made inside `receiving` are mapped from it.

    While the object is entered, a thread keeps handing their pages back to the kernel's cache.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory
        self._file = self.enter_context(tempfile.TemporaryFile(dir=directory))
        self._mappings: list[mmap.mmap] = []
        self._addresses: set[int] = set()
        self._used = self._end = 0
        ended = threading.Event()
        threading.Thread(target=self._release, args=[ended], daemon=True).start()
        self.callback(ended.set)

    @contextlib.contextmanager
    def receiving(self) -> Iterator[None]:
        with nn.modules.module.register_module_parameter_registration_hook(self._move):
            yield

    def _move(self, _module: nn.Module, _name: str, parameter: nn.Parameter) -> None:
        is_small = parameter.is_meta or parameter.nbytes < _MIN_BYTES
        if is_small or parameter.data_ptr() in self._addresses:
            return
        size = parameter.nbytes + -parameter.nbytes % mmap.ALLOCATIONGRANULARITY
        if self._used + size > self._end:  # Each mapping takes a file descriptor, so they grow.
            self._used = self._end
            self._end += max(size, _MIN_MAPPING_BYTES * (1 + len(self._mappings) // 4))
            self._file.truncate(self._end)
            length = self._end - self._used
            self._mappings.append(mmap.mmap(self._file.fileno(), length, offset=self._used))
        try:  # A full disk would otherwise end the process with SIGBUS.
            os.posix_fallocate(self._file.fileno(), self._used, size)
        except OSError as error:
            raise UsageError(f"{self._directory} cannot hold the weights: {error}") from error
        offset = len(self._mappings[-1]) - (self._end - self._used)
        values = torch.frombuffer(
            self._mappings[-1], dtype=parameter.dtype, count=parameter.numel(), offset=offset
        )
        self._used += size
        parameter.data = values.view(parameter.shape).copy_(parameter.detach())
        self._addresses.add(parameter.data_ptr())

    def _release(self, ended: threading.Event) -> None:
        while not ended.wait(_RELEASE_SECONDS):
            for mapping in list(self._mappings):
                mapping.madvise(mmap.MADV_DONTNEED)
