"""One real run, watched by a real Prometheus and a real browser from its start to a rollback."""

import csv
import io
import json
import math
import re
import signal
import subprocess
import tempfile
import unittest
import urllib.request
from pathlib import Path

import harness
import yaml
from browser import Browser
from prometheus_server import Prometheus
from security_test import SecureCluster
from selenium.webdriver import ActionChains
from staged_run import write_text
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

DEPLOY = Path(harness.ROOT, "deploy")
JSON_LOGS = ("--log-format", "json")
# An operator's reason that looks like a formula, markup and a template field.
REASON = '=1+1, "caf\u00e9" </script><b id=bold>{{script}}</b> <!--'
VERSION, TIME, TRAIN_LOSS, EVAL_LOSS = 0, 4, 7, 8  # Columns of the history's points.


def dashboard_queries():
    for path in sorted((DEPLOY / "grafana/dashboards").iterdir()):
        board = json.loads(path.read_text())
        for panel in board["panels"]:
            yield from (target["expr"] for target in panel.get("targets", []))
        for variable in board["templating"]["list"]:
            for form in (r"label_values\((.*), \w+\)", r"query_result\((.*)\)"):
                if match := re.fullmatch(form, variable["query"]):
                    yield match[1]


def series_in_alerts():
    rules = yaml.safe_load((DEPLOY / "prometheus/alerts.yml").read_text())["groups"][0]["rules"]
    selector = r"(?:[\w:]*(?:diloco|process)_[\w:]+|\bup)(?:\{.*?\})?"
    return {name for rule in rules for name in re.findall(selector, rule["expr"])}


def losses(points):
    return [(point[VERSION], point[TRAIN_LOSS], point[EVAL_LOSS]) for point in points]


