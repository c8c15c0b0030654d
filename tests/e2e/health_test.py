"""What an operator is told of a run that goes wrong, and how it is recovered."""

import array
import http.server
import json
import os
import re
import threading
import unittest
from pathlib import Path
from unittest import mock

import harness
from simulate_test import simulate


class Webhook(http.server.BaseHTTPRequestHandler):
    """Fails the first post, and keeps them all."""

    def do_POST(self):
        posts = self.server.posts
        posts.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(200 if len(posts) > 1 else 500)
        self.end_headers()


class Health(unittest.TestCase):
    def test_divergence_is_in_the_status_the_log_and_the_metrics(self):
        address = f"127.0.0.1:{harness.free_port()}"
        change = {"train": {"optimizer": {"lr": 10}}, "listen": {"metrics": address}}
        with harness.Cluster(workers=1, rounds=7, change=change) as cluster:
            cluster.start_all()
            cluster.finish()
            self.assertEqual([found["kind"] for found in cluster.status()["health"]], ["diverging"])
            self.assertIn("warning   the run is diverging", cluster.ctl("status").stdout)
            self.assertEqual(cluster.coordinator.log().count("health=diverging"), 1)
            metric = 'diloco_coordinator_health_findings{kind="diverging"} 1'
            cluster.wait(lambda: metric in harness.get(f"http://{address}/metrics")[1], metric)
            cluster.coordinator.kill()
            cluster.start_coordinator()
            self.assertEqual(len(cluster.status()["health"]), 1)
            self.assertIn("the run has finished", cluster.coordinator.log())

    def test_a_diverged_run_is_exported_only_by_version(self):
        change = {"train": {"optimizer": {"lr": 10}}, "guard": {"health": "warn"}}
        with harness.Cluster(workers=1, rounds=7, change=change) as cluster:
            cluster.start_all()
            cluster.finish()
            for name, flags in (("live", []), ("offline", ["--config", cluster.write_run_file()])):
                export = ["export", "--out", cluster.path(name), *flags]
                refused = cluster.ctl(*export)
                self.assertNotEqual(refused.returncode, 0)
                self.assertFalse(os.path.exists(cluster.path(name)))
                advice = re.search(r"diverging.*--version (\d+) for the newest", refused.stderr)
                self.assertIsNotNone(advice, refused.stderr)
                cluster.ctl(*export, "--version", advice[1]).check_returncode()

    @harness.long
    def test_no_preset_raises_a_false_alarm_on_different_kinds_of_text(self):
        texts = {
            "prose": Path(harness.data_dir(), "text.txt").read_bytes(),
            "code": Path(harness.__file__).read_bytes(),
            "table": "".join(f"{n},{n * n % 997},ok\n" for n in range(5000)).encode(),
        }
        for preset in ("diloco", "fedavg", "streaming", "decoupled", "sparse"):
            change = {"model": {"layers": 3}, "sync": {"preset": preset, "interval": 24}}
            with self.subTest(preset), harness.Cluster(3, rounds=24, change=change) as cluster:
                del cluster.settings["outer"]
                for name, text in texts.items():
                    Path(cluster.path(name)).write_bytes(array.array("H", list(text)).tobytes())
                # A round takes an hour, and the last worker is a straggler.
                pace = ("--step-time", "150s", "--speeds", "1,1,0.5")
                done = simulate(cluster, "out", *pace, data=",".join(map(cluster.path, texts)))
                self.assertEqual(done.returncode, 0, done.stderr)
                # The others do wait for the straggler. These texts are short, and do run out.
                log = re.sub("workers wait for slower ones, such as worker-2,.*", "", done.stderr)
                # A first step of over two minutes is reported too, as advice.
                log = re.sub("minutes on one of its first steps.*", "", log)
                self.assertNotRegex(log, "health=(?!repeating_data|validation_rising)")

    def test_a_diverging_run_pauses_if_asked_and_the_webhook_is_told(self):
        hook = self.enterContext(http.server.HTTPServer(("127.0.0.1", 0), Webhook))
        hook.posts = []
        threading.Thread(target=hook.serve_forever, daemon=True).start()
        self.addCleanup(hook.shutdown)
        env = {"HOOK": f"http://127.0.0.1:{hook.server_port}/s3cret", "no_proxy": "*"}
        self.enterContext(mock.patch.dict(os.environ, env))
        change = {
            "train": {"optimizer": {"lr": 10}},
            "guard": {"health": "pause"},
            "notify": {"url": "$HOOK"},
        }
        with harness.Cluster(workers=1, rounds=12, change=change) as cluster:
            cluster.start_all()
            cluster.wait_status(lambda now: "PAUSED" in now["phase"].upper(), "a pause")
            self.assertIn("diverging", cluster.status()["phase_reason"])
            self.assertNotIn("paused (paused", cluster.ctl("status").stdout)
            cluster.wait(lambda: len(hook.posts) > 1, "the post is repeated")
            self.assertEqual([found["kind"] for found in hook.posts[1]["findings"]], ["diverging"])
            cluster.ctl("resume")
            cluster.finish()
            cluster.wait(lambda: hook.posts[-1]["state"] == "finished", "the end is posted")
            self.assertNotIn("paused: paused", json.dumps(hook.posts))
            self.assertIn("HTTP 500", cluster.coordinator.log())
            self.assertNotIn("s3cret", cluster.coordinator.log())

    def test_a_webhook_is_not_repeated_in_errors_or_printed(self):
        for url, code in (("https://host/s3cret", 0), ("host/s3cret", 2)):
            with harness.Cluster(change={"notify": {"url": url}}) as cluster:
                done = harness.run([harness.CTL, "config", "print", cluster.write_run_file()])
                self.assertEqual(done.returncode, code, done.stderr)
                self.assertNotIn("s3cret", done.stdout + done.stderr)

    def test_a_worker_gives_up_on_a_coordinator_that_stays_away(self):
        with harness.Cluster(workers=1, rounds=100000) as cluster:
            cluster.start_coordinator()
            worker = cluster.start_worker(0, change={"give_up_after": "2s"})
            cluster.wait_version(1)
            cluster.coordinator.kill()
            self.assertEqual(worker.wait(), 75)
            self.assertIn("(give_up_after)", worker.log())

    def test_the_status_of_many_fragments_fits_a_screen(self):
        change = {"model": {"layers": 3}, "sync": {"preset": "decoupled", "interval": 24}}
        with harness.Cluster(workers=1, rounds=100000, change=change) as cluster:
            cluster.start_all()
            cluster.wait_version(1)
            lines = cluster.ctl("status").stdout.splitlines()
            self.assertLessEqual(len(lines), 24)
            self.assertLessEqual(max(map(len, lines)), 200)

    def test_a_refused_rollback_names_the_versions_that_are_left(self):
        with harness.Cluster(workers=1, rounds=13) as cluster:
            cluster.start_all()
            cluster.finish()
            cluster.coordinator.terminate()
            done = cluster.ctl("rollback", cluster.path("state"), "--to", "2")
            self.assertIn("0, 4, 8 to 13", done.stderr)

    def test_a_worker_rejoins_when_one_backup_is_restored_twice(self):
        with harness.Cluster(workers=1, rounds=100000) as cluster:
            cluster.start_all()
            cluster.wait_version(1)
            backup = cluster.path("backup")
            done = cluster.ctl("backup", cluster.path("state"), "--out", backup)
            self.assertEqual(done.returncode, 0, done.stderr)
            for joins, name in ((2, "first"), (3, "second")):
                cluster.coordinator.kill()
                done = cluster.ctl("restore", backup, "--out", cluster.path(name))
                self.assertEqual(done.returncode, 0, done.stderr)
                cluster.settings["state"]["dir"] = name
                cluster.start_coordinator()
                cluster.wait(
                    lambda n=joins: cluster.workers[0].log().count("joined run") == n, "a new join"
                )


if __name__ == "__main__":
    harness.main()
