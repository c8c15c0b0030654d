#!/usr/bin/env python3
"""Writes the saved figures of link_bench.py into the manual, as a table and as an SVG for light and
dark backgrounds."""

import argparse
import importlib.util
import sys
from pathlib import Path

import link_results

sys.path.append(str(Path(__file__).resolve().parents[1] / "experiments"))
from report import Report, with_table

DOCS = Path(__file__).resolve().parents[2] / "docs"
PAGE, PLOT = DOCS / "results.md", DOCS / "images/sync-time.svg"
CASE = {"sites": 4, "site_mbit": 50, "round_trip_ms": 100}
# This grey has about the same contrast with white as with GitHub's dark background.
INK = "#757d87"
BLUE, ORANGE, PURPLE = "#2f81f7", "#c96a15", "#a065e8"
# The label and colour of each system and coordinator's rate.
BARS = {
    ("torchft", 0): ("torchft, fp32", PURPLE),
    ("gloo", 0): ("Gloo all-reduce, fp16", ORANGE),
    ("ours-fp16", 500): ("This project, fp16", BLUE),
    ("ours", 500): ("This project, 4 bits", BLUE),
}
PANELS = {0: "No packet loss", 0.1: "0.1% packet loss"}
STYLE = {
    "font.size": 11,
    "svg.hashsalt": "diloco",
    "svg.fonttype": "none",
    "font.sans-serif": ["Helvetica", "Arial", "DejaVu Sans"],
    **{f"axes.spines.{side}": False for side in ("top", "right", "left")},
    **dict.fromkeys(
        ("text.color", "axes.labelcolor", "axes.edgecolor", "xtick.color", "ytick.color"), INK
    ),
}


def draw_panel(axes, rows, loss_percent):
    """Each system gets its best congestion control."""
    for (system, coordinator), (label, colour) in BARS.items():
        case = CASE | dict(system=system, coordinator_mbit=coordinator, loss_percent=loss_percent)
        times = [row["seconds"] for row in rows.values() if case.items() <= row.items()]
        if not times:
            raise SystemExit(f"no figures for '{label}' at {loss_percent}% loss: run link_bench.py")
        axes.bar_label(axes.barh(label, min(times), color=colour), fmt="%.1f s", padding=4)
    axes.set(title=PANELS[loss_percent], xlabel="Seconds (lower is better)", xmargin=0.2)
    axes.tick_params(length=0)


def draw(rows, path):
    import matplotlib
    from matplotlib.figure import Figure

    with matplotlib.rc_context(STYLE):
        figure = Figure(figsize=(8.5, 3), layout="constrained")
        panels = figure.subplots(1, len(PANELS), sharex=True, sharey=True)
        for axes, loss_percent in zip(panels, PANELS, strict=True):
            draw_panel(axes, rows, loss_percent)
        title = "One sync of 10 M parameters: {sites} sites, {site_mbit} Mbit/s, {round_trip_ms} ms"
        figure.suptitle(title.format(**CASE), weight=700)
        figure.savefig(path, transparent=True, metadata={"Date": None})


def page(rows):
    table = Report(*link_results.table(rows), []).table()
    return with_table(PAGE.read_text("utf-8"), "links", table)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.parse_args()
    if not importlib.util.find_spec("matplotlib"):
        parser.error("matplotlib is missing: see tests/bench/README.md")
    rows = link_results.load()
    draw(rows, PLOT)
    PAGE.write_text(page(rows), "utf-8")


if __name__ == "__main__":
    main()
