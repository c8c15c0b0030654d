#!/usr/bin/env python3
"""Measures the share of time that workers train when their links are slow and far.

Build `bench_paced_worker` first. Four workers reach a coordinator, each through its own proxy. The
links' rate gives an fp16 upload and download the same share of a round as OpenDiLoCo's all-reduce.
Utilisation is steps times the nominal step time, over the elapsed time, so other load on the
machine can only lower it. Exits with 1 if a setting misses its target.
"""

import argparse
import contextlib
import importlib.util
import re
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "experiments"))
import harness
import proxy
from report import Panel, Report

SETTINGS = {  # Keys of `sync`, and the target.
    "diloco": ({"preset": "diloco"}, 0.90),
    "streaming": ({"preset": "streaming"}, 0.97),
    "streaming-overlap-5": ({"preset": "streaming", "overlap": 5}, 0.97),
}
TRANSFER_RATIO = 0.074  # Alone, it allows 93%; OpenDiLoCo reports 90% to 95%.
WORKERS = 4
LAYERS, HIDDEN, FFN = 12, 64, 176
PARAMETERS = HIDDEN * (LAYERS * (4 * HIDDEN + 3 * FFN + 2) + harness.VOCAB + 1)


def measure(sync: dict[str, object], rate: int, args: argparse.Namespace) -> list[float]:
    """Returns when the slowest worker began each step of whole rounds, leaving out the first."""
    steps = args.rounds * args.interval
    change = {
        "model": {"layers": LAYERS, "hidden": HIDDEN, "ffn": FFN},
        "train": {"tokens": "1G", "batch_tokens": harness.SEQ_LEN},
        "sync": {**sync, "interval": args.interval, "down": "fp16"},
    }
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(harness.Cluster(workers=WORKERS, change=change))
        cluster.start_coordinator()
        workers = []
        for number in range(WORKERS):
            link = stack.enter_context(proxy.Proxy(cluster.port, rate=rate, delay_ms=args.delay_ms))
            checkpoint = {"every": "5m", "with_update": False}  # The product's defaults.
            file = cluster.write_worker_file(
                number, {"coordinator": link.address, "checkpoint": checkpoint}
            )
            command = [Path(harness.BIN, "bench_paced_worker"), file, f"{args.step_ms}ms"]
            workers.append(cluster.start_program(command, f"worker-{number}"))

        def step_times(worker: harness.Process) -> list[float]:
            times = re.findall(r"step_at (\S+)\n", worker.log())
            return [float(time) for time in times[args.interval * 11 // 10 :]]

        training = steps * args.step_ms / 1000
        cluster.wait(
            lambda: all(len(step_times(worker)) > steps for worker in workers),
            "the workers have taken their steps",
            timeout=harness.PATIENCE + 3 * training,
            pause=2,
        )
        slowest = max(map(step_times, workers), key=lambda times: times[steps] - times[0])
        return [time - slowest[0] for time in slowest[: steps + 1]]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="rounds to measure")
    parser.add_argument("--interval", type=int, default=100, help="steps per round")
    parser.add_argument("--step-ms", type=int, default=1000, help="duration of a step")
    parser.add_argument("--delay-ms", type=int, default=50, help="one-way latency")
    parser.add_argument("--only", nargs="+", choices=SETTINGS, help="settings to measure")
    parser.add_argument("--plot", type=Path, help="SVG file to write; needs matplotlib")
    args = parser.parse_args()
    if args.plot and not importlib.util.find_spec("matplotlib"):
        parser.error("matplotlib is missing: pip install -r tests/experiments/requirements.txt")
    transfer_seconds = TRANSFER_RATIO * args.interval * args.step_ms / 1000
    rate = round(2 * 2 * PARAMETERS / transfer_seconds)
    print(f"{PARAMETERS} parameters, {8 * rate / 1e6:.1f} Mbit/s, {args.delay_ms} ms each way")
    missed = False
    waiting = Panel("Time lost to synchronisation", {}, y_label="Seconds, cumulative")
    for name in args.only or SETTINGS:
        sync, target = SETTINGS[name]
        times = measure(sync, rate, args)
        lost = [time - step * args.step_ms / 1000 for step, time in enumerate(times)]
        waiting.lines[name] = list(enumerate(lost))[::5]
        share = 1 - lost[-1] / times[-1]
        print(f"{name}: {share:.1%}, target {target:.0%}", flush=True)
        missed |= share < target
    if args.plot:
        Report([], [], [waiting]).plot(args.plot)
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