class Monitoring(unittest.TestCase):
    def test_watch_a_run(self):
        self.address = f"127.0.0.1:{harness.free_port()}"
        valid = Path(harness.data_dir(), "valid.bin")
        verses = Path(self.enterContext(tempfile.TemporaryDirectory()), "verses.bin")
        write_text(verses, 32)
        settings = {
            "eval": {"shard": valid, "sets": {"verses": verses}, "every": "2 rounds"},
            "listen": {"metrics": self.address},
            "keep": {"last": 1000},
            "join": {"lease": "20m"},
        }
        self.cluster = self.enterContext(SecureCluster(rounds=10000, change=settings))
        self.state = self.cluster.path("state")
        self.cluster.start_coordinator(flags=JSON_LOGS)
        self.prometheus = Prometheus(self.cluster, self.address, "1s")
        self.page = Browser(self.cluster)

        self.check_before_the_first_round()
        self.start_workers()
        self.check_page_follows_the_run()
        self.check_metrics()
        self.check_killed_worker_is_named()
        self.check_every_query_returns_data()
        self.check_operator_text_stays_text()
        self.check_controls_and_phone_width()
        self.finish()
        self.check_bytes_saved_agree_with_the_report()
        self.check_json_logs()
        self.check_history_survives_restarts()
        self.check_exports()
        self.check_bad_flags()
        self.check_report()
        self.assertEqual(self.cluster.coordinator.terminate(), 0)
        self.check_report("--state", self.state)
        self.check_rollback_cuts_the_curves()
        self.check_a_fork_whose_sets_change()
        self.check_small_charts_label_more_than_zero()

    def ctl(self, *arguments):
        done = self.cluster.ctl(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def api(self, path):
        return json.loads(harness.get(f"http://{self.address}/api/{path}")[1])

    def points(self):
        self.cluster.wait(lambda: (self.api("status") or {}).get("history_complete"), "the history")
        return self.api("history")["points"]

    def scrape(self, address=None):
        text = harness.get(f"http://{address or self.address}/metrics")[1]
        done = subprocess.run(
            ["promtool", "check", "metrics"], input=text, text=True, capture_output=True
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        samples = [line.rsplit(" ", 1) for line in text.splitlines() if line[0] != "#"]
        self.assertEqual(len(dict(samples)), len(samples))
        return {name.removeprefix("diloco_coordinator_"): float(value) for name, value in samples}

    def query(self, query):
        variables = {
            "$run": "genesis",
            "$worker": ".+",
            "$__rate_interval": "1m",
            "$__range": "1h",
        }
        query = re.sub(r"\$\w+", lambda name: variables[name[0]], query)
        values = [float(series["value"][1]) for series in self.prometheus.query(query)]
        return list(filter(math.isfinite, values))

    def start_workers(self):
        self.worker_address = f"127.0.0.1:{harness.free_port()}"
        # The slow link keeps the run from using much CPU time.
        for number, metrics in enumerate((self.worker_address, "none")):
            change = {"listen": {"metrics": metrics}, "bulk": {"max_rate": "200KiB/s"}}
            env = {"DILOCO_JOIN_TOKEN": self.cluster.invite(f"worker-{number}")}
            self.cluster.start_worker(number, env, flags=JSON_LOGS, change=change)

    def tiles(self):
        return dict(
            zip(self.page.texts("#tiles dt"), self.page.texts("#tiles .value"), strict=True)
        )

    def check_before_the_first_round(self):
        with urllib.request.urlopen(f"http://{self.address}/") as response:
            policy = response.headers["Content-Security-Policy"]
        self.assertRegex(policy, "^default-src 'none'; script-src 'sha256-[^ ]+'; style-src 'sha")
        self.assertNotIn("unsafe", policy)
        self.page.driver.get(f"http://{self.address}/")
        self.page.wait_text("#headline", "Waiting for workers: 0 of 2 ready.")
        self.assertEqual(self.page.texts("#run"), ["genesis"])
        metrics = self.scrape()
        self.assertEqual(metrics["progress_ratio"], 0)
        for unknown in ("eval_loss", "train_loss", "remaining_seconds", "utilisation_ratio"):
            self.assertNotIn(unknown, metrics)

    def check_page_follows_the_run(self):
        # By then the loss on the verses, which nobody trains on, is worse than a guess.
        self.cluster.wait_version(10)
        self.page.wait_text("#tiles", "Evaluation loss")
        self.page.wait_text("#headline", "is under way on")
        self.assertCountEqual(self.page.texts("#workers td:first-child"), ["worker-0", "worker-1"])
        for canvas, color in (("#loss", "training"), ("#loss", "eval"), ("#lanes", "transfer")):
            self.wait_painted(canvas, color)
        self.page.wait_text("#loss .keys", "verses")
        self.page.wait_text("#lr .legend", "e-")
        curves = "[...document.querySelectorAll('td polyline')].map((c) => c.points.length > 1)"
        self.cluster.wait(lambda: self.page.evaluate(curves) == [True, True], "the loss curves")
        self.assertNotRegex(self.page.texts("main")[0], "NaN|undefined|null")
        self.page.wait_text("#tiles", f"Sync interval{harness.INTERVAL} steps")
        self.page.wait_text("#tiles", "less than per-step fp32 all-reduce")

    def wait_painted(self, where, color):
        self.cluster.wait(
            lambda: self.page.painted(f"{where} canvas", color), f"{color} in {where}", pause=0.5
        )

    def check_metrics(self):
        run, own = self.scrape(), self.scrape(self.worker_address)
        worker = '{worker="worker-0"}'
        self.assertGreater(run[f"worker_loss{worker}"], 0)
        self.assertGreater(own["diloco_worker_train_loss"], 0)
        self.assertGreater(own["diloco_worker_step_duration_seconds_sum"], 0)
        self.assertAlmostEqual(run['compression_ratio{direction="up"}'], 2, delta=0.02)  # fp16
        for metrics in (run, own):
            self.assertGreater(metrics["process_resident_memory_bytes"], 1e6)

    def holds_up_a_round(self, worker):
        """Stops the worker, and lets it continue if the next round opens without it."""

        def is_left_out(status):
            return "without worker-1" in status["rounds"][0].get("opened_because", "")

        self.cluster.wait_status(lambda status: not is_left_out(status), "both workers train")
        worker.freeze()
        self.cluster.wait(
            lambda: (
                is_left_out(self.cluster.status())
                or "worker-1, which has not responded" in self.api("status")["headline"]
            ),
            "the coordinator notices the silence",
            pause=0.5,
        )
        if not is_left_out(self.cluster.status()):
            return True
        worker.signal(signal.SIGCONT)
        return False

    def check_killed_worker_is_named(self):
        worker = self.cluster.workers.pop(1)
        self.cluster.wait(lambda: self.holds_up_a_round(worker), "a round waits for worker-1")
        worker.kill()
        self.page.wait_text("#headline", "is waiting for worker-1, which has not responded for")
        self.assertIn("warning", self.page.find("#banner").get_attribute("class"))
        self.assertRegex(self.page.texts("#workers tbody tr")[0], "^worker-1Silent for")
        self.wait_painted("#lanes", "unreachable")
        down = 'diloco_coordinator_worker_up{worker="worker-1"} == 0'
        self.cluster.wait(lambda: self.query(down), "Prometheus sees the silence", pause=0.5)

    def check_every_query_returns_data(self):
        queries = [*dashboard_queries(), *series_in_alerts()]
        only_with_store = r"diloco_coordinator_(leader|standby_|aggregators|tasks_)|_store_|^run:"
        queries = [query for query in queries if not re.search(only_with_store, query)]
        # This series exists only during a wait, which text_sources_test.py brings about.
        queries.remove("diloco_coordinator_workers_awaiting_text")
        # These need a site with private text, so site_losses_test.py runs them.
        queries = [query for query in queries if "site_validation_loss" not in query]
        self.assertGreater(len(queries), 50)
        for query in queries:
            self.cluster.wait(lambda query=query: self.query(query), query, pause=0.5)
        rules = json.loads(harness.get(f"http://{self.prometheus.address}/api/v1/rules")[1])
        health = {rule["health"] for group in rules["data"]["groups"] for rule in group["rules"]}
        self.assertEqual(health, {"ok"})
        self.prometheus.process.kill()

    def check_operator_text_stays_text(self):
        self.ctl("pause", "--reason", REASON)
        self.ctl("evict", "worker-1", "--reason", REASON)
        self.ctl("set", "outer.lr", "0.6", "--reason", REASON)
        report = Path(self.cluster.path("at-once.html"))
        self.ctl("report", "--html", report)
        self.assertTrue("outer.lr from" in report.read_text(), "the report lags behind the run")
        self.page.wait_text("#headline", f"Paused: {REASON}")
        self.page.wait_text("#events", f"worker-1 was evicted: {REASON}")
        self.assertEqual(self.page.texts("#bold"), [])
        self.assertEqual([name for name in self.scrape() if re.search("worker-1|bold", name)], [])

    def check_controls_and_phone_width(self):
        page = self.page
        page.find("#theme").click()
        page.wait_text("#theme", "Light theme")
        self.assertEqual(page.evaluate("getComputedStyle(document.body).colorScheme"), "dark")
        self.wait_painted("#loss", "training")
        plot = page.find("#loss .plot")
        ActionChains(page.driver, duration=0).drag_and_drop_by_offset(plot, 200, 0).perform()
        self.assertNotIn("0", page.texts("#norm .dygraph-axis-label-x"))
        ActionChains(page.driver, duration=0).double_click(page.find("#norm .plot")).perform()
        self.assertIn("0", page.texts("#norm .dygraph-axis-label-x"))
        page.find("#range button:last-child").click()
        self.assertNotIn("0", page.texts("#norm .dygraph-axis-label-x"))
        for _ in range(2):
            page.find("#workers th button").click()
        self.assertEqual(page.texts("#workers td:first-child"), ["worker-1", "worker-0"])
        page.resize(360, 740)
        self.cluster.wait(
            lambda: page.evaluate("document.documentElement.scrollWidth") == 360, "the page fits"
        )
        self.assertEqual(page.problems(), [])

    def finish(self):
        last = int(self.cluster.status()["rounds"][0]["version"]) + 2
        self.ctl("stop", "--after-round", str(last))
        self.ctl("resume")
        self.cluster.finish()
        self.page.wait_text("#headline", "The run has finished")
        self.rounds = list(map(json.loads, self.ctl("history", self.state, "--json").splitlines()))
        self.eval_loss = self.cluster.status()["eval"]["loss"]
        for point, record in zip(self.points()[1:], self.rounds, strict=True):
            self.assertAlmostEqual(point[TRAIN_LOSS], record["loss"], places=5)

    def check_bytes_saved_agree_with_the_report(self) -> None:
        report = json.loads(self.ctl("report", "--json"))
        expected = {
            "bytes": report["bytes_sent"] + report["bytes_received"],
            "synchronous_bytes": 2 * report["synchronous_bytes_sent"],
        }
        self.cluster.wait(lambda: self.api("status")["traffic"] == expected, "the report's bytes")
        self.page.wait_text("#tiles.summary", "Bytes saved")

    def check_json_logs(self):
        for process, field in (
            (self.cluster.coordinator, ("run", "genesis")),
            (self.cluster.workers[0], ("worker", "worker-0")),
        ):
            entries = [json.loads(line) for line in process.log().splitlines()]
            self.assertTrue(any(field in entry["fields"].items() for entry in entries))

    def check_history_survives_restarts(self):
        points, timeline = self.points(), self.api("timeline/0")
        self.assertEqual(self.cluster.coordinator.terminate(), 0)
        self.page.wait_text("#headline", "The coordinator has stopped")
        file = Path(self.state, "history.json")
        saved = file.read_bytes()

        file.write_bytes(saved[: len(saved) // 2])
        self.cluster.start_coordinator()
        self.assertEqual(losses(self.points()), losses(points))
        self.assertIn("unusable history file", self.cluster.coordinator.log())
        self.cluster.coordinator.kill()

        file.write_bytes(saved)
        self.cluster.start_coordinator()
        self.assertEqual((self.points(), self.api("timeline/0")), (points, timeline))
        # A start is in the event stream, and so has a time. The journal alone has none.
        self.assertIsNotNone(self.api("history")["events"][-1]["time"])
        self.page.wait_text("#events", "Coordinator restarted")
        self.page.driver.get("about:blank")
        self.assertEqual([text for text in self.page.problems() if "net::ERR_" not in text], [])

    def check_exports(self):
        rows = list(csv.DictReader(io.StringIO(self.ctl("history", self.state, "--csv"))))
        self.assertIn(f"'{REASON}: outer.lr=0.6", [row["settings_changed"] for row in rows])
        self.assertEqual(rows[0]["eval_loss"], "")
        logs = self.cluster.path("logs", "run")
        for _ in range(2):
            self.ctl("history", self.state, "--tensorboard", logs)
        board = EventAccumulator(logs).Reload()
        self.assertAlmostEqual(board.Scalars("eval_loss")[-1].value, self.eval_loss, places=5)
        for record, row, event, point in zip(
            self.rounds, rows, board.Scalars("train_loss"), self.points()[1:], strict=True
        ):
            self.assertEqual({int(row["tokens"]), event.step}, {record["folded_tokens"]})
            self.assertAlmostEqual(float(row["train_loss"]), record["loss"], places=7)
            self.assertAlmostEqual(event.value, record["loss"], places=5)
            self.assertEqual(event.wall_time, point[TIME])

    def check_bad_flags(self):
        out, missing = self.cluster.path("out.html"), self.cluster.path("missing")
        for arguments, message in (
            (("history", self.state, "--csv", "--json"), "choose one of"),
            (("report", "--state", self.state), "needs --html"),
            (("report", "--html", out, "--state", missing), missing),
            (("report", "--html", f"{missing}/out.html"), "cannot write the report"),
        ):
            done = self.cluster.ctl(*arguments)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(message, done.stderr)
        self.assertFalse(Path(out).exists())

    def check_report(self, *source):
        report = Path(self.cluster.path(f"report-{len(source)}.html"))
        self.ctl("report", "--html", report, *source)
        self.page.driver.get(report.as_uri())
        self.page.wait_text("#events", REASON)
        self.assertAlmostEqual(float(self.tiles()["Evaluation loss"]), self.eval_loss, delta=1e-3)
        self.wait_painted("#loss", "eval")
        self.wait_painted("#loss", "set-0")
        self.wait_painted("#lanes", "unreachable")
        self.assertEqual(self.page.texts("#bold"), [])
        self.assertEqual(self.page.evaluate("performance.getEntriesByType('resource')"), [])
        self.assertEqual(self.page.problems(), [])

    def show_points(self, points: list[list[object]]) -> None:
        """Has the live page receive these points as the run's history."""
        self.page.driver.execute_script(
            """const [history, status] = arguments;
            const real = window.fetch;
            const given = { 'api/history': history, 'api/status': status };
            window.fetch = async (url) => given[url] ? Response.json(given[url]) : real(url);""",
            self.api("history") | {"points": points},
            self.api("status") | {"history_revision": -1},
        )

    def check_a_fork_whose_sets_change(self) -> None:
        many = {f"site-{number:02}": 4 + number / 8 for number in range(15)}
        sets = [[], [{"old": 3.5}], [{"old": 3.25, **many}], [{"constructor": None, **many}]]
        points = [
            [version, 0, version, 9000 + 100 * version, None, 1, 100, 2, 3, 1, 0.1, *own]
            for version, own in enumerate(sets)
        ]
        self.page.driver.get(f"http://{self.address}/")
        self.page.wait_text("#loss .keys", "verses")
        self.show_points(points)
        self.page.wait_text("#loss .keys", "site-14")
        latest = [f"{name} {loss:.3f}" for name, loss in many.items()]
        *finite, other = self.page.texts("#loss .keys .key")
        self.assertEqual(
            finite, ["Training 2.000", "Evaluation 3.000", "old (removed) 3.250", *latest]
        )
        self.assertRegex(other, r"^constructor \W$")
        self.wait_painted("#loss", "set-7")
        self.assertEqual(self.page.texts("#loss .dygraph-axis-label-x")[0].lower(), "9k")
        self.show_points(points[:1])
        self.cluster.wait(lambda: len(self.page.texts("#loss .key")) == 2, "the sets are gone")
        self.assertEqual(self.page.problems(), [])

    def check_small_charts_label_more_than_zero(self) -> None:
        self.page.resize(1280, 1000)
        for value in (1.3, 1.7, 4.4, 8.8):
            figures = [1000 * value, 2, 3, value, value / 1000]
            self.show_points([[n, 0, n, 100 * n, None, 1, *figures] for n in range(3)])
            self.page.wait_text("#norm .legend", f"Last round: {value}")
            for chart in ("#throughput", "#norm", "#lr"):
                labels = self.page.texts(f"{chart} .dygraph-axis-label-y")
                self.assertEqual(labels[0], "0")
                self.assertIn(len(labels), (2, 3, 4), f"{chart} at {value}")

    def check_rollback_cuts_the_curves(self):
        self.ctl("rollback", self.state, "--to", "4")
        self.cluster.start_coordinator()
        self.assertEqual([point[VERSION] for point in self.points()], [0, 1, 2, 3, 4])


if __name__ == "__main__":
    harness.main()
