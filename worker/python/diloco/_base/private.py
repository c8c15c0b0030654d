"""Creates files and directories that only their owner can use.

The package runs in the user's process, so it must not change the umask. Whatever it writes from a
user's data, model or keys goes through these functions instead.
"""

import contextlib
import os
import stat
from collections.abc import Collection
from pathlib import Path

_OTHERS = stat.S_IRWXG | stat.S_IRWXO


def private_directory(path: Path) -> Path:
    """Creates the directory and its missing parents. An existing one keeps its mode."""
    if path.parent != path and not path.parent.exists():
        private_directory(path.parent)
    path.mkdir(mode=0o700, exist_ok=True)
    return path


def private_file(path: Path) -> Path:
    """Creates the file and its directory if they are missing, so that the caller can write it."""
    private_directory(path.parent)
    os.close(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600))
    close_to_others(path)
    return path


def close_to_others(path: Path) -> None:
    """Leaves links, devices and other users' files alone. Some file systems have no modes."""
    with contextlib.suppress(OSError):
        found = path.lstat()
        is_plain = stat.S_ISREG(found.st_mode) or stat.S_ISDIR(found.st_mode)
        if is_plain and found.st_uid == os.geteuid() and found.st_mode & _OTHERS:
            path.chmod(stat.S_IMODE(found.st_mode) & ~_OTHERS)


def make_private(directory: Path, own: Collection[Path]) -> None:
    """Closes the entries `own`, and the directory unless it also serves other purposes.

    The rule for the directory is that of the daemons, in common/io/make_private.h.
    """
    for path in own:
        close_to_others(path)
    with contextlib.suppress(OSError):
        real = directory.resolve()
        is_personal = str(real) in map(os.path.realpath, (".", os.path.expanduser("~")))
        is_shared = real.stat().st_mode & (stat.S_IWGRP | stat.S_IWOTH)
        if not is_personal and not is_shared and all(path in own for path in directory.iterdir()):
            close_to_others(real)
