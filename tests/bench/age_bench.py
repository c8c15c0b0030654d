#!/usr/bin/env python3
"""Measures how the offline commands of dilococtl grow with a run's age.

Two real workers train a tiny model in two fragments, with the default retention. Each command runs
at both ages, and its lowest CPU time and peak memory of three tries count. Exits with 1 if ten
times the versions take more than 15 times the CPU time or 1.5 times the memory.
"""

import argparse
import shutil
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness

FRAGMENTS = 2
INTERVAL = 2
# A child's peak memory begins at its parent's, so a small process starts each command.
MEASURE = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
usage = resource.getrusage(resource.RUSAGE_CHILDREN)
print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)
"""


def tokens(versions):
    return versions // FRAGMENTS * INTERVAL * 2 * harness.SEQ_LEN


def measure(run, versions):
    """Returns the CPU seconds and the megabytes of each command."""
    state, out, branch = run.path("kept-state"), run.path("out"), run.path("branch.yaml")
    text = Path(run.path("run.yaml")).read_text().replace("kept-state", "out")
    Path(branch).write_text(
        text.replace(str(run.settings["train"]["tokens"]), str(2 * tokens(versions)))
    )
    commands = {
        "inspect": ["inspect", state],
        "verify": ["verify", state],
        "backup": ["backup", state, "--out", out],
        "history": ["history", state],
        "history --json": ["history", state, "--json"],
        "history --csv": ["history", state, "--csv"],
        "history --tensorboard": ["history", state, "--tensorboard", out],
        "ledger": ["ledger", state],
        "ledger --json": ["ledger", state, "--json"],
        "fork": ["fork", state, "--at", str(versions), "--continue", "--config", branch],
    }
    figures = {}
    for name, arguments in commands.items():
        tries = []
        for _ in range(3):
            done = harness.run([sys.executable, "-S", "-c", MEASURE, harness.CTL, *arguments])
            if done.returncode != 0:
                sys.exit(f"{name}: {done.stderr}")
            tries.append([float(figure) for figure in done.stdout.split()])
            shutil.rmtree(out, ignore_errors=True)
        figures[name] = [min(column) for column in zip(*tries, strict=True)]
    return figures


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--versions", type=int, default=2000, help="the younger age")
    young = parser.parse_args().versions
    change = {
        "model": {"layers": 2, "hidden": 8, "heads": 1, "ffn": 16},
        "train": {
            "tokens": tokens(young),
            "batch_tokens": harness.SEQ_LEN,
            "schedule": {"shape": "constant"},
        },
        "sync": {"interval": INTERVAL, "fragments": FRAGMENTS, "stagger": False},
        "state": {"dir": "kept-state", "image_every": 8},
    }
    figures = []
    with harness.Cluster(change=change) as run:
        for versions in (young, 10 * young):
            run.start_coordinator()
            if figures:
                run.ctl("set", "train.tokens", str(tokens(versions))).check_returncode()
            for number in range(run.count):
                run.start_worker(number)
            # A download holds its files for ten minutes, or until the coordinator restarts.
            run.wait(
                lambda versions=versions: (
                    sum(int(part["version"]) for part in run.status()["rounds"]) >= versions
                ),
                "the run ends",
                timeout=7200,
                pause=2,
            )
            run.finish()
            run.coordinator.terminate()
            run.start_coordinator()
            run.ctl("set", "train.tokens", str(tokens(versions + 2 * FRAGMENTS))).check_returncode()
            for number in range(run.count):
                run.start_worker(number)
            run.finish()
            run.coordinator.terminate()
            figures.append(measure(run, versions))
    good = True
    for name, (seconds, megabytes) in figures[0].items():
        later_seconds, later_megabytes = figures[1][name]
        time, memory = later_seconds / seconds, later_megabytes / megabytes
        good &= time <= 15 and memory <= 1.5
        print(
            f"{name:22} {seconds:5.2f} to {later_seconds:5.2f} s ({time:4.1f} times), "
            f"{megabytes:3.0f} to {later_megabytes:3.0f} MB ({memory:.2f} times)"
        )
    return 0 if good else 1


if __name__ == "__main__":
    sys.exit(main())
