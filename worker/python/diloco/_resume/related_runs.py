"""Chooses the directory of a run's saved state, so that a run and its forks keep theirs apart.

The session calls `state_directory` after joining. The lineage is the run's identifier, and the
lineages of related runs begin with the same digits.
"""

import contextlib
import shutil
import tempfile
from pathlib import Path

from .._base.private import close_to_others, private_file

RUN_DIGITS = 12  # A rollback or a restore keeps this much of the lineage.
_FAMILY_DIGITS = 8  # A fork that continues a run keeps this much.


def state_directory(scratch: Path, lineage: str, position: int) -> Path:
    """Returns where this run's state is saved. A related run starts with a copy of another's.

    A failure to copy is left to the restart, which reports what it could not restore.
    """
    first = scratch / "python"  # The first run of a family saves here.
    owner_file = scratch / "python.run"  # This file names that run.
    close_to_others(first)
    run = lineage[:RUN_DIGITS]
    owner = ""
    for path in (first / "finished", owner_file):  # Release 0.3.0 writes only the first.
        with contextlib.suppress(OSError):
            owner = path.read_text()[:RUN_DIGITS] or owner
    if owner == run or owner[:_FAMILY_DIGITS] != run[:_FAMILY_DIGITS]:
        with contextlib.suppress(OSError):
            private_file(owner_file).write_text(run)
        return first
    own = scratch / f"python-{run}"
    if not own.exists():
        relatives = [first, *scratch.glob(f"python-{run[:_FAMILY_DIGITS]}????")]
        trunk = next((d for d in relatives if any(d.glob(f"data-*-at-{position}.pt"))), first)
        # The rename fails if another rank was faster.
        with contextlib.suppress(OSError), tempfile.TemporaryDirectory(dir=scratch) as partial:
            copy = Path(partial, "copy")
            shutil.copytree(trunk, copy, copy_function=_link, ignore=lambda *_: ["finished"])
            copy.rename(own)
    return own


def _link(source: str, target: str) -> None:
    """Shares a saved file between two runs. Such a file is only replaced, and never changed."""
    try:
        Path(target).hardlink_to(source)
    except OSError:
        shutil.copy(source, target)
