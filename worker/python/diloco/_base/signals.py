"""SIGTERM handling that coexists with the user's own, and with DataLoader's."""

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
    """Calls `action`, then any earlier handler. Python allows this only in the main thread."""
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
    """The processes that a DataLoader forks in this block survive SIGTERM until the block ends.

    Slurm and torchrun signal every process of a job, and a loader that died would end the drain.
    """
    has_ended, install = mmap.mmap(-1, 1), handlers._set_worker_signal_handlers

    def watch(signals: int) -> None:
        """A process that is stuck in native code never runs its Python handler."""
        while numbers := os.read(signals, 64):
            if signal.SIGTERM in numbers and has_ended[0]:
                os._exit(0)

    def install_ours_too() -> None:
        install()
        signals, wakeup = os.pipe()
        os.set_blocking(wakeup, False)
        signal.set_wakeup_fd(wakeup)
        threading.Thread(target=watch, args=[signals], name="diloco-sigterm", daemon=True).start()
        signal.signal(signal.SIGTERM, lambda *_: has_ended[0] and os._exit(0))

    def end(owner: int = os.getpid()) -> None:
        has_ended[0] |= os.getpid() == owner

    handlers._set_worker_signal_handlers = install_ours_too
    atexit.register(end)  # An exiting Python terminates the loaders, and waits for them.
    try:
        yield
    finally:
        end()
        atexit.unregister(end)
        handlers._set_worker_signal_handlers = install
