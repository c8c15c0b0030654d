"""Tells a batch script that a failure may pass, since Python exits with 1 after any exception."""

import contextlib
import os
from pathlib import Path

_VARIABLE = "DILOCO_RETRY_FILE"


def request_retry() -> None:
    if name := os.environ.get(_VARIABLE):
        with contextlib.suppress(OSError):  # This must not hide the failure itself.
            Path(name).parent.mkdir(parents=True, exist_ok=True)
            Path(name).touch()


def withdraw_retry() -> None:
    """A script that joins again has dealt with the failure itself."""
    with contextlib.suppress(OSError):
        os.unlink(os.environ.get(_VARIABLE, ""))
