#!/usr/bin/env python3
"""Compares the rate of `config init` for a new small model with half and twice that rate.

It exits with 1 if either is 2% better in any run.
"""

import argparse
import dataclasses
import itertools
from pathlib import Path

import scaled
from daemons import Json
from report import Report
from scaled import Results, Toy

PUBLISHED = Path(__file__).with_suffix(".jsonl")
PARAMETERS = min(scaled.WIDTHS)
# The steps, the batch and the sequence that give 20, 100 and 500 rounds.
LENGTHS = ((240, 256, 128), (1200, 256, 128), (12_500, 64, 32))
TOLERANCE = 0.02


def compare(results: Results) -> tuple[Report, float]:
    """Returns the table, and the largest gain of another rate."""
    rows: list[list[object]] = []
    gains = []
    for (steps, batch, sequence), sites, overlap in itertools.product(
        LENGTHS, (1, 2, 8), (0, "75%")
    ):
        flags = {"batch-tokens": batch, "seq-len": sequence}
        change: Json = {"sync": {"overlap": overlap}}
        toy = Toy(PARAMETERS, sites * steps * batch, sites, None, flags, change, text="valid")
        own = results.of(toy)
        rows.append([own["rounds"], sites, overlap, f"{own['rate']:g}", own["loss"]])
        for factor in (0.5, 2):
            rate = {"train": {"optimizer": {"lr": factor * own["rate"]}}}
            other = results.of(dataclasses.replace(toy, change=change | rate))
            gains.append(1 - other["loss"] / own["loss"])
            rows[-1].append(f"{-gains[-1]:+.1%}")
    header = ["Rounds", "Sites", "Overlap", "Rate", "Loss", "Half the rate", "Twice the rate"]
    return Report(header, rows, []), max(gains)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, help="train what has no result, with data in here")
    report, gain = compare(Results(PUBLISHED, parser.parse_args().out))
    print(report.table())
    raise SystemExit(gain >= TOLERANCE)


if __name__ == "__main__":
    main()
