#!/usr/bin/env python3
"""Compares the share of time in steps that `dilococtl plan` computes with measured runs.

Build `bench_paced_worker` first. The sites' links limit one run and the coordinator's link another,
and a third overlaps its syncs. Exits with 1 if the plan is more than 10 points off.
"""

import contextlib
import json
import re
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness
import proxy

INTERVAL, ROUNDS, STEP_MS, MEGABITS, DELAY_MS = 20, 4, 150, 1, 50
WARM_UP = 4 * INTERVAL
RUN = {
    "model": {"hidden": 64, "ffn": 176},
    "train": {"tokens": "1G", "batch_tokens": harness.SEQ_LEN},
    "sync": {"interval": INTERVAL, "transfer": "fast"},
    "join": {"probe": False},
}


def step_times(worker: harness.Process) -> list[float]:
    """Returns when each step began, leaving out the first rounds."""
    return [float(time) for time in re.findall(r"step_at (\S+)\n", worker.log())[WARM_UP:]]


def shares(flag: str, overlap: str) -> tuple[float, float]:
    """Returns the planned and the measured share, with the link of plan's `flag` limited."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(harness.Cluster(change=RUN))
        cluster.settings["sync"]["overlap"] = overlap
        cluster.start_coordinator()
        rate = MEGABITS * 125_000
        links = [
            stack.enter_context(proxy.Proxy(cluster.port, rate=rate, delay_ms=DELAY_MS))
            for _ in range(2 if flag == "--link" else 1)
        ]
        for number, link in enumerate((links[0], links[-1])):
            checkpoint = {"every": "5m", "with_update": False}
            change = {"coordinator": link.address, "checkpoint": checkpoint}
            file = cluster.write_worker_file(number, change)
            command = [Path(harness.BIN, "bench_paced_worker"), file, f"{STEP_MS}ms"]
            worker = cluster.start_program(command, f"worker-{number}")
        steps = ROUNDS * INTERVAL
        cluster.wait(lambda: len(step_times(worker)) > steps, "the measured rounds", pause=0.5)
        times = step_times(worker)
        flags = f"{flag}={MEGABITS}", f"--step={STEP_MS}ms", f"--round-trip={2 * DELAY_MS}ms"
        plan = json.loads(cluster.ctl("plan", cluster.path("run.yaml"), "--json", *flags).stdout)
        return plan["pauses"]["share_kept"], steps * STEP_MS / 1000 / (times[steps] - times[0])


def main() -> int:
    missed = False
    for flag, overlap in (("--link", "0"), ("--port", "0"), ("--link", "auto")):
        planned, measured = shares(flag, overlap)
        print(f"{flag}, overlap {overlap}: plan {planned:.1%}, measured {measured:.1%}", flush=True)
        missed |= abs(planned - measured) > 0.1
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
