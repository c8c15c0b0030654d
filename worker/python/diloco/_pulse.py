"""A rank's half of the supervision between it and its bridge. bridge/rank_watch.h is the other."""

import contextlib
import socket
import threading
import time
from collections.abc import Iterator

from ._stack import frames_of

_TICK_SECONDS = 0.2

# With less CPU time than this in a tick, the training thread and the process are idle.
_THREAD_SECONDS = 0.001
_PROCESS_SECONDS = 0.05


class Activity:
    """What the thread that creates this is doing. One other thread may call `report`."""

    def __init__(self) -> None:
        self.is_waiting = self.is_stopping = False
        self._has_waited = self._is_excused = False
        self._thread = threading.get_ident()
        self._clock = time.pthread_getcpuclockid(self._thread)
        self._used = 0.0, 0.0

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        """Surrounds a wait for the bridge or for other ranks."""
        self.is_waiting = self._has_waited = True
        try:
            yield
        finally:
            self.is_waiting = False

    @contextlib.contextmanager
    def excused(self) -> Iterator[None]:
        """Surrounds long work that one rank may do alone, which gets the next longer limit."""
        self._is_excused = True
        try:
            yield
        finally:
            self._is_excused = False

    def report(self) -> bytes:
        """Describes the time since the last call."""
        has_waited, self._has_waited = self._has_waited, False
        has_worked = self._has_worked()
        if has_waited or self.is_waiting:
            return b"waiting"
        return (b"blocked", b"busy", b"excused")[has_worked + self._is_excused]

    def _has_worked(self) -> bool:
        thread, process = self._used
        try:
            self._used = time.clock_gettime(self._clock), time.process_time()
        except OSError:  # The loop has moved to another thread.
            return True
        if self._used[0] - thread > _THREAD_SECONDS or self._used[1] - process > _PROCESS_SECONDS:
            return True
        frames = frames_of(self._thread)
        return any(frame.f_globals.get("__name__") == "subprocess" for frame in frames)


def answer_pulses(link: socket.socket, activity: Activity) -> tuple[float, bool]:
    """Returns island.timeout, or 0 if no pulse came, and whether the bridge is silent but there."""
    timeout = silence = 0.0
    while not timeout or silence < timeout:
        try:
            link.settimeout(_TICK_SECONDS)
            if not (pulse := link.recv(64)):
                return timeout, False
            timeout, silence = float(pulse), 0.0
            link.send(activity.report(), socket.MSG_NOSIGNAL)
            if activity.is_stopping:
                link.send(b"stop", socket.MSG_NOSIGNAL)
        except TimeoutError:  # Ticks are counted, so that a pause of the whole job is not.
            silence += _TICK_SECONDS
        except OSError:
            return timeout, False
    return timeout, True
