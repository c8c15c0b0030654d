#!/usr/bin/env python3
"""Redraws the studies' tables and plots from the recorded runs. It trains nothing."""

import argparse
import math
import statistics
from pathlib import Path
from typing import NoReturn

import headline
import papers
import pretrained
import programs
import rates
import reproduce
import speed_up
from daemons import Json
from lab import Lab
from report import Report, with_table
from runs import Run
from scaled import Results
from study import rate_of

PAGE, README = programs.ROOT / "docs/results.md", programs.ROOT / "README.md"
HERE = Path(__file__).resolve().parent
HEADLINE = headline.Headline(Path(), headline.Headline.published())
PRETRAINED = pretrained.Pretrained(Path(), pretrained.Pretrained.published())
SPEED_UP = speed_up.Study(Results(speed_up.PUBLISHED))
SMALL, TINY = "133,000", "43,000"  # The parameters of the models in runs.SIZES.
Rows = list[list[object]]


def unrecorded(run: Run) -> NoReturn:
    raise SystemExit(f"{run} has no result; train it with reproduce.py --publish")


LAB = Lab(reproduce.PUBLISHED, unrecorded)


def change(run: Run, baseline: Run) -> str:
    return f"{LAB.loss(run) / LAB.loss(baseline) - 1:+.1%}"


def link(text: str, section: str) -> str:
    return f"[{text}](#{section})"


def verdict(gap: str) -> str:
    """A claim to match a baseline fails at any loss above it."""
    return "Not reached: " if float(gap.removesuffix("%")) > 0 else ""


def mean_above(method: str, baseline: str, interval: int) -> str:
    return f"{statistics.mean(papers.above(LAB, method, baseline, interval)):+.1%}"


def main_claims(records: list[Json]) -> Rows:
    eight = headline.best_of_each_arm(records)[headline.EIGHT]
    syncs, _, saving = headline.traffic(eight)
    gap, steps = headline.gap(eight, records), eight["run"]["steps"]
    fewer_bytes = (
        f"{verdict(gap)}[{gap}](studies.md#pretraining) with `spectral`, which sends {saving} "
        f"times fewer bytes than fp32 gradients in {steps // syncs} times fewer syncs"
    )
    large_batch, alone = (
        f"{link(mean_above(papers.PAPER_OUTER, baseline, 500), 'the-papers-protocol')} with the "
        f"paper's outer step, and {mean_above(papers.SPECTRAL, baseline, 500)} with `spectral`"
        for baseline in (papers.SYNCHRONOUS, papers.ALONE)
    )
    plain, spectral = (
        mean_above(method, papers.SYNCHRONOUS, 50) for method in (papers.DILOCO, papers.SPECTRAL)
    )
    large_batch = verdict(mean_above(papers.PAPER_OUTER, papers.SYNCHRONOUS, 500)) + large_batch
    frequent = verdict(plain) + link(plain, "eight-simulated-workers")
    frequent += f" with the paper's settings, and {spectral} with `spectral`"
    claim = "Eight workers match synchronous training with 500 times fewer syncs (H = 500)"
    size, seeds = f"{eight['parameters'] / 1e6:.2f} M", len(papers.SEEDS)
    return [
        [claim, large_batch, TINY, seeds],
        ["The same with 50 times fewer syncs", frequent, SMALL, seeds],
        ["The same from random weights, with 500 times fewer bytes", fewer_bytes, size, 1],
        ["At H = 500, eight workers beat one that takes as many steps", alone, TINY, seeds],
    ]


