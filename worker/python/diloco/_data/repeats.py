"""Notices that a loop trains on data again, for the script's output and the run's status.

The worker and the adapters note a cause, and the session sends it to the bridge with each step.
"""

import weakref
from typing import Any

from .._base.watchdog import notify
from .reader import Reader

FURTHER_PASS = "the loop has begun a further pass over its loader"
LOST_PLACE = "it has lost its place in the data at a restart or fork"
NOT_RESUMED = "it was restarted with resume=False"


class Repeats:
    """The reasons why one worker's data repeats.

    `cause` is the latest reason. With `prints`, each reason is printed once.
    """

    def __init__(self) -> None:
        self.cause = ""
        self.prints = False
        self._causes: set[str] = set()
        self._readers: weakref.WeakSet[Reader[Any]] = weakref.WeakSet()
        self._loaders: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()

    def note(self, cause: str) -> None:
        if cause in self._causes:
            return
        self._causes.add(cause)
        self.cause = cause
        if self.prints:
            notify(f"the data of this worker repeats: {cause}")

    def note_return(self, reader: Reader[Any]) -> None:
        """A reader that returns to undone steps begins no further pass."""
        self._readers.add(reader)

    def note_step(self, reader: Reader[Any]) -> None:
        """Only a step counts, because a script may look at batches without training on them."""
        if reader.epoch > 0 and reader.used > 0:
            self.note(FURTHER_PASS)
        # Each call of batches() has its own reader, which starts such a loader again.
        if reader.loader.is_rewindable and reader not in self._readers:
            source = reader.loader.source
            if id(source) in self._loaders:
                self.note(FURTHER_PASS)
            self._readers.add(reader)
            self._loaders[id(source)] = source
