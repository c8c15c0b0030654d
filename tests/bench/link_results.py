"""The saved figures of link_bench.py: a JSON list with one line for each system and case."""

import json
from pathlib import Path

FILE = Path(__file__).with_name("link_results.json")
# A row that does not state its conditions has these.
CONDITIONS = {"loss_percent": 0, "idle_seconds": 0, "congestion": "cubic", "millions": 10}
# A baseline has no coordinator, so its `coordinator_mbit` is 0.
KEY = ("system", "site_mbit", "coordinator_mbit", "round_trip_ms", *CONDITIONS, "sites")
COLUMNS = {
    "ours": "Ours, 4 bits",
    "ours-fp16": "Ours, fp16",
    "gloo": "Gloo all-reduce, fp16",
    "torchft": "torchft",
}


def key_of(row):
    return tuple((CONDITIONS | row)[name] for name in KEY)


def load():
    """The rows by their keys."""
    return {key_of(row): row for row in json.loads(FILE.read_text())}


def save(rows):
    """Replaces the whole file, so that it never mixes invocations."""
    FILE.write_text("[\n" + ",\n".join(map(json.dumps, rows)) + "\n]\n")


def mean_and_range(row):
    digits = 0 if row["seconds"] >= 20 else 1
    figures = row["seconds"], min(row["syncs"]), max(row["syncs"])
    mean, low, high = (f"{seconds:.{digits}f}" for seconds in figures)
    return f"{mean} ({low} to {high})" if len(row["syncs"]) > 1 else mean


def table(rows):
    """Returns the header and the lines of the manual's table, which has every case with a peer."""
    lines = []
    for ours in rows.values():
        if ours["system"] != "ours" or ours["sites"] == 1:
            continue
        loss = f"{ours['loss_percent']:g}%" if ours["loss_percent"] else "None"
        line = [ours["sites"], ours["coordinator_mbit"], f"{loss}, {ours['congestion'].upper()}"]
        for system in COLUMNS:
            coordinator = ours["coordinator_mbit"] if system.startswith("ours") else 0
            row = rows.get(key_of(ours | {"system": system, "coordinator_mbit": coordinator}))
            line.append(mean_and_range(row) if row else "")
        lines.append(line)
    return ["Sites", "Coordinator, Mbit/s", "Packet loss", *COLUMNS.values()], lines