def robustness_claims() -> Rows:
    run = papers.tuned(LAB)
    coupled = papers.FAST_SMALL.but(papers.COUPLED)
    doublings = ", ".join(change(run.but(workers=2 * k), run.but(workers=k)) for k in (2, 4))
    plain, tuned = (change(iid.but(shards="kind"), iid) for iid in (run, coupled))
    texts = f"{link(plain, 'non-iid-shards')}, or {tuned} if tuned and with `coupled_head`"
    constant, *changing = papers.pools().values()
    pool = link(change(max(changing, key=LAB.loss), constant), "a-changing-pool")
    none, tenth, half = (run.but(flags={"drop": share}) for share in (0, 0.1, 0.5))
    drops = f"{link(change(half, none), 'dropped-updates')}, or {change(tenth, none)} for a tenth"
    workers = f"{link(doublings, 'number-of-workers')} for the doublings from two to eight"
    return [
        ["More workers help", workers, SMALL, 1],
        ["Different text on each worker costs nothing", verdict(plain) + texts, SMALL, 1],
        ["Workers may join and leave", f"At most {pool} at equal compute", TINY, 1],
        ["Dropping half of the updates costs little", f"Not reached: {drops}", SMALL, 1],
    ]


def claims(records: list[Json]) -> Report:
    run = papers.tuned(LAB)
    fp16 = link(change(run, run.but({"sync.up": "fp32"})), "fp16-updates")
    # This benchmark keeps no raw results.
    busy = "[92%](../bench/README.md#utilisation), with padded steps on a link that allows 93%"
    rows: Rows = [
        ["**DiLoCo** (arXiv 2311.08105)", "", "", ""],
        *main_claims(records),
        *robustness_claims(),
        ["**OpenDiLoCo** (arXiv 2407.07852)", "", "", ""],
        ["fp16 updates cost nothing", fp16, SMALL, 1],
        ["Distant workers compute for 90 to 95% of the time", busy, "0.6 M", ""],
        ["The method scales to a billion parameters", "Not trained", "", ""],
    ]
    return Report(["Claim", "Our result", "Parameters", "Seeds"], rows, [])


def pretraining(records: list[Json]) -> Report:
    columns = ["Batch", "H", "Inner rate", "Loss", "Perplexity", "MB per worker"]
    columns += ["Times fewer bytes", "Syncs", "Trials"]
    rows: Rows = []
    for arm, record in headline.best_of_each_arm(records).items():
        settings, loss = record["settings"], headline.loss_of(record)
        syncs, count, saving = headline.traffic(record)
        cells = {
            "Batch": f"{settings['train']['batch_tokens']:,}",
            "H": settings["sync"]["interval"] if record["run"]["workers"] > 1 else "",
            "Inner rate": rate_of(record),
            "Loss": f"{loss:.3f} ({headline.gap(record, records)})",
            "Perplexity": f"{math.exp(loss):.1f}",
            "Syncs": f"{syncs:,}",
            "MB per worker": f"{count / 1e6:,.0f}",
            "Times fewer bytes": saving,
            "Trials": len(headline.trials_of(records, arm)),
        }
        rows.append([headline.TITLES[arm], *(cells[column] for column in columns)])
    return Report(["Run", *columns], rows, [])


def pages() -> dict[Path, str]:
    """Returns the text of each page, with tables of the recorded results."""
    records = HEADLINE.records()
    if missing := {headline.BASELINE, headline.EIGHT} - set(headline.best_of_each_arm(records)):
        raise SystemExit(f"first train with headline.py --only {' '.join(sorted(missing))}")
    texts: dict[Path, str] = {}
    for page, name, report in (
        (PAGE, "speed-up", SPEED_UP.headline()),
        (HERE / "speed_up.md", "speed-up-small", SPEED_UP.details(speed_up.SMALL)),
        (HERE / "speed_up.md", "speed-up-larger", SPEED_UP.details(speed_up.LARGER)),
        (HERE / "defaults.md", "rates", rates.compare(Results(rates.PUBLISHED))[0]),
        (HERE / "papers.md", "claims", claims(records)),
        (HERE / "studies.md", "pretraining", pretraining(records)),
    ):
        text = texts.get(page) or page.read_text("utf-8")
        texts[page] = with_table(text, name, report.table())
    return texts


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    for page, text in pages().items():
        page.write_text(text, "utf-8")
    SPEED_UP.headline().plot(PAGE.with_name("images") / "speed-up.svg")
    HEADLINE.draw()
    PRETRAINED.draw()


if __name__ == "__main__":
    main()
