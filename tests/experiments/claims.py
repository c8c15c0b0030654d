#!/usr/bin/env python3
"""Redraws the tables and the plot of docs/results.md from the recorded runs. It trains nothing."""

import argparse
import math
import statistics
from pathlib import Path
from typing import NoReturn

import headline
import papers
import pretrained
import programs
import reproduce
from daemons import Json
from lab import Lab
from report import Report, with_table
from runs import Run
from study import rate_of

PAGE, README = programs.ROOT / "docs/results.md", programs.ROOT / "README.md"
HEADLINE = headline.Headline(Path(), headline.Headline.published())
PRETRAINED = pretrained.Pretrained(Path(), pretrained.Pretrained.published())
SMALL, TINY = "133,000", "43,000"  # The parameters of the models in runs.SIZES.
Rows = list[list[object]]


def unrecorded(run: Run) -> NoReturn:
    raise SystemExit(f"{run} has no result; train it with reproduce.py --publish")


LAB = Lab(reproduce.PUBLISHED, unrecorded)


def first_finals(records: list[Json]) -> dict[str, Json]:
    """Returns each arm's first whole run. Later rates and seeds are in the study's own table."""
    finals: dict[str, Json] = {}
    for record in records:
        if "valid" in record["losses"]:
            finals.setdefault(record["run"]["arm"], record)
    return finals


def change(run: Run, baseline: Run, seeds: tuple[int, ...] = (1,)) -> str:
    ratios = (LAB.loss(run.but(seed=seed)) / LAB.loss(baseline.but(seed=seed)) for seed in seeds)
    return f"{statistics.mean(ratios) - 1:+.1%}"


def link(text: str, section: str) -> str:
    return f"[{text}](../tests/experiments/tables.md#{section})"


def against_synchronous(interval: int) -> str:
    baseline = papers.tuned(LAB, papers.SYNCHRONOUS, interval)
    plain, spectral = (
        change(papers.tuned(LAB, method, interval), baseline, papers.SEEDS[interval])
        for method in (papers.DILOCO, papers.SPECTRAL)
    )
    section = "eight-simulated-workers"
    return f"{link(plain, section)} with the paper's settings, and {spectral} with `spectral`"


def main_claims(finals: dict[str, Json]) -> Rows:
    eight, alone = finals[headline.EIGHT], finals[headline.ALONE]
    size = f"{eight['parameters'] / 1e6:.2f} M"
    syncs, _, saving = headline.traffic(eight)
    result = (
        f"[{headline.gap(eight, list(finals.values()))}](#pretraining) with `spectral`, for "
        f"{saving} times fewer bytes and {eight['run']['steps'] / syncs:.0f} times fewer syncs"
    )
    gain = f"[{eight['losses']['valid'] / alone['losses']['valid'] - 1:+.1%}](#pretraining)"
    rare = f"Not reached: {against_synchronous(500)}"
    claim = "Eight workers match synchronous training with 500 times less communication"
    return [
        [claim, f"Not reached: {result}", size, 1],
        ["The same with 500 times fewer syncs, as in the paper", rare, TINY, 1],
        ["The same with 50 times fewer syncs", against_synchronous(50), SMALL, 3],
        ["Eight workers beat one that takes as many steps", f"{gain} with `spectral`", size, 1],
    ]


def robustness_claims() -> Rows:
    run = papers.tuned(LAB)
    coupled = papers.FAST_SMALL.but(papers.COUPLED)
    doublings = ", ".join(change(run.but(workers=2 * k), run.but(workers=k)) for k in (1, 2, 4))
    plain, tuned = (change(iid.but(shards="kind"), iid) for iid in (run, coupled))
    texts = f"{link(plain, 'non-iid-shards')}, or {tuned} if tuned and with `coupled_head`"
    constant, *changing = papers.pools().values()
    pool = link(change(max(changing, key=LAB.loss), constant), "a-changing-pool")
    none, tenth, half = (run.but(flags={"drop": share}) for share in (0, 0.1, 0.5))
    drops = f"{link(change(half, none), 'dropped-updates')}, or {change(tenth, none)} for a tenth"
    workers = f"{link(doublings, 'number-of-workers')} for the doublings from one to eight"
    return [
        ["More workers help", workers, SMALL, 1],
        ["Workers may hold different text", texts, SMALL, 1],
        ["Workers may join and leave", f"At most {pool} at equal compute", TINY, 1],
        ["Dropping half of the updates costs little", f"Not reached: {drops}", SMALL, 1],
    ]


