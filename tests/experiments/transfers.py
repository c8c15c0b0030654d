#!/usr/bin/env python3
"""Measures what compressed transfers cost in loss, against fp32 in both directions.

It exits with 1 if `sync.transfer: fast` costs more than 0.5% in the mean of the seeds.
"""

import argparse
import dataclasses
import json
import statistics
import sys
import tempfile
from pathlib import Path

import programs
import runs
import sites

MOST_COST = 0.005
INTERVAL = 25
BATCH_TOKENS = 128
MODEL = {"layers": 2, "heads": 2, "hidden": 48, "ffn": 128, "vocab": 128, "tied": True}
PLAIN = {"up": "fp32", "down": "fp32"}
TRANSFERS = {
    "fast": {"transfer": "fast"},
    "int4-feedback": {"up": "int4", "down": "int4", "error_feedback": "on"},
    "e3m0": {"up": "e3m0", "down": "e3m0"},
    "e3m0-feedback": {"up": "e3m0", "down": "e3m0", "error_feedback": "on"},
    "int8": {"up": "int8", "down": "int8", "error_feedback": "off"},
}


@dataclasses.dataclass(frozen=True)
class Case:
    optimizer: str
    workers: int
    rounds: int
    fine_tune: bool = False


CASES = (
    Case("adamw", 2, 5, fine_tune=True),
    Case("adamw", 8, 5, fine_tune=True),
    Case("muon", 2, 30),
    Case("adamw", 2, 30),
    Case("muon", 8, 16),
    Case("adamw", 8, 16),
)


def loss(case: Case, seed: int, sync: dict[str, str], data: Path) -> float:
    tokens = case.workers * case.rounds * INTERVAL * BATCH_TOKENS
    settings = {
        "run": {"name": "transfers", "seed": seed},
        "model": {"from": data / "model"} if case.fine_tune else MODEL,
        "data": {"seq_len": 32},
        "train": {
            "tokens": tokens,
            "batch_tokens": BATCH_TOKENS,
            "optimizer": {"name": case.optimizer, "lr": 0.003},
            "schedule": {"warmup_tokens": tokens // 20},
        },
        "sync": {"preset": "spectral", "interval": INTERVAL, **sync},
        "join": {"wait_for": case.workers, "probe": False},
        "eval": {"shard": data / "valid.bin", "tokens": 32768, "every": "1000 rounds"},
        "keep": {"free_space": 0},
    }
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        out = Path(scratch)
        (out / "run.yaml").write_text(runs.file_of(settings))
        shards = ",".join(map(str, sorted(data.glob("train-*.bin"))))
        flags = {"config": out / "run.yaml", "out": out, "data": shards, "workers": case.workers}
        programs.simulate(flags | {"threads": 1, "checkpoint-every": "24h"})
        return float(json.loads((out / "report.json").read_text())["eval_loss"])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--transfers", nargs="+", default=["fast"], choices=list(TRANSFERS))
    parser.add_argument("--seeds", nargs="+", type=int, default=[1, 2, 3])
    arguments = parser.parse_args()
    failed = False
    with tempfile.TemporaryDirectory() as scratch:
        data = Path(scratch)
        sites.prepare(data)
        for case in CASES:
            plain = {seed: loss(case, seed, PLAIN, data) for seed in arguments.seeds}
            print(f"{case}: {statistics.mean(plain.values()):.3f} with fp32")
            for name in arguments.transfers:
                costs = [loss(case, s, TRANSFERS[name], data) / plain[s] - 1 for s in plain]
                each = ", ".join(f"{cost:+.2%}" for cost in costs)
                print(f"  {name}: {statistics.mean(costs):+.2%} ({each})", flush=True)
                failed |= name == "fast" and statistics.mean(costs) > MOST_COST
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
