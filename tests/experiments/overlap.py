#!/usr/bin/env python3
"""Compares the ways to spend a slow sync, by the loss after equal time.

A run that waits gets fewer steps than one that overlaps. Each line gives the mean loss, the range
over the seeds, and the share of the waiting run's extra loss that the rule wins back.
"""

import argparse
import dataclasses
import json
import statistics
import tempfile
from pathlib import Path

import programs
import runs
import sites

INTERVAL = 20
BATCH_TOKENS = 64
MODEL = {"layers": 1, "heads": 2, "hidden": 32, "ffn": 96, "vocab": 128, "tied": True}
RULES = ("keep", "keep-up-to-half", "keep-same-momentum", "overwrite", "staggered")


@dataclasses.dataclass(frozen=True)
class Case:
    optimizer: str
    workers: int
    rounds: int  # On a free link.
    fine_tune: bool = False


CASES = {
    "muon-2-30": Case("muon", 2, 30),
    "muon-8-30": Case("muon", 8, 30),
    "muon-2-150": Case("muon", 2, 150),
    "adamw-2-30": Case("adamw", 2, 30),
    "adamw-2-150": Case("adamw", 2, 150),
    "adamw-8-150": Case("adamw", 8, 150),
    "fine-tune": Case("adamw", 2, 15, fine_tune=True),
}


def plan(rule, sync):
    """Returns the rule's keys of `sync`, and its wait, for a sync of so many intervals."""
    steps = round(sync * INTERVAL)
    if rule == "wait":
        return {}, sync
    if rule == "overwrite":
        return {"overlap": steps}, 0
    if rule == "staggered":
        return {"fragments": 6, "pattern": "balanced", "overlap": -(-steps // 3), "mix": 0.5}, 0
    share = min(sync, 0.5) if rule == "keep-up-to-half" else sync
    return {"overlap": f"{share:.0%}"}, sync - share


def loss(case, rule, sync, seed, data):
    keys, wait = plan(rule, sync)
    tokens = case.workers * round(case.rounds / (1 + wait)) * INTERVAL * BATCH_TOKENS
    settings = {
        "run": {"name": "overlap", "seed": seed},
        "model": {"from": data / "model"} if case.fine_tune else MODEL,
        "data": {"seq_len": 32},
        "train": {
            "tokens": tokens,
            "batch_tokens": BATCH_TOKENS,
            "optimizer": {"name": case.optimizer, "lr": 0.003},
            "schedule": {"warmup_tokens": tokens // 20},
        },
        # One fragment trains like the parts of a fast sync, and simulates faster.
        "sync": {"preset": "spectral", "interval": INTERVAL, "up": "int4", "down": "int4", **keys},
        "join": {"wait_for": case.workers, "probe": False},
        "eval": {"shard": data / "valid.bin", "tokens": 32768, "every": "1000 rounds"},
        "keep": {"free_space": 0},
    }
    averaged = min((case.rounds * case.workers / 22) ** 0.5, case.workers + 2)
    if rule == "keep-same-momentum" and averaged > 2:
        # The coordinator lowers this value to the one that it derives for a waiting run.
        settings["outer"] = {"momentum": round(1 - 1 / averaged / (1 + sync), 3)}
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        out = Path(scratch)
        (out / "run.yaml").write_text(runs.file_of(settings))
        shards = ",".join(map(str, sorted(data.glob("train-*.bin"))))
        flags = {"config": out / "run.yaml", "out": out, "data": shards, "workers": case.workers}
        programs.simulate(flags | {"step-time": "10ms", "checkpoint-every": "24h"})
        return json.loads((out / "report.json").read_text())["eval_loss"]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", nargs="+", default=list(CASES), choices=list(CASES))
    parser.add_argument("--rules", nargs="+", default=RULES, choices=RULES)
    parser.add_argument("--syncs", nargs="+", type=float, default=[0.1, 0.4, 0.9])
    parser.add_argument("--seeds", nargs="+", type=int, default=[1, 2, 3])
    arguments = parser.parse_args()

    def measure(name, rule, sync, free=None, waiting=None):
        losses = [loss(CASES[name], rule, sync, seed, data) for seed in arguments.seeds]
        mean = statistics.mean(losses)
        won = f"{(waiting - mean) / (waiting - free):.0%}" if waiting else ""
        spread = max(losses) - min(losses)
        print(f"{name} {sync} {rule}: {mean:.3f} ({spread:.3f}) {won}", flush=True)
        return mean

    with tempfile.TemporaryDirectory() as scratch:
        data = Path(scratch)
        sites.prepare(data)
        for name in arguments.cases:
            free = measure(name, "wait", 0)
            for sync in arguments.syncs:
                waiting = measure(name, "wait", sync)
                for rule in arguments.rules:
                    measure(name, rule, sync, free, waiting)


if __name__ == "__main__":
    main()