def claims(finals: dict[str, Json]) -> Report:
    run = papers.tuned(LAB)
    fp16 = link(change(run, run.but({"sync.up": "fp32"})), "fp16-updates")
    # This benchmark keeps no raw results.
    busy = "[92%](benchmarks.md#utilisation), with padded steps on an emulated link that allows 93%"
    rows: Rows = [
        ["**DiLoCo** (arXiv 2311.08105)", "", "", ""],
        *main_claims(finals),
        *robustness_claims(),
        ["**OpenDiLoCo** (arXiv 2407.07852)", "", "", ""],
        ["fp16 updates cost nothing", fp16, SMALL, 1],
        ["Distant workers compute for 90 to 95% of the time", busy, "0.6 M", ""],
        ["The method scales to a billion parameters", "Not trained", "", ""],
    ]
    return Report(["Claim", "Our result", "Parameters", "Seeds"], rows, [])


def pretraining(finals: dict[str, Json], *columns: str) -> Report:
    rows: Rows = []
    for arm, record in finals.items():
        run, loss = record["run"], record["losses"]["valid"]
        syncs, count, saving = headline.traffic(record)
        cells = {
            "Batch": f"{run['batch_tokens']:,}",
            "H": run["interval"] if run["workers"] > 1 else "",
            "Inner rate": rate_of(record),
            "Loss": f"{loss:.3f} ({headline.gap(record, list(finals.values()))})",
            "Perplexity": f"{math.exp(loss):.1f}",
            "Syncs": f"{syncs:,}",
            "MB per worker": f"{count / 1e6:,.0f}",
            "Times fewer bytes": saving,
        }
        rows.append([headline.TITLES[arm], *(cells[column] for column in columns)])
    return Report(["Run", *columns], rows, [])


def fine_tuning(finals: dict[str, Json]) -> Report:
    before = finals[pretrained.UNTRAINED]["losses"]["unrelated"]
    rows: Rows = []
    for arm, record in finals.items():
        losses = record["losses"]
        forgetting = "" if arm == pretrained.UNTRAINED else f"{losses['unrelated'] - before:+.3f}"
        rows.append([pretrained.TITLES[arm], losses["valid"], forgetting])
    return Report(["Run", "Held-out loss", "Forgetting"], rows, [])


def pages() -> dict[Path, str]:
    """Returns the text of each page, with tables of the recorded results."""
    finals = first_finals(HEADLINE.records())
    if missing := {*headline.SYNCHRONOUS, headline.EIGHT, headline.ALONE} - set(finals):
        raise SystemExit(f"first train with headline.py --only {' '.join(sorted(missing))}")
    texts = {page: page.read_text("utf-8") for page in (PAGE, README)}
    columns = ("Batch", "H", "Inner rate", "Loss", "Perplexity", "Times fewer bytes")
    headlines = {arm: finals[arm] for arm in finals if arm != headline.ALONE}
    for page, name, report in (
        (PAGE, "claims", claims(finals)),
        (PAGE, "pretraining", pretraining(finals, *columns, "MB per worker", "Syncs")),
        (PAGE, "pretrained", fine_tuning(first_finals(PRETRAINED.records()))),
        (README, "pretraining", pretraining(headlines, *columns)),
    ):
        texts[page] = with_table(texts[page], name, report.table())
    return texts


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    for page, text in pages().items():
        page.write_text(text, "utf-8")
    HEADLINE.draw()
    PRETRAINED.draw()


if __name__ == "__main__":
    main()
