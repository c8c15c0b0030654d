"""What a new site must not harm: another worker's key or upload, and its own token."""

import json
import re
import signal
import time
import unittest
from pathlib import Path

import harness
from proxy import Proxy
from security_test import SecureCluster


def identities(cluster):
    listed = json.loads(cluster.ctl("identities", "--json").stdout)["identities"]
    return {identity["name"]: identity["state"] for identity in listed}


def credentials(cluster, number):
    files = Path(cluster.path(f"scratch-{number}")).rglob("*")
    return {file: file.read_bytes() for file in files if file.suffix in (".key", ".crt")}


class Enrolment(unittest.TestCase):
    def settle(self, cluster, worker):
        """Returns the worker's exit code, or None once it has joined."""
        cluster.wait(lambda: " joined " in worker.log() or worker.code(), "the worker's start")
        return None if " joined " in worker.log() else worker.code()

    def assert_joins(self, cluster, worker, name):
        self.assertIsNone(self.settle(cluster, worker), worker.log())
        self.assertRegex(worker.log(), rf" joined .*worker={name}\b")
        return worker

    def assert_ends(self, cluster, worker, code, words):
        self.assertEqual(self.settle(cluster, worker), code, worker.log())
        self.assertRegex(worker.log(), words)

    def test_a_second_worker_in_a_scratch_directory_changes_no_key_and_spends_no_token(self):
        with SecureCluster(workers=3) as cluster:
            cluster.start_coordinator()
            a, b = cluster.invite("a"), cluster.invite("b")
            first = self.assert_joins(cluster, cluster.join(0, a), "a")
            before = credentials(cluster, 0)
            self.assertTrue(before)

            self.assert_ends(cluster, cluster.join(0, b), 75, "scratch-0")
            self.assertEqual(credentials(cluster, 0), before)
            self.assertIsNone(first.code())

            first.terminate()
            self.assert_ends(cluster, cluster.join(0, b), 2, 'belongs to worker "a"')
            self.assertEqual({file: file.read_bytes() for file in before}, before)
            self.assertNotEqual(identities(cluster).get("b"), "enrolled")

            again, second = cluster.join(0, a), cluster.join(1, b)
            self.assert_joins(cluster, again, "a")
            self.assert_joins(cluster, second, "b")

    def test_enrolment_continues_once_a_full_disk_has_room(self):
        with (
            SecureCluster() as cluster,
            harness.SmallDisk(cluster.path("keys"), "1m,nr_inodes=1") as disk,
        ):
            cluster.start_coordinator()
            token = {"DILOCO_JOIN_TOKEN": cluster.invite("a")}
            worker = cluster.start_worker(0, env=token, change={"credentials": disk.path})
            cluster.wait_log(worker, "trying again")
            harness.run(["mount", "-o", "remount,nr_inodes=64", disk.path], check=True)
            self.assert_joins(cluster, worker, "a")

    def test_unusable_data_spends_no_token(self):
        with SecureCluster() as cluster:
            cluster.start_coordinator()
            env = {"DILOCO_JOIN_TOKEN": cluster.invite("worker-0")}
            Path(cluster.path("odd.bin")).write_bytes(b"odd")
            for name in ("absent.bin", "odd.bin"):
                worker = cluster.start_worker(0, env, change={"shard": cluster.path(name)})
                self.assert_ends(cluster, worker, 2, name)
                self.assertNotEqual(identities(cluster).get("worker-0"), "enrolled")
            elsewhere = cluster.start_worker(0, env, change={"scratch": "elsewhere"})
            self.assert_joins(cluster, elsewhere, "worker-0")

    @harness.long
    @harness.margins(8, 40, 200)
    def test_only_a_valid_reusable_token_replaces_an_expired_certificate(self, seconds):
        with SecureCluster({"certificate_lifetime": f"{seconds}s"}, workers=4) as cluster:
            cluster.start_coordinator()
            kept, gone = (cluster.invite(pool, "--reusable", "1h") for pool in ("kept", "gone"))
            single = cluster.invite("single")

            def join_in_time(number, token, name, *flags):
                began = time.monotonic()
                worker = cluster.join(number, token, *flags)
                if self.settle(cluster, worker):
                    harness.require(time.monotonic() - began < seconds / 2, "it starts in time")
                return self.assert_joins(cluster, worker, name)

            join_in_time(0, kept, "kept-0", "--name", "0").kill()
            join_in_time(1, gone, "gone-1", "--name", "1").kill()
            join_in_time(2, single, "single").kill()
            self.assertEqual(cluster.ctl("revoke", "gone-1").returncode, 0)
            expired = credentials(cluster, 0)
            time.sleep(seconds + 2)

            self.assert_ends(cluster, cluster.join(0, ""), 3, "expired")
            # Without --name, as on a machine with a new host name, the worker stays who it was.
            join_in_time(0, kept, "kept-0")
            self.assertNotEqual(credentials(cluster, 0), expired)
            for flags in (("--name", "1"), ("--name", "other"), ()):
                self.assert_ends(cluster, cluster.join(1, gone, *flags), 3, "revoked|expired")
            self.assert_ends(cluster, cluster.join(2, single), 3, "expired")
            states = identities(cluster)
            self.assertEqual(states["gone-1"], "revoked")
            self.assertNotIn("gone-other", states)

    @harness.long
    @harness.margins(10, 40, 180)
    def test_a_worker_whose_certificate_expires_as_it_runs_may_be_restarted(self, seconds):
        with SecureCluster({"certificate_lifetime": f"{seconds}s"}) as cluster:
            cluster.start_coordinator()
            token = cluster.invite("pool", "--reusable", "1h")
            worker = cluster.join(0, token, "--name", "0")
            harness.require(self.settle(cluster, worker) is None, "it starts in time")
            worker.freeze()
            time.sleep(seconds + 2)
            worker.signal(signal.SIGCONT)
            self.assertEqual(worker.wait(), 75, worker.log())
            self.assertIn("the token has given a new one", worker.log())

    def run_doctors_at_once(self, cluster, token, count):
        """A stalled link lets all doctors finish loading before the first one measures."""
        with Proxy(cluster.port) as link:
            link.do("stall")
            # The missing device spares the training steps.
            command = [harness.WORKER, "doctor", "--device", "cuda:63", "--coordinator"]
            doctors = [
                cluster.start_program(
                    [*command, link.address, "--scratch", cluster.path(f"site-{number}")],
                    "doctor",
                    {"DILOCO_JOIN_TOKEN": token},
                )
                for number in range(count)
            ]
            cluster.wait(lambda: link.stats()["connections"] >= count, "all doctors connect")
            link.do("resume")
            for doctor in doctors:
                doctor.wait()
                self.assertIn("MB/s up", doctor.log())

    @harness.long
    def test_several_doctors_at_once_cut_no_upload(self):
        large = {"model": {"hidden": 512, "ffn": 2048}, "sync": {"up": "fp32", "interval": 1}}
        with SecureCluster(workers=1, rounds=harness.ENDLESS, change=large) as cluster:
            cluster.start_coordinator()
            cluster.ctl("pause")
            token = cluster.invite("site")
            with Proxy(cluster.port) as link:
                worker = cluster.join(0, cluster.invite("a", "--address", link.address))
                cluster.wait_log(worker, "has the global model")
                # At this rate, each update of 34 MB takes 34 s.
                link.set("rate", 1_000_000)
                cluster.ctl("resume")
                cluster.wait(lambda: link.stats()["up"] > 300_000, "the upload has begun")
                for _ in range(3):
                    self.run_doctors_at_once(cluster, token, 8)
                link.set("rate", 100_000_000)
                cluster.stop()
            self.assertEqual(re.findall(".*(?:RST_STREAM|GOAWAY|interrupted).*", worker.log()), [])


if __name__ == "__main__":
    harness.main()
