"""The saved figures of link_bench.py: a JSON list with one line for each system and case."""

import json
from pathlib import Path

FILE = Path(__file__).with_name("link_results.json")
# A row that does not state its conditions has these.
CONDITIONS = {"loss_percent": 0, "idle_seconds": 0, "congestion": "cubic", "millions": 10}
# A baseline has no coordinator, so its `coordinator_mbit` is 0.
KEY = ("system", "site_mbit", "coordinator_mbit", "round_trip_ms", *CONDITIONS, "sites")


def key_of(row):
    return tuple((CONDITIONS | row)[name] for name in KEY)


def load(path):
    """The rows by their keys."""
    return {key_of(row): row for row in json.loads(path.read_text())} if path.exists() else {}


def save(path, row):
    """Adds a row, in place of an earlier one of the same system and case."""
    rows = load(path) | {key_of(row): row}
    path.write_text("[\n" + ",\n".join(json.dumps(rows[key]) for key in sorted(rows)) + "\n]\n")
