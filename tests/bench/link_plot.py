#!/usr/bin/env python3
"""Draws the saved figures of link_bench.py as an SVG for light and dark backgrounds."""

import argparse
import importlib.util
from pathlib import Path

import link_results

PLOT = Path(__file__).resolve().parents[2] / "docs/images/sync-time.svg"
SITE_MBIT = 50
# This grey has about the same contrast with white as with GitHub's dark background.
INK = "#757d87"
BLUE, ORANGE, PURPLE = "#2f81f7", "#c96a15", "#a065e8"
# The label, colour and line style of each system and coordinator's rate.
LINES = {
    ("torchft", 0): ("torchft, fp32", PURPLE, "-"),
    ("gloo", 0): ("Gloo all-reduce, fp16", ORANGE, "-"),
    ("ours", 50): ("This project, coordinator at 50 Mbit/s", BLUE, "--"),
    ("ours", 500): ("This project, coordinator at 500 Mbit/s", BLUE, "-"),
}
PANELS = {0: "No added delay", 100: "100 ms round trip"}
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


def draw_panel(axes, rows, round_trip_ms):
    ends = []
    for (system, coordinator), (label, colour, dashes) in LINES.items():
        series = system, SITE_MBIT, coordinator, round_trip_ms, *link_results.CONDITIONS.values()
        points = [(key[-1], rows[key]["seconds"]) for key in sorted(rows) if key[:-1] == series]
        if not points:
            raise SystemExit(f"no figures for '{label}' at {round_trip_ms} ms: run link_bench.py")
        axes.plot(*zip(*points, strict=True), dashes, marker="o", color=colour, label=label, lw=2)
        ends.append((*points[-1], colour))
    # The label of a line's last point moves up if it would cover the label below it.
    spacing, height = max(seconds for _, seconds, _ in ends) / 14, 0
    for sites, seconds, colour in sorted(ends, key=lambda end: end[1]):
        height = max(seconds, height + spacing)
        axes.text(sites * 1.06, height, f"{seconds:.1f} s", color=colour, va="center")
    ticks = sorted({row["sites"] for row in rows.values()})
    axes.set_xscale("log", base=2)
    axes.set_xticks(ticks, map(str, ticks))
    axes.set(title=PANELS[round_trip_ms], xlabel="Sites", xlim=(ticks[0] / 1.1, ticks[-1] * 1.3))
    axes.tick_params(length=0)
    axes.grid(axis="y", color=INK, alpha=0.25)


def draw(rows, path):
    import matplotlib
    from matplotlib.figure import Figure

    with matplotlib.rc_context(STYLE):
        figure = Figure(figsize=(8.5, 4.4), layout="constrained")
        panels = figure.subplots(1, len(PANELS), sharey=True)
        for axes, round_trip_ms in zip(panels, PANELS, strict=True):
            draw_panel(axes, rows, round_trip_ms)
        panels[0].set(ylabel="Seconds (lower is better)", ylim=(0, None))
        figure.suptitle(f"One sync of 10 M parameters, each site at {SITE_MBIT} Mbit/s", weight=700)
        legend = panels[0].get_legend_handles_labels()
        figure.legend(*legend, loc="outside lower center", ncols=2, frameon=False, handlelength=4)
        figure.savefig(path, transparent=True, metadata={"Date": None})


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--results", type=Path, default=link_results.FILE)
    parser.add_argument("--out", type=Path, default=PLOT)
    args = parser.parse_args()
    if not importlib.util.find_spec("matplotlib"):
        parser.error("matplotlib is missing: see tests/bench/README.md")
    draw(link_results.load(args.results), args.out)


if __name__ == "__main__":
    main()
