"""Answers the bridge's pulses, by which a rank and its bridge notice that the other hangs.

A thread of `Bridge` runs `answer_pulses`. bridge/rank_watch.h is the other half.
"""

import contextlib
import socket
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from types import FrameType

_TICK_SECONDS = 0.2
# A thread that sleeps in one of these packages waits for a program, a disk or the network.
_TRANSFER_PACKAGES = frozenset(
    ("subprocess", "selectors", "socket", "ssl", "shutil", "concurrent")
    + ("huggingface_hub", "safetensors", "fsspec", "s3transfer")
)


def _waiting_package(frame: FrameType | None) -> str:
    """Returns the package of the innermost call, or of the one that waits for another thread."""
    while frame and frame.f_globals.get("__name__") == "threading":
        frame = frame.f_back
    return str(frame.f_globals.get("__name__")).partition(".")[0] if frame else ""


def _kernel_report(thread: int, name: str) -> str:
    try:
        return Path(f"/proc/self/task/{thread}/{name}").read_text(errors="replace")
    except OSError:
        return ""


class Activity:
    """What the training thread is doing, so that the bridge can tell a wait from a hang.

    The training thread marks its waits and its long work. The thread that answers pulses calls
    `report`.
    """

    def __init__(self) -> None:
        self.is_waiting = False
        self.is_stopping = False
        self._has_waited = False
        self._is_excused = False
        self.has_final_model = False  # The script may be saving it.
        self._thread = threading.get_ident(), threading.get_native_id()
        self._place: tuple[int, int] | None = None

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        """Surrounds a wait for the bridge or for other ranks."""
        self._thread = threading.get_ident(), threading.get_native_id()
        self.is_waiting = True
        self._has_waited = True
        try:
            yield
        finally:
            self.is_waiting = False

    @contextlib.contextmanager
    def excused(self) -> Iterator[None]:
        """Surrounds long work that one rank may do alone, which gets a longer limit."""
        self._is_excused = True
        try:
            yield
        finally:
            self._is_excused = False

    def report(self) -> bytes:
        """Describes the time since the last call."""
        has_waited, self._has_waited = self._has_waited, False
        if has_waited or self.is_waiting:
            return b"waiting"
        return b"excused" if self._is_excused else b"busy"

    def has_advanced(self) -> bool:
        """Returns whether the training thread has moved on, or waits for other than its device."""
        frame = sys._current_frames().get(self._thread[0])
        place = (id(frame.f_code), frame.f_lasti) if frame else None
        previous, self._place = self._place, place
        return place != previous or self._waits_for_transfer(frame)

    def _waits_for_transfer(self, frame: FrameType | None) -> bool:
        """A save or an upload sleeps, whereas a thread that waits for a GPU usually spins."""
        state = _kernel_report(self._thread[1], "stat").rpartition(") ")[2][:1]
        if state == "R":
            return False
        if self.has_final_model or _waiting_package(frame) in _TRANSFER_PACKAGES:
            return True
        return state == "D" or _kernel_report(self._thread[1], "wchan") == "do_wait"


def answer_pulses(link: socket.socket, activity: Activity) -> tuple[float, bool]:
    """Answers until the bridge ends or falls silent.

    It returns island.timeout, or 0 if no pulse came, and whether the bridge is silent but alive.
    """
    timeout = silence = 0.0
    while not timeout or silence < timeout:
        try:
            link.settimeout(_TICK_SECONDS)
            if not (pulse := link.recv(64)):
                return timeout, False
            timeout, silence = float(pulse), 0.0
            link.send(activity.report(), socket.MSG_NOSIGNAL)
            if activity.has_advanced():
                link.send(b"advanced", socket.MSG_NOSIGNAL)
            if activity.is_stopping:
                link.send(b"stop", socket.MSG_NOSIGNAL)
        except TimeoutError:  # Ticks are counted, so that a pause of the whole job is not.
            silence += _TICK_SECONDS
        except OSError:
            return timeout, False
    return timeout, True
