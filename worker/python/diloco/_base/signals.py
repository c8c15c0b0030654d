"""Turns SIGTERM into a drain, without disturbing the script's own handler or its DataLoader.

`Worker` enters `on_sigterm` for the duration of its block. Two things are needed for a drain. The
training process must call the worker's `stop` and continue. The processes of a DataLoader must also
stay alive, because Slurm and torchrun signal every process of a job, and the loop still needs
batches until the drain ends.
"""

import atexit
import contextlib
import mmap
import os
import signal
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

from torch.utils.data._utils import signal_handling


@contextlib.contextmanager
def on_sigterm(action: Callable[[], None]) -> Iterator[None]:
    """Makes SIGTERM call `action` and then any earlier handler, until the block ends.

    Python allows handlers only in the main thread, so in any other thread this does nothing.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    owner = os.getpid()
    previous = signal.getsignal(signal.SIGTERM) or signal.SIG_DFL

    def handle(number: int, frame: FrameType | None) -> None:
        if os.getpid() != owner:  # A forked child must still die of it.
            signal.signal(number, previous)
            signal.raise_signal(number)
            return
        action()
        if callable(previous):
            previous(number, frame)

    signal.signal(signal.SIGTERM, handle)
    try:
        with _sparing_loaders(signal_handling):
            yield
    finally:
        if signal.getsignal(signal.SIGTERM) is handle:
            signal.signal(signal.SIGTERM, previous)


@contextlib.contextmanager
def _sparing_loaders(handlers: Any) -> Iterator[None]:
    """Makes the processes that a DataLoader forks in this block ignore SIGTERM until it ends.

    Each such process begins by calling a private function of `handlers`, which installs a handler
    that exits. This block wraps that function, so that ours replaces PyTorch's handler. Ours exits
    only if the block has ended, because PyTorch also stops its processes with SIGTERM. The parent
    says so through one byte of shared memory.
    """
    owner = os.getpid()
    has_ended = mmap.mmap(-1, 1)  # A forked process sees later writes to this byte.
    install = handlers._set_worker_signal_handlers

    def exit_if_ended(*_: object) -> None:
        if has_ended[0]:
            os._exit(0)

    def watch(signals: int) -> None:
        """Reacts in a thread, since a process that is stuck in native code runs no handler."""
        while numbers := os.read(signals, 64):
            if signal.SIGTERM in numbers:
                exit_if_ended()

    def install_ours_too() -> None:
        install()
        signals, wakeup = os.pipe()
        os.set_blocking(wakeup, False)
        signal.set_wakeup_fd(wakeup)
        threading.Thread(target=watch, args=[signals], name="diloco-sigterm", daemon=True).start()
        signal.signal(signal.SIGTERM, exit_if_ended)

    def end() -> None:
        if os.getpid() == owner:  # A forked process that exits must not end the parent's block.
            has_ended[0] = 1

    handlers._set_worker_signal_handlers = install_ours_too
    atexit.register(end)  # An exiting Python terminates the loaders, and waits for them.
    try:
        yield
    finally:
        end()
        atexit.unregister(end)
        handlers._set_worker_signal_handlers = install
