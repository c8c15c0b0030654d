#!/usr/bin/env python3
"""Measures how much of unequal sites' compute reaches the model, in simulated time.

The runs have the `sync` settings that a file of `config init` gets for a shared text. A site's
share is its steps in the model over those that it could have taken from the run's start to its
end, so the first download counts as lost time.
"""

import argparse
import array
import dataclasses
import json
import random
import statistics
import sys
import tempfile
from pathlib import Path

import yaml

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import config_print
import harness
import paper_settings

# A site is its speed, and the time of its sync in steps at speed 1.
FLEETS = {
    "equal, short sync": [(1, 9)] * 2,
    "equal, long sync": [(1, 72)] * 2,
    "two generations": [(1, 9), (0.4, 9)],
    "one very slow": [(1, 6), (0.04, 6)],
    "one thin link": [(1, 1.5)] * 3 + [(1, 19.5)],
    "slow and thin": [(1, 3), (0.6, 30)],
}
WEAK_SITES = [(0.04, 6), (0.04, 75), (0.01, 6), (0.3, 75), (1, 75), (0.1, 300)]
MODEL = {"layers": 1, "hidden": 32, "heads": 2, "ffn": 32, "vocab": 64}
BITS_OF_SYNC = 68000  # What a pipelined sync of this model moves in sequence.
BATCH_TOKENS = 4
LEAST_OF_FLEET, LEAST_OF_SITE, MOST_SLOWDOWN = 0.85, 0.6, 1.05


@dataclasses.dataclass
class Outcome:
    seconds: float
    fleet: float
    sites: list[float]
    intervals: list[str]
    log: str


def draw_fleet(seed):
    draw = random.Random(seed)
    speeds = [1] + [round(0.04 ** draw.random(), 3) for _ in range(draw.randint(1, 7))]
    return [(speed, round(draw.uniform(1, 75))) for speed in speeds]


def sync_of_config_init():
    with tempfile.TemporaryDirectory() as scratch:
        Path(scratch, "text.txt").write_text("".join(f"line {n}\n\n" for n in range(100000)))
        command = [harness.CTL, "config", "init", "run.yaml", "--text", "text.txt"]
        harness.run(command, cwd=scratch, check=True)
        sync = config_print.rounds(Path(scratch, "run.yaml"))
    return sync | {"flatten": False}


def simulate(sites, sync, steps, join, /, **more):
    """`more` has further flags of `diloco-worker simulate`."""
    settings = {
        "run": {"name": "fleet", "seed": 1},
        "model": MODEL,
        "data": {"seq_len": BATCH_TOKENS},
        "train": {"tokens": BATCH_TOKENS * steps, "batch_tokens": BATCH_TOKENS},
        "sync": sync,
        "join": join,
    }
    flags = {
        "out": "out",
        "workers": len(sites),
        "speeds": ",".join(str(speed) for speed, _ in sites),
        "links": ",".join(str(round(BITS_OF_SYNC / length)) for _, length in sites),
        "jitter": 0.05,
        "checkpoint-every": "24h",
        "log-level": "info",
    } | more
    with tempfile.TemporaryDirectory() as scratch:
        ids = array.array("H", random.Random(1).choices(range(MODEL["vocab"]), k=200000))
        Path(scratch, "ids.bin").write_bytes(ids.tobytes())
        Path(scratch, "run.yaml").write_text(yaml.safe_dump(paper_settings.complete(settings)))
        command = [harness.WORKER, "simulate", "--config=run.yaml", "--data=ids.bin"]
        command += [f"--{name}={value}" for name, value in flags.items()]
        done = harness.run(command, cwd=scratch, check=True, timeout=3600)
        log = done.stderr + done.stdout
        report = json.loads(Path(scratch, flags["out"], "report.json").read_text())
    seconds = report["virtual_seconds"]
    rates = [worker["tokens_folded"] / BATCH_TOKENS / seconds for worker in report["workers"]]
    return Outcome(
        seconds,
        sum(rates) / sum(speed for speed, _ in sites),
        [rate / speed for rate, (speed, _) in zip(rates, sites, strict=True)],
        [part.partition(")")[0] for part in log.split("-> auto(")[1:]],
        log,
    )


def measure_fleets(fleets, sync, seconds):
    outcomes = []
    for name, sites in fleets.items():
        steps = int(seconds * sum(speed for speed, _ in sites))
        outcome = simulate(sites, sync, steps, {"wait_for": len(sites)})
        outcomes.append(outcome)
        print(
            f"{name} {sites}: {outcome.fleet:.1%} of the fleet, {min(outcome.sites):.1%} of its "
            f"least used site; intervals chosen: {' '.join(outcome.intervals) or 'none'}",
            flush=True,
        )
    shares = [outcome.fleet for outcome in outcomes]
    least = min(min(outcome.sites) for outcome in outcomes)
    print(f"median {statistics.median(shares):.1%}, worst {min(shares):.1%}, site {least:.1%}")
    return min(shares) >= LEAST_OF_FLEET and least >= LEAST_OF_SITE


def measure_added_sites(sync, seconds):
    """The run starts with its first site, as the file of `config init` has it."""
    first, join = (1, 3), {"expected": 2}
    alone = simulate([first], sync, seconds, join).seconds
    longest = 0
    for site in WEAK_SITES:
        outcome = simulate([first, site], sync, seconds, join)
        longest = max(longest, outcome.seconds)
        print(
            f"adding {site} to {first}: {outcome.seconds / alone:.3f} times as long, "
            f"{outcome.sites[1]:.1%} of that site; intervals chosen: "
            f"{' '.join(outcome.intervals) or 'none'}",
            flush=True,
        )
    return longest <= MOST_SLOWDOWN * alone


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parts = ["named", "drawn", "added"]
    parser.add_argument("--parts", nargs="+", default=parts, choices=parts)
    parser.add_argument("--seeds", nargs="+", type=int, default=range(1, 31))
    parser.add_argument("--seconds", type=int, default=6000, help="a run's ideal length")
    parser.add_argument("--sync", type=yaml.safe_load, default={}, help="keys to replace, as YAML")
    arguments = parser.parse_args()
    sync = sync_of_config_init() | arguments.sync
    met = True
    if "named" in arguments.parts:
        met &= measure_fleets(FLEETS, sync, arguments.seconds)
    if "drawn" in arguments.parts:
        drawn = {f"seed {seed}": draw_fleet(seed) for seed in arguments.seeds}
        met &= measure_fleets(drawn, sync, arguments.seconds)
    if "added" in arguments.parts:
        met &= measure_added_sites(sync, arguments.seconds)
    sys.exit(not met)


if __name__ == "__main__":
    main()
