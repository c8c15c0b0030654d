#!/usr/bin/env python3
"""Looks for the cause of the eight workers' gap to synchronous training, on 43,000 parameters.

The runs are simulated, with headline.py's text, tokens a parameter and number of rounds.
"""

import argparse
from pathlib import Path

import corpus
import english
import headline
import report
import runs
from lab import Lab
from papers import MUON, TINY, outer, spectral

PUBLISHED = Path(__file__).with_suffix(".jsonl")
PAGE = Path(__file__).with_name("studies.md")
FP32 = {"sync.up": "fp32", "sync.down": "fp32"}
# One fragment trains like the parts of a fast sync, and simulates faster.
INT4 = {"sync.up": "int4", "sync.down": "int4"}
BASE = spectral(TINY.but(interval=32, rounds=52, pretrain_steps=0, shards="train/"))
SCHEDULE = {"train.schedule": {"warmup_tokens": BASE.tokens // 20}, "eval.every": "1000 rounds"}
DEFAULT = BASE.but(MUON | INT4 | SCHEDULE, lr=0.002)
SYNCHRONOUS = DEFAULT.but(FP32 | {"outer.rule": "sgd"}, workers=1, batch=8)
FREQUENT = DEFAULT.but(interval=8, rounds=208)
LONGER_WARMUP = {"train.schedule": {"warmup_tokens": 133_120}}
LONGER = DEFAULT.but(LONGER_WARMUP, interval=25, rounds=208)
RUNS = {
    "Synchronous Muon": [SYNCHRONOUS.but(lr=rate) for rate in (0.004, 0.008, 0.016)],
    "`spectral` with Muon, eight workers": [DEFAULT.but(lr=0.001 * 2**power) for power in range(5)],
    "fp32 transfers": [DEFAULT.but(FP32)],
    "Flattening": [DEFAULT.but({"sync.flatten": True})],
    "Outer momentum 0.6, not 0.77": [DEFAULT.but(outer(1.1, 0.6))],
    "Outer momentum 0.85": [DEFAULT.but(outer(1.1, 0.85))],
    "Inner momentum 0.7, not 0.9": [DEFAULT.but({"train.optimizer.betas": [0.7, 0.999]})],
    "Inner momentum 0.95": [DEFAULT.but({"train.optimizer.betas": [0.95, 0.999]})],
    "H = 8, with the derived outer momentum of 0.89": [FREQUENT],
    "H = 8, with outer momentum 0.77": [FREQUENT.but(outer(1.1, 0.77))],
    "Two workers, each with four times the batch": [DEFAULT.but(workers=2, batch=4, lr=0.004)],
    "A longer run of 208 rounds at H = 25, with outer momentum 0.89": [LONGER],
    "The same with outer momentum 0.77": [LONGER.but(outer(1.1, 0.77))],
}


def texts() -> english.Texts:
    whole = headline.texts()
    entries = {"train": 30_000, "valid": 600, "select": 600}
    return {name: whole[name][:count] for name, count in entries.items()}


def table(lab: Lab) -> str:
    """A row with several rates reports the one that is best on the selection text."""
    rows: list[list[object]] = []
    losses = []
    for label, trials in RUNS.items():
        losses.append(lab.loss(lab.select(trials)))
        tried = ", ".join(f"{lab.loss(run):.3f} at {run.lr:g}" for run in trials)
        comparable = bool(rows) and trials[0].tokens == SYNCHRONOUS.tokens
        rows.append([label, tried, f"{losses[-1] / losses[0] - 1:+.1%}" if comparable else ""])
    return report.Report(["Run", "Loss by inner rate", "Above synchronous"], rows, []).table()


def fade_table(lab: Lab) -> str:
    arms = (DEFAULT, DEFAULT.but({"outer.schedule.fade_momentum": True}))
    rows: list[list[object]] = [
        [seed, *(f"{lab.loss(arm.but(seed=seed)):.3f}" for arm in arms)] for seed in (1, 2, 3)
    ]
    return report.Report(["Seed", "Constant momentum", "Fading"], rows, []).table()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, required=True, help="directory for the data")
    data = parser.parse_args().out.resolve() / "gap/data"

    def train(run: runs.Run) -> runs.Result:
        english.prepare(data, texts, corpus.VOCAB)
        return runs.train(run, data)

    lab = Lab(PUBLISHED, train)
    for name, text in (("gap", table(lab)), ("fade", fade_table(lab))):
        print(text)
        PAGE.write_text(report.with_table(PAGE.read_text("utf-8"), name, text), "utf-8")


if __name__ == "__main__":
    main()
