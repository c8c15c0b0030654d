"""Finds the package's release for `diloco.__version__`. CMakeLists.txt defines it."""

import contextlib
import re
from importlib import metadata
from pathlib import Path


def find_version() -> str:
    """A checkout comes first, because a wheel of another release may be installed beside it."""
    with contextlib.suppress(OSError):
        project = (Path(__file__).resolve().parent / "../../../../CMakeLists.txt").read_bytes()
        if found := re.search(rb"project\(diloco VERSION ([0-9.]+)", project):
            return found[1].decode()
    try:
        return metadata.version("diloco")
    except metadata.PackageNotFoundError:
        return "0+unknown"
