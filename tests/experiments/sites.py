#!/usr/bin/env python3
"""Measures what unequal sites cost in loss and time, against equal ones with the same tokens."""

import argparse
import dataclasses
import itertools
import json
import random
import statistics
import struct
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import programs
import runs

PRESETS = {
    "diloco": {},
    "fedavg": {},
    "sparse": {},
    "spectral": {},
    "streaming": {"fragments": 3, "pattern": "balanced"},
    "spectral_streaming": {"fragments": 3, "pattern": "balanced"},
    "decoupled": {"fragments": 6},
    "spectral_decoupled": {"fragments": 6},
}
QUORUMS = ("1", "50%", "all")
SITES = ("similar", "unequal", "slow_link", "kills")
MOST_COST = 0.02
INTERVAL = 24
BATCH_TOKENS = 64
SHARDS = 16
MODEL = {"layers": 1, "heads": 2, "kv-heads": 2, "hidden": 32, "ffn": 96, "vocab": 128}
# An fp16 update and an fp32 change of this model take a third of an interval on this link.
SLOW_LINK = "100k/100ms"


@dataclasses.dataclass(frozen=True)
class Trial:
    preset: str
    workers: int
    quorum: str = "all"
    sites: str = "equal"
    seed: int = 1
    rounds: int = 30
    sync: tuple[tuple[str, Any], ...] = ()  # These are further keys of that section.

    @property
    def speeds(self) -> list[float]:
        places = [number / (self.workers - 1) for number in range(self.workers)]
        if self.sites == "similar":
            return [round(1 - 0.1 * place, 3) for place in places]
        if self.sites == "unequal":
            return [(1, 1, 0.5, 0.3)[number % 4] for number in range(self.workers)]
        return [1] * self.workers

    @property
    def flags(self) -> dict[str, object]:
        flags: dict[str, object] = {"speeds": ",".join(map(str, self.speeds))}
        if self.sites != "equal":
            flags["jitter"] = 0.2
        if self.sites == "slow_link":
            flags["links"] = f"{SLOW_LINK},none"
        if self.sites == "kills":
            flags["kill"] = ",".join(
                f"w{number % self.workers + 1}@{self.rounds * (number + 1) // 5}"
                for number in range(4)
            )
        return flags


@dataclasses.dataclass(frozen=True)
class Outcome:
    loss: float
    time: float  # This is a multiple of the time that the workers need if none waits.
    together: float  # This is the share of the rounds that have every worker.
    log: str


def prepare(data: Path, own_text: bool = False) -> None:
    """Deals the King James Bible's verses as bytes, and pretrains the model.

    With `own_text`, every fourth shard and validation verse is in capitals.

    From random weights, momentum 0.9 makes the loss differ by more between seeds than sites do.
    """
    verses = subprocess.check_output(["bible", "-f", "Ge1:1-Re22:21"]).splitlines(keepends=True)
    random.Random(0).shuffle(verses)
    texts = {f"train-{n:02}": b"".join(verses[400 + n :: SHARDS + 1]) for n in range(SHARDS)}
    texts["pretrain"] = b"".join(verses[400 + SHARDS :: SHARDS + 1])
    for number in range(3, SHARDS, 4) if own_text else ():
        texts[f"train-{number:02}"] = texts[f"train-{number:02}"].upper()
    texts["valid"] = b"".join(
        verse.upper() if own_text and number % 4 == 3 else verse
        for number, verse in enumerate(verses[:400])
    )
    for name, text in texts.items():
        (data / f"{name}.bin").write_bytes(struct.pack(f"<{len(text)}H", *text))
    flags = {"data": data / "pretrain.bin", "out": data / "model", "device": "cpu", "threads": 1}
    training = {"steps": 300, "batch": 2, "seq-len": 32, "lr": 0.004, "schedule": "constant"}
    programs.worker("train-local", MODEL | flags | training)


