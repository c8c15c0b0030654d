#!/usr/bin/env python3
"""Compares `sync.interval: auto` with fixed intervals, by the loss after equal simulated time.

Each setting first finds how many steps fit into the time, so that its schedule ends with it.
"""

import argparse
import json
import statistics
import tempfile
from pathlib import Path

import programs
import runs
import sites
from overlap import BATCH_TOKENS, MODEL

SECONDS = 3000
BITS_OF_SYNC = 160000  # An update and a change of this model, in int4.
# A case has the sites' speeds, their sync in steps at speed 1, and the fixed intervals to try.
CASES = {
    "long-sync": ((1, 1), 72, (50, 85, 150)),
    "slow-site": ((1, 0.1), 6, (15, 25, 50)),
}


def train(case, keys, steps, data, optimizer="adamw", seed=1):
    speeds, sync, _ = CASES[case]
    tokens = steps * BATCH_TOKENS
    settings = {
        "run": {"name": "interval", "seed": seed},
        "model": MODEL,
        "data": {"seq_len": 32},
        "train": {
            "tokens": tokens,
            "batch_tokens": BATCH_TOKENS,
            "optimizer": {"name": optimizer, "lr": 0.003},
            "schedule": {"warmup_tokens": tokens // 20},
        },
        # One fragment trains like the parts of a fast sync, and simulates faster.
        "sync": {"preset": "spectral", "up": "int4", "down": "int4", "overlap": "auto", **keys},
        "join": {"wait_for": len(speeds)},
        "eval": {"shard": data / "valid.bin", "tokens": 32768, "every": "1000 rounds"},
        "keep": {"free_space": 0},
    }
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        out = Path(scratch)
        (out / "run.yaml").write_text(runs.file_of(settings))
        flags = {
            "config": out / "run.yaml",
            "out": out,
            "data": ",".join(map(str, sorted(data.glob("train-*.bin"))[: len(speeds)])),
            "speeds": ",".join(map(str, speeds)),
            "links": BITS_OF_SYNC // sync,
            "step-time": "1s",
            "checkpoint-every": "24h",
        }
        programs.simulate(flags)
        return json.loads((out / "report.json").read_text())


def steps_that_fit(case, keys, data):
    steps = int(SECONDS * sum(CASES[case][0]) / 2)
    for _ in range(6):
        ratio = SECONDS / train(case, keys, steps, data)["virtual_seconds"]
        if abs(ratio - 1) < 0.02:
            break
        steps = round(steps * ratio)
    return steps


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", nargs="+", default=list(CASES), choices=list(CASES))
    parser.add_argument("--seeds", nargs="+", type=int, default=[1, 2, 3])
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        data = Path(scratch)
        sites.prepare(data)
        for case in arguments.cases:
            by_speed = [{"interval": h, "steps": "by_speed"} for h in ("auto", *CASES[case][2])]
            for keys in [*by_speed, {"interval": 25, "steps": "equal"}]:
                steps = steps_that_fit(case, keys, data)
                for optimizer in ("muon", "adamw"):
                    reports = [
                        train(case, keys, steps, data, optimizer, seed) for seed in arguments.seeds
                    ]
                    losses = [report["eval_loss"] for report in reports]
                    print(
                        f"{case} {keys} {optimizer}: {statistics.mean(losses):.3f} "
                        f"({max(losses) - min(losses):.3f}), {steps} steps in "
                        f"{reports[0]['virtual_seconds']:.0f} s",
                        flush=True,
                    )


if __name__ == "__main__":
    main()
