"""The steps that check a machine, and the loop that runs them.

Each step is a shell command. `python -m diloco.doctor` and tests/gpu/run combine the steps of
`machine` and `checks`, and pass them to `run`.
"""

import argparse
import contextlib
import os
import re
import shlex
import signal
import subprocess
import threading
from collections.abc import Iterable
from pathlib import Path

from .report import Report, Role, Step

REPORT_HELP = "where to write the report (default: %(default)s)"
SYSTEM = (
    "uname -srm; grep PRETTY_NAME /etc/os-release; OMP_NUM_THREADS= nproc; "
    "grep MemTotal /proc/meminfo; df -h /dev/shm; echo locked memory: $(ulimit -l)"
)
# Unlike nvidia-smi's own listings, this shows no serial numbers and no one's processes.
GPUS = (
    "nvidia-smi --format=csv --query-gpu=index,name,driver_version,memory.total,memory.used,"
    "compute_mode,power.limit"
)
# These variables belong to the user's own run, which no step may contact or write to.
SITE_SETTINGS = re.compile(
    r"DILOCO_(JOIN_TOKEN|COORDINATOR|PROXY|NAME|SCRATCH|DATA_DIR|SHARD|IDLE_\w+|ISLAND_\w+)"
)


def machine(device: str) -> dict[str, Step]:
    """Returns the steps that describe the system and its GPUs."""
    steps = {"System": Step(SYSTEM, 60, Role.FACT)}
    if device == "cuda":
        steps["Topology"] = Step("nvidia-smi topo -m", 60, Role.FACT)
        steps["GPUs"] = Step(GPUS, 60, Role.FINDS_DRIVER)
    return steps


def checks(worker: str, python: str, device: str) -> dict[str, Step]:
    """Returns the steps that test the worker.

    The island has a rank for each GPU in the output of "Devices", or two on the CPU.
    """
    worker, python = shlex.quote(worker), shlex.quote(python)
    doctor = f"{worker} doctor --launcher none --device {device}"
    listing = f"{worker} --version && {worker} doctor --list-devices"
    on_gpus = device == "cuda"
    island = f"{doctor} --ranks {'$GPUS' if on_gpus else 2} --island-timeout 1m"
    return {
        "Devices": Step(listing, 300, Role.LISTS_GPUS if on_gpus else Role.PREPARES),
        "Doctor": Step(doctor, 600),
        "Island doctor": Step(island, 600, Role.NEEDS_TWO_GPUS if on_gpus else Role.CHECK),
        "Checkpoint": Step(f"{python} -m diloco.doctor.short_run {device}", 600),
        "Speed": Step(f"{python} -m diloco.doctor.speed {device}", 900),
    }


def run(parser: argparse.ArgumentParser, path: str | Path, steps: dict[str, Step]) -> int:
    """Runs the steps in order, writes the report, and returns the exit code."""
    report = Report(Path(path), parser.prog, steps)
    try:
        report.save()
    except OSError as error:
        parser.error(f"cannot write {path}: {error.strerror}; choose another file with --report")
    # A batch system ends a job that hangs with SIGTERM, and a closed terminal with SIGHUP.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        return _run_all(report)
    except KeyboardInterrupt:
        return 1
    finally:
        report.save()
        print(f"\n{report.summary()}\nThe report is in {path}")


def _run_all(report: Report) -> int:
    gpus = code = 0
    for name, step in report.steps.items():
        if step.role is Role.NEEDS_TWO_GPUS and gpus < 2:
            step.verdict = "not run: needs two GPUs"
            continue
        print(f"\n=== {name}: {step.command}", flush=True)
        step.started, step.verdict = True, "DID NOT FINISH"
        report.save()  # A report then exists even if this step takes the machine down.
        step.verdict = _execute(step, gpus)
        if step.role is Role.LISTS_GPUS and step.verdict == "passed":
            gpus = sum(line.startswith("cuda") for line in step.lines)
            step.verdict = "passed" if gpus else "FAILED (no usable GPU)"
        if step.verdict == "passed" or step.role is Role.FACT:
            continue
        if step.role is Role.FINDS_DRIVER or step.verdict == "FAILED (no usable GPU)":
            print("This check needs an NVIDIA GPU that the worker can use.")
            return 2
        if step.role in (Role.PREPARES, Role.LISTS_GPUS):
            return 1
        code = 1
    return code


def _execute(step: Step, gpus: int) -> str:
    """Shows a command's output as it comes, records it, and returns the verdict."""
    env = {name: value for name, value in os.environ.items() if not SITE_SETTINGS.fullmatch(name)}
    process = subprocess.Popen(
        step.command,
        shell=True,
        env={**env, "PYTHONUNBUFFERED": "1", "GPUS": str(gpus)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        errors="replace",
    )
    reader = threading.Thread(target=_record, args=(process.stdout, step), daemon=True)
    reader.start()
    failure = "incomplete" if step.role is Role.FACT else "FAILED"
    try:
        code = process.wait(step.limit_seconds)
        return f"{failure} (exit code {code})" if code else "passed"
    except subprocess.TimeoutExpired:
        return f"{failure} (still running after {step.limit_seconds} s)"
    finally:
        if process.returncode is None:
            _kill_tree(process.pid)
        reader.join(10)  # A process that is stuck in the driver survives, and holds the pipe.


def _record(output: Iterable[str], step: Step) -> None:
    for line in output:
        step.lines.append(line)
        print(line, end="", flush=True)


def _kill_tree(pid: int) -> None:
    """Kills a step's process and all its descendants.

    A step has no process group of its own, because sudo could then not ask for a password.
    """
    children = []
    with contextlib.suppress(OSError):
        os.kill(pid, signal.SIGSTOP)  # A stopped process starts no further child.
        for listing in Path(f"/proc/{pid}/task").glob("*/children"):
            children += listing.read_text().split()
    with contextlib.suppress(OSError):
        os.kill(pid, signal.SIGKILL)
    for child in children:
        _kill_tree(int(child))