def run_file(trial: Trial, data: Path) -> str:
    tokens = trial.workers * trial.rounds * INTERVAL * BATCH_TOKENS
    sync = {"preset": trial.preset, "interval": INTERVAL, "quorum": trial.quorum}
    schedule = {"shape": "cosine", "warmup_tokens": tokens // 32, "min_lr": 0}
    return runs.file_of(
        {
            "run": {"name": "sites", "seed": trial.seed},
            "model": {"from": data / "model"},
            "data": {"seq_len": 32},
            "train": {
                "tokens": tokens,
                "batch_tokens": BATCH_TOKENS,
                "optimizer": {"lr": 0.004},
                "schedule": schedule,
            },
            "sync": sync | PRESETS[trial.preset] | dict(trial.sync),
            "join": {"wait_for": trial.workers},
            "eval": {"shard": data / "valid.bin", "tokens": 16384, "every": "1000 rounds"},
            "keep": {"free_space": 0},
        }
    )


def train(trial: Trial, data: Path) -> Outcome:
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        out = Path(scratch)
        (out / "run.yaml").write_text(run_file(trial, data))
        flags = {
            "config": out / "run.yaml",
            "out": out,
            "data": ",".join(map(str, sorted(data.glob("train-*.bin")))),
            "workers": trial.workers,
        }
        log = programs.simulate(flags | trial.flags)
        report = json.loads((out / "report.json").read_text())
        rows = map(json.loads, (out / "rounds.json").read_text().splitlines())
        together = statistics.mean(row["updates"] == trial.workers for row in rows)
    ideal = trial.workers * trial.rounds * INTERVAL / sum(trial.speeds)
    return Outcome(report["eval_loss"], report["virtual_seconds"] / ideal, together, log)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--presets", nargs="+", default=list(PRESETS), choices=list(PRESETS))
    parser.add_argument("--workers", nargs="+", type=int, default=[4, 16])
    parser.add_argument("--quorums", nargs="+", default=QUORUMS)
    parser.add_argument("--sites", nargs="+", default=SITES, choices=SITES)
    parser.add_argument("--seeds", nargs="+", type=int, default=[1])
    parser.add_argument("--by-speed", action="store_true", help="set sync.steps: by_speed")
    parser.add_argument("--own-text", action="store_true", help="give slow sites another text")
    parser.add_argument("--transfer", default="plain", choices=("plain", "fast"))
    arguments = parser.parse_args()
    transfer = (("transfer", arguments.transfer),)
    sync = (*transfer, ("steps", "by_speed")) if arguments.by_speed else transfer
    worst = 0.0
    with tempfile.TemporaryDirectory() as scratch:
        data = Path(scratch)
        prepare(data, arguments.own_text)
        print("A cell has the change in loss, the time over the ideal, and the full rounds.\n")
        print("| Preset | Workers | Loss if equal | Quorum |", " | ".join(arguments.sites), "|")
        print("|---" * (4 + len(arguments.sites)) + "|")
        for workers, preset in itertools.product(arguments.workers, arguments.presets):
            equal = [Trial(preset, workers, seed=seed, sync=transfer) for seed in arguments.seeds]
            base = statistics.mean(train(trial, data).loss for trial in equal)
            for quorum in arguments.quorums:
                cells = []
                for sites in arguments.sites:
                    changes = {"quorum": quorum, "sites": sites, "sync": sync}
                    found = [train(dataclasses.replace(one, **changes), data) for one in equal]
                    cost = statistics.mean(one.loss for one in found) / base - 1
                    time = statistics.mean(one.time for one in found)
                    together = statistics.mean(one.together for one in found)
                    cells.append(f"{cost:+.1%}, {time:.2f}, {together:.0%}")
                    worst = max(worst, cost)
                row = [f"`{preset}`", str(workers), f"{base:.3f}", quorum, *cells]
                print("|", " | ".join(row), "|", flush=True)
    return 1 if worst > MOST_COST else 0


if __name__ == "__main__":
    sys.exit(main())
