"""Prints who is waiting for whom, when a worker has made no step for a while.

The session keeps a `Watchdog` on rank 0. Other modules use `notify` for their own notices.
"""

import contextlib
import logging
import sys
import threading
import time
from collections.abc import Callable, Iterator

from .log import logger

_PATIENCE_SECONDS = 20.0
_MOST_SILENT_SECONDS = 600.0


def notify(text: str) -> None:
    """Shows a notice that is no warning, even under Python's default logging, which hides INFO."""
    if logger.isEnabledFor(logging.INFO) and logger.hasHandlers():
        logger.info("%s", text)
    elif logger.level <= logging.INFO and sys.stderr:
        print(f"diloco: {text}", file=sys.stderr, flush=True)


@contextlib.contextmanager
def waiting_for(whom: str, advice: str) -> Iterator[None]:
    """Prints `advice` from time to time if the block takes long."""
    with contextlib.closing(Watchdog(lambda: advice, whom)):
        yield


class Watchdog:
    """A thread that reports a long wait, or a long pause between steps, at growing intervals.

    The owner calls `begin` whenever the turn passes between the loop and the run, and `close` at
    the end. `status` returns the reason for the current wait.
    """

    def __init__(self, status: Callable[[], str], whom: str = "the run") -> None:
        self._whom = whom
        self._status = status
        self._phase = (True, time.monotonic())
        self._longest_step = 0.0
        self._closed = threading.Event()
        threading.Thread(target=self._watch, name="diloco-watchdog", daemon=True).start()

    def begin(self, waiting: bool) -> None:
        """Starts a wait for the run, or else the loop's turn."""
        now = time.monotonic()
        if waiting and not self._phase[0]:
            self._longest_step = max(self._longest_step, now - self._phase[1])
        self._phase = (waiting, now)

    def close(self) -> None:
        self._closed.set()

    def _watch(self) -> None:
        seen, due = None, 0.0
        while not self._closed.wait(_PATIENCE_SECONDS / 20):
            waiting, since = phase = self._phase
            if phase != seen:
                seen, due = phase, max(_PATIENCE_SECONDS, 0 if waiting else 5 * self._longest_step)
            seconds = time.monotonic() - since
            if seconds < due or self._closed.is_set():
                continue
            due = seconds + min(seconds, _MOST_SILENT_SECONDS)
            if waiting:
                notify(f"waiting for {self._whom} for {seconds:.0f} s: {self._status()}")
            else:
                notify(f"the optimiser has made no step for {seconds:.0f} s; the run is waiting")
