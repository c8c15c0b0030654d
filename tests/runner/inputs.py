"""Finds the files on which the verdict of a compiled test depends.

While the test runs, the dynamic loader lists its libraries and plug-ins, and SourcePath
(tests/support/source_path.h) lists its data.
"""

import functools
import hashlib
import os
import re
from pathlib import Path

from catalog import SANITIZERS, Test

TRACES = Path("build/queue/inputs").absolute()
# These scripts only start the program that is their first argument, on the data listed here.
WRAPPERS = {"long_run": [], "run_given": ["tests/fixtures/data"]}
# The loader also names a plug-in that is missing, so that its arrival repeats the test.
LIBRARY = re.compile(r"\t(?:calling init: |file=)(/.*?)(?: \[\d+\];|$)", re.MULTILINE)


def program_of(test: Test) -> Path | None:
    """Returns the program of a compiled test, or None for a script."""
    for word in map(Path, test.command):
        if word.name not in WRAPPERS:
            return word if word.match("build/*/bin/*") else None
    return None


def traced_command(test: Test) -> list[str]:
    if not program_of(test):
        return test.command
    trace = TRACES / test.name
    trace.mkdir(parents=True)
    (trace / "data").touch()
    loader = ["LD_DEBUG=files", f"LD_DEBUG_OUTPUT={trace}/loader"]
    return ["env", *loader, f"DILOCO_TEST_INPUTS={trace}/data", *test.command]


def paths_read(test: Test) -> set[str]:
    """Returns what a traced test has read. Paths inside the checkout are relative."""
    trace = TRACES / test.name
    paths = [str(program_of(test)), test.command[0], "tests/offline.cmake"]
    paths += WRAPPERS.get(Path(test.command[0]).name, [])
    paths += (trace / "data").read_text().splitlines()
    for log in trace.glob("loader.*"):
        paths += LIBRARY.findall(log.read_text())
    if test.part in SANITIZERS:
        paths.append(f"tests/{test.part}.supp")
    if fixtures := os.environ.get("DILOCO_FIXTURES"):
        paths.append(os.path.join(test.properties["WORKING_DIRECTORY"], fixtures))
    return {path.removeprefix(f"{os.getcwd()}/") for path in paths}


def files_at(path: str | Path) -> list[Path]:
    return [file for file in (Path(path), *sorted(Path(path).rglob("*"))) if file.is_file()]


@functools.cache
def _file_digest(file: Path, _ctime_ns: int) -> bytes:
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").digest()


def content_digest(path: str | Path) -> str:
    """Returns a digest of a file, or of a directory's files and their names."""
    total = hashlib.sha256()
    for file in files_at(path):
        total.update(bytes(file.relative_to(path)) + _file_digest(file, file.stat().st_ctime_ns))
    return total.hexdigest()


def changed_since(paths: set[str], moment: float) -> bool:
    return any(file.stat().st_ctime > moment for path in paths for file in files_at(path))
