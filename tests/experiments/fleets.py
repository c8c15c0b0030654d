#!/usr/bin/env python3
"""Compares fleets of unequal sites by their loss after equal time, from the file of `config init`.

The runs are simulated, on gap.py's text and model.
"""

import argparse
import json
import statistics
import tempfile
from pathlib import Path
from typing import Any

import corpus
import daemons
import english
import gap
import programs
import report
import runs
import yaml

FLEETS = {
    "1": [1.0],
    "1, 0.4": [1, 0.4],
    "1, 3 x 0.25": [1, *[0.25] * 3],
    "1, 7 x 0.125": [1, *[0.125] * 7],
    "1, 1": [1.0, 1],
}
SIZE = runs.SIZES["tiny"]
BATCH = 128
STEPS = 800  # Of a site with speed 1.


def run_file(data: Path, work: Path, speeds: list[float], base: Path | None) -> dict[str, Any]:
    """Returns the file of `config init`, with the experiment's model and shards."""
    (work / "text.txt").write_text(" ".join(map(str, range(10_000))))
    flags: dict[str, object] = {
        "model": base or "tiny",
        "tokenizer": data / "tokenizer.model",
        "text": work / "text.txt",
        "workers": len(speeds),
        "tokens": round(STEPS * sum(speeds)) * BATCH,
        "batch-tokens": BATCH,
        "seq-len": SIZE.seq_len,
    }
    programs.control("config", flags, "init", str(work / "run.yaml"))
    run: dict[str, Any] = daemons.pinned(work / "run.yaml")
    if base is None:
        run["model"] |= SIZE.model
    del run["data"]["text"]
    run["eval"] = {"shard": str(data / "valid.bin"), "tokens": "all", "every": "1000 rounds"}
    # One fragment trains like the parts of a fast sync, and simulates faster.
    run["sync"]["fragments"] = 1
    return run


def train(
    data: Path, speeds: list[float], base: Path | None, keys: dict[str, Any], alone: bool
) -> float:
    """With `alone`, only the fastest site trains, on the fleet's file and for the same time."""
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        work = Path(scratch)
        run = run_file(data, work, speeds, base)
        if alone:
            run["train"]["tokens"] = STEPS * BATCH
            run["train"]["schedule"]["warmup_tokens"] = STEPS * BATCH // 20
            speeds = speeds[:1]
        for section, values in keys.items():
            run[section] = run.get(section, {}) | values
        (work / "run.yaml").write_text(yaml.safe_dump(run))
        files = {"config": work / "run.yaml", "out": work, "data": data / "train/train-0.bin"}
        fleet = {"workers": len(speeds), "speeds": ",".join(map(str, speeds))}
        programs.simulate({**files, **fleet, "step-time": "100ms", "checkpoint-every": "24h"})
        return float(json.loads((work / "report.json").read_text())["eval_loss"])


def base_model(data: Path) -> Path:
    """Returns a model that has been trained on another text."""
    other = data.with_name("faq")
    tokenizer = data / "tokenizer.model"
    english.prepare(other, lambda: {"pretrain": english.documents(english.FAQ)}, tokenizer)
    return runs.pretrained(runs.Run(size="tiny"), other)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, required=True, help="directory for the data")
    parser.add_argument("--keys", type=yaml.safe_load, default={}, help="changes to the run file")
    parser.add_argument("--fleets", nargs="+", choices=FLEETS, default=FLEETS)
    arguments = parser.parse_args()
    data = arguments.out.resolve() / "gap/data"
    english.prepare(data, gap.texts, corpus.VOCAB)

    def cell(speeds: list[float], base: Path | None, alone: bool = False) -> str:
        seeds = [arguments.keys | {"run": {"seed": seed}} for seed in (1, 2, 3)]
        losses = [train(data, speeds, base, keys, alone) for keys in seeds]
        return f"{statistics.mean(losses):.3f} ({min(losses):.3f} to {max(losses):.3f})"

    rows: list[list[object]] = [
        [name]
        + [
            cell(FLEETS[name], base, alone)
            for base in (None, base_model(data))
            for alone in (False, True)
        ]
        for name in arguments.fleets
    ]
    header = ["Speeds", "From random weights", "Fastest alone", "Fine-tune", "Fastest alone"]
    print(report.Report(header, rows, []).table())


if __name__ == "__main__":
    main()
