"""Turns an experiment's results into a Markdown table and a plot."""

import dataclasses
import re
from pathlib import Path


@dataclasses.dataclass(frozen=True)
class Panel:
    title: str
    lines: dict[str, list[tuple[float, float]]]  # By label; each point is (x, y).
    x_label: str = "Inner steps per worker"
    log_x: bool = False
    y_label: str = "Evaluation loss"


@dataclasses.dataclass(frozen=True)
class Report:
    header: list[str]
    rows: list[list[object]]
    panels: list[Panel]

    def table(self) -> str:
        rows = [self.header, ["---"] * len(self.header), *self.rows]
        cells = ([f"{x:.3f}" if isinstance(x, float) else str(x) for x in row] for row in rows)
        return "".join(f"| {' | '.join(row)} |\n" for row in cells)

    def plot(self, file: Path) -> None:
        # Imported here, because training and tables need only the standard library.
        import matplotlib
        from matplotlib.figure import Figure

        count = len(self.panels)
        figure = Figure(figsize=(max(6.5, 4.5 * count), 4.2), layout="constrained")
        for index, panel in enumerate(self.panels, 1):
            axes = figure.add_subplot(1, count, index)
            for label, points in panel.lines.items():
                axes.plot(*zip(*points, strict=True), marker=".", label=label)
            if panel.log_x:
                ticks = sorted({x for points in panel.lines.values() for x, _ in points})
                axes.set_xscale("log", base=2)
                axes.set_xticks(ticks, [f"{tick:g}" for tick in ticks])
            axes.set(title=panel.title, xlabel=panel.x_label, ylabel=panel.y_label)
            axes.spines[["top", "right"]].set_visible(False)
        handles, labels = figure.axes[0].get_legend_handles_labels()  # The same in all panels.
        figure.legend(handles, labels, loc="outside lower center", ncols=count + 1, frameon=False)
        with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "diloco"}):
            figure.savefig(file, metadata={"Date": None})


def with_table(page: str, name: str, table: str) -> str:
    """Replaces the table under the page's `<!-- table: NAME -->` line."""
    marker = f"<!-- table: {name} -->\n\n"
    page, count = re.subn(re.escape(marker) + r"(\|.*\n)*", lambda _: marker + table, page)
    if count != 1:
        raise SystemExit(f"the page must have one line {marker.strip()}, but has {count}")
    return page
