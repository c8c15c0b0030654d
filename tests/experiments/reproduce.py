#!/usr/bin/env python3
"""Repeats the DiLoCo papers' experiments at small scale. Run it again to resume."""

import argparse
import importlib.util
from pathlib import Path

import corpus
import report
import runs
from lab import Lab
from papers import CLAIMS, EXPERIMENTS

PUBLISHED = Path(__file__).with_name("results.jsonl")


def page_of(experiment: str) -> Path:
    return Path(__file__).with_name("papers.md" if experiment in CLAIMS else "defaults.md")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, required=True, help="directory for data and results")
    parser.add_argument("--only", nargs="+", choices=EXPERIMENTS, help="experiments to run")
    parser.add_argument(
        "--publish",
        action="store_true",
        help="use and extend the committed results, and update the tables and plots from them",
    )
    args = parser.parse_args()
    if not importlib.util.find_spec("matplotlib"):
        parser.error("matplotlib is missing: pip install -r tests/experiments/requirements.txt")
    args.out.mkdir(parents=True, exist_ok=True)
    data = args.out.resolve() / "data"

    def train(run: runs.Run) -> runs.Result:
        corpus.prepare(data)
        return runs.train(run, data)

    lab = Lab(PUBLISHED if args.publish else args.out / PUBLISHED.name, train)
    plots = PUBLISHED.parent if args.publish else args.out
    for name in args.only or EXPERIMENTS:
        outcome = EXPERIMENTS[name](lab)
        print(f"## {name}\n\n{outcome.table()}", flush=True)
        if outcome.panels:
            outcome.plot(plots / f"results-{name}.svg")
        if args.publish:
            page = page_of(name)
            text = report.with_table(page.read_text("utf-8"), name, outcome.table())
            page.write_text(text, "utf-8")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        raise SystemExit("interrupted; the same command resumes") from None
