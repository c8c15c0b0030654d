"""Tells a batch script that a failure may pass, since Python exits with 1 after any exception.

The script names a file in DILOCO_RETRY_FILE. `Bridge` and `Ranks` create that file when they raise
a `TemporaryDilocoError`, and the session removes it when it joins.
"""

import contextlib
import os
from pathlib import Path

from .private import private_file

_VARIABLE = "DILOCO_RETRY_FILE"


def request_retry() -> None:
    if name := os.environ.get(_VARIABLE):
        with contextlib.suppress(OSError):  # This must not hide the failure itself.
            private_file(Path(name))


def withdraw_retry() -> None:
    """Removes the file, because a script that joins again has dealt with the failure itself."""
    with contextlib.suppress(OSError):
        os.unlink(os.environ.get(_VARIABLE, ""))
