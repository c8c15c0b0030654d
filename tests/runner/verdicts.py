"""Records each test's verdict in the user's cache, where all checkouts find it.

A compiled test's verdict belongs to its program and to the files that it read. A script's
verdict belongs to the commit, or to the files that LASTING lists.
"""

import hashlib
import json
import os
import re
import subprocess
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

import inputs
from catalog import LONG_PARTS, Test

DIRECTORY = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "diloco/verdicts")
# Kernels are tested only for the instruction sets of the CPU, and machines may share a home.
CPU_FEATURES = re.findall(r"(?m)^(?:flags|Features).*", Path("/proc/cpuinfo").read_text())[:1]
BUILD_FILES = (
    "CMakeLists.txt",
    "CMakePresets.json",
    "pyproject.toml",
    *(f"{top}/*CMakeLists.txt" for top in ("common", "coordinator", "proto", "worker")),
    "*.cmake",
    "deploy/*.txt",
    "deploy/conda",
    "deploy/package",
    "deploy/setup",
    "tests/CMakeLists.txt",
    "tests/deploy/*.py",
    "tests/python/install_test.py",
)
EMULATION_FILES = (
    "CMakeLists.txt",
    "common/ccache.cmake",
    "deploy/setup",
    "tests/deploy/artifacts.py",
    "tests/deploy/support.py",
)
# A pass of the tests whose names match holds until a release, or until one of their files
# changes. CMakeLists.txt has the version.
LASTING = {
    # These scripts compile or drive C++ tests, and read no documentation.
    "controls|fuzz|fuzz_short|fixtures_program|.*wire_list_.*|.*chaos_sanitized": (
        ":!docs",
        ":!*.md",
    ),
    LONG_PARTS["source"]: BUILD_FILES,
    "deploy_arm": (
        *EMULATION_FILES,
        "common/io/sha256*",
        "common/tensor",
        "coordinator/aggregate",
        "deploy/examples/first-run.yaml",
        "tests/deploy/arm_*",
        "tests/e2e/first_run.py",
        "tests/golden/runs",
        "tests/unit/aggregate",
        "tests/unit/tensor",
        "worker/train/cpu",
    ),
    "deploy_vm": (
        *EMULATION_FILES,
        *(f"deploy/{name}" for name in ("cloud-init", "compose", "docker", "package", "systemd")),
        "deploy/prometheus",
        "tests/deploy/image_builder.py",
        "tests/deploy/vm_*",
    ),
}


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


class Verdicts:
    """The verdicts of the working tree as it is when this object is created."""

    def __init__(self) -> None:
        self.tree = name_of_tree()
        self.tree_changed = False
        # Variables such as DILOCO_E2E_KILLS change what a pass means.
        settings = sorted(item for item in os.environ.items() if item[0].startswith("DILOCO_"))
        self._suffix = f"-env-{digest(settings)}" if settings else ""
        self._lasting: dict[str, str] = {}
        if self.tree and "dirty" not in self.tree:
            release = git("tag", "--points-at", "HEAD", "--list", "v*")
            for names, patterns in LASTING.items():
                files = git("ls-files", "--stage", "--", *patterns)
                self._lasting[names] = f"files-{digest([files, release])}"

    def _path(self, test: Test) -> Path:
        if program := inputs.program_of(test):
            # ctest derives COST from earlier runs.
            properties = {key: value for key, value in test.properties.items() if key != "COST"}
            call = str([test.command, properties]).replace(f"{os.getcwd()}/", "")
            owner = f"program-{digest([inputs.content_digest(program), call, CPU_FEATURES])}"
        else:
            owners = (key for names, key in self._lasting.items() if re.fullmatch(names, test.name))
            owner = next(owners, self.tree)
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
        """Records the verdict, unless an input has changed since the queue `started`."""
        self.tree_changed |= name_of_tree() != self.tree
        if not self.tree or self.tree_changed:
            return
        path = self._path(test)
        if verdict.result == "passed" and inputs.program_of(test):
            read = inputs.paths_read(test)
            verdict = replace(verdict, digests={name: inputs.content_digest(name) for name in read})
            if inputs.changed_since(read, started):
                return
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(asdict(verdict)) + "\n")
