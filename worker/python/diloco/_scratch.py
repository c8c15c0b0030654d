"""The scratch directory of a script that names none."""

import os
import socket
import tempfile
from pathlib import Path

from ._bridge import logger


def default_scratch(name: str | None) -> Path:
    return Path("diloco-scratch", name or os.environ.get("DILOCO_NAME") or socket.gethostname())


def set_aside(scratch: Path) -> bool:
    """Renames a directory that an unfinished run has left, unless it holds credentials."""
    if (scratch / "credentials").exists():
        return False
    kept = scratch.replace(tempfile.mkdtemp(prefix=f"{scratch.name}.old-", dir=scratch.parent))
    logger.warning("%s belonged to another run, and has been moved to %s", scratch, kept)
    return True
