"""Reads the stack of a running thread."""

import gc
import operator
import sys
import threading
import traceback
from types import FrameType


def frames_of(thread: int) -> list[FrameType]:
    """Innermost first. The outer frames are missing if the thread leaves a generator meanwhile."""
    if thread == threading.get_ident():  # A frame that held itself would keep its callers alive.
        top: FrameType | None = sys._getframe(1)
    else:
        top = _top_frame(thread)
    return [frame for frame, _ in traceback.walk_stack(top)] if top else []


def _top_frame(thread: int) -> FrameType | None:
    if sys.version_info[:2] != (3, 11) or not gc.isenabled():
        return sys._current_frames().get(thread)
    # A collection inside _current_frames can deadlock (CPython issue 106883). map() keeps the GIL,
    # so that no other thread forks while the collector is off.
    calls = gc.isenabled, gc.disable, sys._current_frames, gc.enable
    was_enabled, _, frames, _ = map(operator.methodcaller("__call__"), calls)
    if not was_enabled:  # The script has turned the collector off since the first check.
        gc.disable()
    top: FrameType | None = frames.get(thread)
    frames.clear()  # This frame is among them.
    return top
