"""Builds the programs of a release from the repository's history.

The build is unoptimised and has no GPU plug-ins. Its programs stay in the user's cache, from
which each checkout copies them into .deps/releases.
"""

import functools
import hashlib
import os
import platform
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import harness

COMMIT = "a842e75f"
# Release 0.5.0 has neither data.text nor a leased overlap.
BEFORE_TEXT = "41b1de39"
PROGRAMS = ("diloco-coordinator", "diloco-worker", "diloco-bridge", "dilococtl")
ROOT = Path(harness.ROOT)
LIBTORCH = Path(os.environ.get("DILOCO_LIBTORCH") or ROOT / ".deps/libtorch/torch")
ARROW = ROOT / ".deps/arrow"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "diloco/releases")
SETTINGS = (
    *("-GNinja", "-DCMAKE_BUILD_TYPE=None", "-DDILOCO_BUILD_TESTS=OFF", "-DDILOCO_WERROR=OFF"),
    "-DCMAKE_DISABLE_FIND_PACKAGE_CUDAToolkit=ON",
    # Each copy of the programs has a link to the LibTorch of its own checkout.
    *("-DCMAKE_BUILD_WITH_INSTALL_RPATH=ON", "-DCMAKE_INSTALL_RPATH=$ORIGIN/libtorch/lib"),
)


def source(commit):
    return ROOT / ".deps/releases" / commit


def run(*command, **options):
    done = harness.run(command, timeout=3000, **options)
    if done.returncode:
        raise AssertionError(f"{command} failed:\n{(done.stdout + done.stderr)[-4000:]}")


def cache_entry(commit):
    """Returns the place of the programs that suit this system, LibTorch and Arrow."""
    system = [platform.machine(), platform.freedesktop_os_release(), SETTINGS, PROGRAMS]
    system += sorted(library.name for library in ARROW.glob("lib/*"))
    digest = hashlib.sha256(ascii(system).encode() + (LIBTORCH / "lib/libc10.so").read_bytes())
    return CACHE / f"{commit}-{digest.hexdigest()[:12]}"


def build(tree, entry):
    run(
        *("cmake", "-S", tree, "-B", tree / "build", *SETTINGS, f"-DDILOCO_LIBTORCH={LIBTORCH}"),
        f"-DDILOCO_ARROW={ARROW}",
        env={**os.environ, "CUDACXX": "/bin/false"},
    )
    jobs = os.environ.get("CMAKE_BUILD_PARALLEL_LEVEL", str(len(os.sched_getaffinity(0))))
    run("cmake", "--build", tree / "build", "-j", jobs, "--target", *PROGRAMS)
    CACHE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
        complete = shutil.copytree(tree / "build/bin", Path(scratch, "bin"))
        if not entry.exists():  # Another checkout may have finished first.
            complete.rename(entry)
    shutil.rmtree(tree / "build")


@functools.cache
def programs(commit):
    """Unpacks the release's sources, and returns the directory of its programs."""
    if harness.run(["git", "-C", ROOT, "cat-file", "-e", commit]).returncode:
        raise unittest.SkipTest(f"this checkout lacks commit {commit}: git fetch --unshallow")
    tree, entry = source(commit), cache_entry(commit)
    tree.mkdir(parents=True, exist_ok=True)
    archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit])
    subprocess.run(["tar", "-xC", tree], input=archive, check=True)
    if not entry.exists():
        build(tree, entry)
    shutil.rmtree(tree / "bin", ignore_errors=True)
    shutil.copytree(entry, tree / "bin")
    (tree / "bin/libtorch").symlink_to(LIBTORCH)
    return tree / "bin"
