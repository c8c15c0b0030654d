"""Builds the programs of a release from the repository's history.

The build is unoptimised, has no GPU plug-ins, and stays in .deps/releases for later runs.
"""

import functools
import os
import subprocess
import unittest
from pathlib import Path

import harness

COMMIT = "54112c7c"
# Release 0.5.0 has neither data.text nor a leased overlap.
BEFORE_TEXT = "41b1de39"
PROGRAMS = ("diloco-coordinator", "diloco-worker", "diloco-bridge", "dilococtl")
ROOT = Path(harness.ROOT)


def source(commit):
    return ROOT / ".deps/releases" / commit


def run(*command, **options):
    done = harness.run(command, timeout=3000, **options)
    if done.returncode:
        raise AssertionError(f"{command} failed:\n{(done.stdout + done.stderr)[-4000:]}")


@functools.cache
def programs(commit):
    """Returns the directory of the release's programs."""
    tree = source(commit)
    built = tree / "build/bin"
    if all(os.access(built / program, os.X_OK) for program in PROGRAMS):
        return built
    if not (tree / "build/build.ninja").exists():
        if harness.run(["git", "-C", ROOT, "cat-file", "-e", commit]).returncode:
            raise unittest.SkipTest(f"this checkout lacks commit {commit}: git fetch --unshallow")
        tree.mkdir(parents=True, exist_ok=True)
        archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit])
        subprocess.run(["tar", "-xC", tree], input=archive, check=True)
        libtorch = os.environ.get("DILOCO_LIBTORCH") or ROOT / ".deps/libtorch/torch"
        run(
            *("cmake", "-S", tree, "-B", tree / "build", "-GNinja", "-DCMAKE_BUILD_TYPE=None"),
            *("-DDILOCO_BUILD_TESTS=OFF", "-DDILOCO_WERROR=OFF", f"-DDILOCO_LIBTORCH={libtorch}"),
            "-DCMAKE_DISABLE_FIND_PACKAGE_CUDAToolkit=ON",
            env={**os.environ, "CUDACXX": "/bin/false"},
        )
    jobs = os.environ.get("CMAKE_BUILD_PARALLEL_LEVEL", str(len(os.sched_getaffinity(0))))
    run("cmake", "--build", tree / "build", "-j", jobs, "--target", *PROGRAMS)
    return built
