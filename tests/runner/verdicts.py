"""Records each test's verdict in the user's cache, where all checkouts find it.

A compiled test's verdict belongs to its program and to the files that it read (inputs.py). A
script's verdict belongs to the contents of the files that it may read (scripts.py).
"""

import contextlib
import functools
import hashlib
import json
import os
import re
import stat
import subprocess
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

import inputs
import scripts
from catalog import LONG_PARTS, Test

DIRECTORY = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "diloco/verdicts")
# Kernels are tested only for the instruction sets of the CPU, and machines may share a home.
CPU_FEATURES = re.findall(r"(?m)^(?:flags|Features).*", Path("/proc/cpuinfo").read_text())[:1]


@dataclass
class Verdict:
    result: str  # "passed", "skipped" or "failed".
    seconds: float
    cpu_seconds: float
    tree: str
    digests: dict[str, str] = field(default_factory=dict)  # Of what a compiled test read, by path.


def git(*arguments: str) -> str:
    command = ["git", "--no-optional-locks", *arguments]
    return os.fsdecode(subprocess.check_output(command, stderr=subprocess.DEVNULL))


def digest(value: object) -> str:
    return hashlib.sha256(ascii(value).encode()).hexdigest()[:12]


def name_of_tree() -> str:
    """Returns the commit, with a digest of any uncommitted changes. Empty outside a clone."""
    if not Path(".git").exists():
        return ""
    try:
        commit = git("rev-parse", "HEAD")[:12]
        edits = git("diff", "--binary", "--no-ext-diff", "HEAD")
        names = git("ls-files", "-z", "--others", "--exclude-standard").split("\0")[:-1]
        new = [(name, os.lstat(name).st_ctime_ns) for name in names]
    except (OSError, subprocess.CalledProcessError):
        return ""
    return f"{commit}-dirty-{digest([edits, new])}" if edits or new else commit


class FileState(NamedTuple):
    content: str
    ctime_ns: int  # Reveals an edit that was undone.


@functools.cache
def _file_state(name: str, mode: int, ctime_ns: int) -> FileState:
    if stat.S_ISLNK(mode):
        return FileState(f"link to {os.readlink(name)}", ctime_ns)
    return FileState(f"{mode & stat.S_IXUSR} {inputs.content_digest(name)}", ctime_ns)


def working_files() -> dict[str, FileState]:
    """Returns the state of every file that git does not ignore, whether committed or not."""
    files = {}
    for name in git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"):
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            status = os.lstat(name)
            files[name] = _file_state(name, status.st_mode, status.st_ctime_ns)
    return files


def committed_files(read: scripts.Inputs) -> list[str]:
    entries = git("ls-tree", "-rz", "HEAD").split("\0")[:-1]
    return [entry for entry in entries if entry.partition("\t")[2] in read]


class Verdicts:
    """The verdicts of the working tree as it is when this object is created."""

    def __init__(self) -> None:
        self.tree = name_of_tree()
        self.unrecorded: list[str] = []  # The tests whose files changed during the run.
        # Variables such as DILOCO_E2E_KILLS change what a pass means.
        settings = sorted(item for item in os.environ.items() if item[0].startswith("DILOCO_"))
        self._suffix = f"-env-{digest(settings)}" if settings else ""
        self._files = working_files() if self.tree else {}
        self._changed: set[str] = set()
        self._scripts = scripts.Scripts(self._files)
        self._script_owners: dict[str, str] = {}

    def _script_owner(self, test: Test) -> str:
        read = self._scripts.inputs_of(test)
        key: list[object] = [
            (name, state.content) for name, state in sorted(self._files.items()) if name in read
        ]
        if self.tree and scripts.own_files(test):
            key.append(git("tag", "--points-at", "HEAD", "--list", "v*"))
        if self.tree and re.fullmatch(LONG_PARTS["source"], test.name):
            # These tests build a clone, so their pass says nothing about uncommitted changes.
            key.append(committed_files(read))
        return f"files-{digest(key)}"

    def _path(self, test: Test) -> Path:
        if program := inputs.program_of(test):
            # ctest derives COST from earlier runs.
            properties = {key: value for key, value in test.properties.items() if key != "COST"}
            call = str([test.command, properties]).replace(f"{os.getcwd()}/", "")
            owner = f"program-{digest([inputs.content_digest(program), call, CPU_FEATURES])}"
        else:
            if test.name not in self._script_owners:
                self._script_owners[test.name] = self._script_owner(test)
            owner = self._script_owners[test.name]
        return DIRECTORY / (owner + self._suffix) / f"{test.name}.json"

    def earlier_pass(self, test: Test) -> Verdict | None:
        """The program of a compiled `test` must be up to date."""
        try:
            verdict = Verdict(**json.loads(self._path(test).read_text()))
            current = {path: inputs.content_digest(path) for path in verdict.digests}
        except (OSError, TypeError, ValueError):
            return None
        return verdict if verdict.result == "passed" and verdict.digests == current else None

    def forget(self, test: Test) -> None:
        """Keeps an earlier pass from standing in for a run of `test` that never ends."""
        self._path(test).unlink(missing_ok=True)

    def record(self, test: Test, verdict: Verdict, started: float) -> None:
        """Records the verdict, unless one of the test's inputs has changed during the run."""
        if not self.tree:
            return
        self._changed.update(name for name, _ in working_files().items() ^ self._files.items())
        path = self._path(test)
        is_stale = False
        if not inputs.program_of(test):
            files = self._scripts.inputs_of(test)
            # A commit or a tag can change the owner without touching a file.
            has_new_owner = self._script_owner(test) != self._script_owners[test.name]
            is_stale = has_new_owner or any(name in files for name in self._changed)
        elif verdict.result == "passed":
            read = inputs.paths_read(test)
            verdict = replace(verdict, digests={name: inputs.content_digest(name) for name in read})
            # A deleted file has no time to compare.
            is_stale = inputs.changed_since(read, started) or any(
                Path(name).is_relative_to(top) for name in self._changed for top in read
            )
        if is_stale:
            self.unrecorded.append(test.name)
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(asdict(verdict)) + "\n")
