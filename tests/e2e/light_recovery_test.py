"""Workers with the default settings, which submit updates without a checkpoint."""

import contextlib
import shutil
import socketserver
import struct
import threading
import unittest
from pathlib import Path

import harness


def light(every):
    return {"checkpoint": {"every": every, "with_update": False}}


class Recovery(unittest.TestCase):
    def start(self, cluster, every):
        cluster.start_coordinator()
        for number in (0, 1):
            cluster.start_worker(number, change=light(every))

    def test_the_result_does_not_depend_on_checkpoints(self):
        with harness.Cluster() as cluster:
            self.start(cluster, "1h")
            self.assertEqual(cluster.finish(), harness.undisturbed_digest())

    def test_an_older_checkpoint_does_not_bring_back_work_that_has_counted(self):
        durable = {"checkpoint": {"every": "1h", "with_update": True}}
        with harness.Cluster(workers=1, rounds=harness.ENDLESS) as cluster:
            scratch = Path(cluster.path("scratch-0"))

            def train_two_rounds_and_kill():
                worker = cluster.start_worker(0, change=durable)
                cluster.wait_version(cluster.status()["rounds"][0]["version"] + 2)
                worker.kill()
                return worker.log()

            cluster.start_coordinator()
            train_two_rounds_and_kill()
            older = {path: path.read_bytes() for path in scratch.glob("*.ckpt")}
            self.assertIn("resuming from a checkpoint", train_two_rounds_and_kill())
            for path in scratch.glob("*.ckpt"):
                path.write_bytes(b"damaged")
            for path, content in older.items():
                path.write_bytes(content)
            log = train_two_rounds_and_kill()
            self.assertIn("has been trained on since", log)
            self.assertNotIn("joins the worker's next update", log)

    def test_failing_checkpoints_are_a_finding_and_a_restart_gives_their_age(self):
        with harness.Cluster(workers=1, rounds=harness.ENDLESS) as cluster:
            scratch = Path(cluster.path("scratch-0"))
            cluster.start_coordinator()
            worker = cluster.start_worker(0, change=light("1s"))
            cluster.wait(lambda: list(scratch.glob("*.ckpt")), "a checkpoint")

            def block():
                with contextlib.suppress(FileExistsError, NotADirectoryError):
                    (scratch / "checkpoint.tmp/taken").mkdir(parents=True)
                    return True

            def kinds(status):
                return [finding["kind"] for finding in status["health"]]

            cluster.wait(block, "no checkpoint is being written")
            cluster.wait_status(lambda now: "checkpoint" in kinds(now), "a finding")
            cluster.wait_version(cluster.status()["rounds"][0]["version"] + 2)
            worker.kill()
            shutil.rmtree(scratch / "checkpoint.tmp")
            worker = cluster.start_worker(0, change=light("1s"))
            cluster.wait_log(worker, "steps older than this worker's last update")
            cluster.wait_status(lambda now: "checkpoint" not in kinds(now), "it clears")

    def test_a_killed_worker_resumes_after_its_last_update(self):
        streaming = {"sync": {"preset": "streaming", "fragments": 2}}
        for every, change in (("1h", {}), ("1s", streaming), ("1s", harness.leased())):
            with (
                self.subTest(change=change),
                harness.Cluster(rounds=harness.ENDLESS, change=change) as cluster,
            ):
                self.start(cluster, every)
                for _ in range(3):
                    cluster.wait_version(cluster.status()["rounds"][0]["version"] + 4)
                    cluster.workers[1].kill()
                    cluster.wait_log(cluster.start_worker(1, change=light(every)), "joined")
                folded = cluster.status()["workers"][1]["tokens_folded"]
                cluster.wait_status(
                    lambda now, before=folded: now["workers"][1]["tokens_folded"] > before,
                    "the worker contributes again",
                )
                if every == "1h":
                    self.assertIn("resuming after the last update", cluster.workers[1].log())
                cluster.ctl("stop")
                cluster.finish()
                verified = cluster.ctl("verify", cluster.path("state"))
                self.assertEqual(verified.returncode, 0, verified.stdout + verified.stderr)


class SmallDisk(unittest.TestCase):
    def test_early_snapshots_make_room_for_later_rounds(self):
        # The uploads of nine rounds would fill this disk.
        self.train_on("4028k")

    def test_a_disk_that_is_short_from_the_start_is_enough(self):
        self.train_on("2800k")

    def train_on(self, size):
        # 40 rounds upload 9 MB, and no snapshot is due.
        change = {
            "state": {"dir": "disk/state", "image_every": 100},
            "sync": {"up": "fp32"},
            "keep": {"every": 0},
            "train": {"schedule": {"shape": "constant"}},
        }
        with (
            harness.Cluster(rounds=40, change=change) as cluster,
            harness.SmallDisk(cluster.path("disk"), size),
        ):
            cluster.start_all()
            digest = cluster.finish()
            snapshots = Path(cluster.path("disk/state/images")).glob("*.theta")
            self.assertGreater(max(file.name for file in snapshots), "f00-v000030")
            cluster.coordinator.kill()
            cluster.start_coordinator()
            self.assertEqual(cluster.finish(), digest)


class ErrorPage(socketserver.StreamRequestHandler):
    """Just enough HTTP/2 to answer every request with the server's `status`."""

    def send(self, kind, flags, stream, body=b""):
        self.wfile.write(struct.pack(">IBI", len(body) << 8 | kind, flags, stream) + body)

    def handle(self):
        headers, settings = 1, 4
        with contextlib.suppress(OSError, struct.error):
            self.rfile.read(24)
            self.send(settings, 0, 0)
            while True:
                head, flags, stream = struct.unpack(">IBI", self.rfile.read(9))
                self.rfile.read(head >> 8)
                if head & 255 == settings and not flags:
                    self.send(settings, 1, 0)
                elif head & 255 == headers:
                    self.server.requests += 1
                    self.send(headers, 5, stream, b"\x08\x03" + self.server.status)


class Proxy(unittest.TestCase):
    def test_an_error_page_is_retried(self):
        server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), ErrorPage)
        with harness.Cluster() as cluster:
            self.addCleanup(server.server_close)
            self.addCleanup(server.shutdown)
            server.requests, server.status = 0, b"403"
            threading.Thread(target=server.serve_forever).start()
            address = f"127.0.0.1:{server.server_address[1]}"
            worker = cluster.start_worker(0, change={"coordinator": address})
            for status in (b"403", b"404", b"500"):
                server.status, server.requests = status, 0
                cluster.wait(lambda: server.requests >= 2 or worker.code(), "another attempt")
                self.assertIsNone(worker.code(), worker.log())


if __name__ == "__main__":
    harness.main()
