#!/usr/bin/env python3
"""Trains two workers under Prometheus, kills one, and plots the main dashboard's queries."""

import argparse
import json
import sys
import time
import urllib.parse
from pathlib import Path
from typing import Any

import matplotlib
from matplotlib.figure import Figure

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests/e2e"), str(ROOT / "tests/bench")]

import guide  # noqa: E402
import harness  # noqa: E402
from link_plot import INK, STYLE  # noqa: E402

# These are the dashboard's titles, and the legends of the queries to draw from each panel.
PANELS = {
    "Loss": ("training", "evaluation"),
    "Tokens per second": ("achieved",),
    "Workers": ("{{state}}",),
}
# Throughput is averaged over a minute, so each phase lasts longer than that.
PHASE_SECONDS = 100
# The link sets the pace, so that a worker gains nothing from the other's free core.
WORKER = {"bulk": {"max_rate": "64KiB/s"}, "checkpoint": {"every": "30s", "with_update": False}}


def start_prometheus(cluster: harness.Cluster) -> str:
    config = guide.copy_prometheus_files(Path(cluster.dir), cluster.settings["listen"]["metrics"])
    address = f"127.0.0.1:{harness.free_port()}"
    command = [
        "prometheus",
        f"--config.file={config}",
        f"--storage.tsdb.path={config.parent}/data",
        f"--web.listen-address={address}",
    ]
    cluster.wait_log(cluster.start_program(command, "prometheus"), "Server is ready")
    return address


def train(cluster: harness.Cluster) -> float:
    """Trains with both workers, with one, and with both again. Returns the time of the start."""
    cluster.start_coordinator()
    for number in range(2):
        cluster.start_worker(number, change=WORKER)
    cluster.wait_version(1)
    start = time.time()
    time.sleep(PHASE_SECONDS)
    cluster.workers[1].kill()
    time.sleep(PHASE_SECONDS)
    cluster.start_worker(1, change=WORKER)
    time.sleep(PHASE_SECONDS)
    return start


def query(address: str, expression: str, start: float) -> Any:
    span = {"start": start, "end": start + 3 * PHASE_SECONDS, "step": 1}
    form = urllib.parse.urlencode({"query": expression, **span})
    code, text = harness.get(f"http://{address}/api/v1/query_range?{form}")
    if code != 200 or not (series := json.loads(text)["data"]["result"]):
        raise SystemExit(f"Prometheus has no data for {expression}: {text}")
    return series


def draw(address: str, run: str, start: float) -> Figure:
    dashboard = json.loads((ROOT / "deploy/grafana/dashboards/run.json").read_text())
    panels = {panel["title"]: panel for panel in dashboard["panels"]}
    figure = Figure(figsize=(9.5, 3), layout="constrained")
    for axes, (title, legends) in zip(figure.subplots(1, len(PANELS)), PANELS.items(), strict=True):
        queries = {target["legendFormat"]: target["expr"] for target in panels[title]["targets"]}
        for legend in legends:
            expression = queries[legend].replace("$run", run)
            for series in query(address, expression, start):
                seconds = [at - start for at, _ in series["values"]]
                values = [float(value) for _, value in series["values"]]
                axes.plot(seconds, values, label=series["metric"].get("state", legend))
        axes.axvspan(PHASE_SECONDS, 2 * PHASE_SECONDS, color=INK, alpha=0.15, linewidth=0)
        axes.set(title=title, xlabel="Seconds")
        axes.update_datalim([(0, 0)])
        axes.locator_params(integer=True)
        axes.legend(frameon=False, fontsize="small")
    figure.suptitle("One of two workers is dead during the shaded time", weight=700)
    return figure


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, default=ROOT / "docs/images/dashboard.svg")
    args = parser.parse_args()
    settings = {
        "train": {"schedule": {"warmup_tokens": 4096}},
        "eval": {"shard": Path(harness.data_dir(), "valid.bin"), "every": "2 rounds"},
        "sync": {"up": "fp32", "down": "fp32"},
        "join": {"lease": "30s"},
        "listen": {"metrics": f"127.0.0.1:{harness.free_port()}"},
    }
    with harness.Cluster(rounds=1000, change=settings) as cluster, matplotlib.rc_context(STYLE):
        address = start_prometheus(cluster)
        figure = draw(address, cluster.settings["run"]["name"], train(cluster))
        figure.savefig(args.out, transparent=True, metadata={"Date": None})


if __name__ == "__main__":
    main()
