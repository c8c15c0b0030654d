"""The metrics and tables of a run with fast transfers are those of a plain run."""

import csv
import io
import json
import math
import re
import unittest
from pathlib import Path

import harness

PARTS = 15
# These depend on the clock, or count calls, files and journal records.
OTHER_METRICS = re.compile(
    r"seconds(?!_count)|per_second|bytes|(utilisation|time|mfu)_ratio|grpc_|journal_records|version"
    r"|duplicate|probes|health_findings|run_info|worker_(?!pseudogradient)"
)
OTHER_FIELDS = re.compile(r"second|^time$|bytes|version|digest|opened_because")


def figures(value, path=""):
    """Flattens nested tables."""
    if not isinstance(value, dict | list):
        try:
            return {path: float(value)}
        except (TypeError, ValueError):
            return {path: value}
    flat = {}
    for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
        if not OTHER_FIELDS.search(str(key)):
            flat |= figures(inner, f"{path}/{key}")
    return flat


def lines(done):
    assert (done.returncode, done.stderr) == (0, ""), done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def watched(cluster):
    return lines(cluster.ctl("watch", "--rounds", "--from-start", "--json"))


def settings(transfer):
    return {
        "sync": {"transfer": transfer, "up": "fp16", "down": "fp16"},
        "eval": {"shard": str(Path(harness.data_dir(), "valid.bin")), "every": "1 round"},
    }


def reports(transfer):
    page = f"127.0.0.1:{harness.free_port()}"
    change = settings(transfer) | {"listen": {"metrics": page}}
    with harness.Cluster(rounds=3, change=change) as cluster:
        cluster.start_all()
        cluster.finish()

        def curves():
            return json.loads(harness.get(f"http://{page}/api/history")[1])

        def history(flag):
            return harness.run([harness.CTL, "history", cluster.path("state"), flag])

        # The report waits until the page and the metrics have seen the last record.
        out = cluster.path("report.html")
        cluster.wait(lambda: cluster.ctl("report", "--html", out).returncode == 0, "the report")
        events = cluster.ctl("watch", "--from-start").stdout
        tables = {
            "watch": watched(cluster),
            "events": re.findall(r"round \d+:? (?:open|update|closed)|published,", events),
            "history": lines(history("--json")),
            "csv": list(csv.DictReader(io.StringIO(history("--csv").stdout))),
            "points": [point[1:4] + point[7:] for point in curves()["points"]],
            "workers": {name: curve["losses"] for name, curve in curves()["workers"].items()},
        }
        text = harness.get(f"http://{page}/metrics")[1]
        metrics = re.findall(r"^diloco_coordinator_(.*) (\S+)$", text, re.MULTILINE)
        return figures(tables) | {
            name: float(value) for name, value in metrics if not OTHER_METRICS.search(name)
        }


class Reports(unittest.TestCase):
    def test_a_fast_run_reads_like_a_plain_one(self):
        plain, fast = reports("plain"), reports("fast")
        self.assertEqual(plain.keys(), fast.keys())
        self.assertEqual(fast["fold_seconds_count"], 3)
        self.assertIn('compression_ratio{direction="up"}', fast)
        for name, value in plain.items():
            with self.subTest(name):
                if not isinstance(value, float) or math.isnan(value):
                    self.assertEqual(str(fast[name]), str(value))
                    continue
                # Each part has a header of its own.
                share = 0.03 if "compression" in name else 1e-4
                self.assertAlmostEqual(fast[name], value, delta=share * abs(value))

    def test_watch_starts_at_the_start_of_a_long_run_also_after_a_restart(self):
        rounds = 32
        with harness.Cluster(rounds=rounds, change=settings("fast")) as cluster:
            cluster.start_all()
            cluster.finish()
            status, rows = cluster.status(), watched(cluster)
            self.assertEqual(
                [(row["round"], row["version"], row["updates"], row["tokens"]) for row in rows],
                [(n, n * PARTS, 2, status["folded_tokens"] / rounds) for n in range(1, rounds + 1)],
            )
            # Only the journal still has the first round, and it records no traffic.
            self.assertIsNotNone(rows[0]["eval_loss"])
            self.assertIsNone(rows[0]["bytes_up"])
            most = max(row["bytes_up"] or 0 for row in rows)
            self.assertAlmostEqual(most * rounds / status["bytes_received"], 1, delta=0.5)

            cluster.coordinator.kill()
            cluster.start_coordinator()
            self.assertEqual(figures(watched(cluster)), figures(rows))

            # Without the journal, the table begins at a whole round and says so.
            cluster.coordinator.kill()
            cluster.start_coordinator()
            Path(cluster.path("state", "journal-000001.log")).rename(cluster.path("away"))
            done = cluster.ctl("watch", "--rounds", "--from-start", "--json")
            self.assertRegex(done.stderr, r"events 1 to \d+ are no longer kept")
            recent = [json.loads(line) for line in done.stdout.splitlines()]
            self.assertEqual(figures(recent), figures(rows[-len(recent) :]))

    def test_watch_reads_past_an_end_that_a_rollback_undid(self):
        with harness.Cluster(workers=1, rounds=3, change=settings("fast")) as cluster:
            cluster.start_all()
            cluster.finish()
            cluster.coordinator.terminate()
            cluster.ctl("rollback", cluster.path("state"), "--to", str(PARTS)).check_returncode()
            cluster.start_all()
            done = cluster.ctl("watch", "--rounds", "--from-start", "--json")
            self.assertIn("the run was rolled back or restored here", done.stderr)
            versions = [json.loads(line)["version"] for line in done.stdout.splitlines()]
            self.assertEqual(versions, [n * PARTS for n in (1, 2, 3, 2, 3)])


if __name__ == "__main__":
    harness.main()
