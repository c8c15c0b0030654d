"""What the coordinator's systemd unit relies on, without systemd."""

import contextlib
import os
import re
import shutil
import socket
import unittest
from pathlib import Path

import harness
from hanging_disk import CALLS, HangingDisk
from security_test import SecureCluster

NOBODY = 65534


class ServiceManager(unittest.TestCase):
    def test_invite_works_as_soon_as_the_coordinator_reports_that_it_is_ready(self):
        unit = Path(harness.ROOT, "deploy/systemd/diloco-coordinator.service").read_text()
        self.assertIn("\nType=notify\n", unit)
        with SecureCluster() as cluster, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as inbox:
            inbox.bind(cluster.path("notify"))
            inbox.settimeout(harness.PATIENCE)
            command = [harness.COORDINATOR, "--config", cluster.write_run_file()]
            cluster.start_program(command, "coordinator", {"NOTIFY_SOCKET": cluster.path("notify")})
            self.assertEqual(inbox.recv(100), b"READY=1")
            self.assertEqual(cluster.ctl("invite", "a").returncode, 0)

    def test_a_hang_at_any_disk_call_is_a_finding_and_fails_the_probes(self):
        metrics = f"127.0.0.1:{harness.free_port()}"
        change = {"listen": {"metrics": metrics}, "store": {"takeover_after": "3s"}}
        with harness.Cluster(workers=1, rounds=harness.ENDLESS, change=change) as cluster:
            command = [harness.COORDINATOR, "--config", cluster.write_run_file()]
            disk = HangingDisk(cluster.dir)
            cluster.coordinator = cluster.start_program(command, "coordinator", disk.env)
            cluster.start_worker(0)
            cluster.wait_version(1)

            def code(probe):
                return harness.get(f"http://{metrics}/{probe}")[0]

            for call in CALLS:
                with self.subTest(call), disk.hanging(call):
                    cluster.wait(lambda: code("leaderz") == code("readyz") == 503, "a stall")
                    self.assertIn("has hung for", cluster.ctl("status").stdout)
                    self.assertIn('{kind="stall"} 1', harness.get(f"http://{metrics}/metrics")[1])
                cluster.wait(lambda: code("leaderz") == 200, "the stall's end")
            cluster.stop()

    def test_a_log_that_nobody_reads_is_a_stall(self):
        metrics = f"127.0.0.1:{harness.free_port()}"
        change = {"listen": {"metrics": metrics}, "store": {"takeover_after": "3s"}}
        with harness.Cluster(workers=1, rounds=harness.ENDLESS, change=change) as cluster:
            log = cluster.path("pipe")
            os.mkfifo(log)
            pipe = os.open(log, os.O_RDWR | os.O_NONBLOCK)
            self.addCleanup(os.close, pipe)
            command = [harness.COORDINATOR, "--config", cluster.write_run_file()]
            cluster.start_program(["sh", "-c", 'exec "$@" 2>"$0"', log, *command], "coordinator")
            cluster.wait_status(lambda _: True, "the coordinator answers")
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(pipe, b"x")
            cluster.start_worker(0)
            probe = f"http://{metrics}/leaderz"
            cluster.wait(lambda: "a write has hung for" in harness.get(probe)[1], "a stall")
            os.read(pipe, 1 << 20)
            cluster.wait_version(1)

    def test_a_hang_during_the_start_is_logged_and_starts_the_watchdog(self):
        with (
            harness.Cluster(change={"store": {"takeover_after": "3s"}}) as cluster,
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as inbox,
        ):
            inbox.bind(cluster.path("notify"))
            inbox.settimeout(harness.PATIENCE)
            disk = HangingDisk(cluster.dir)
            command = [harness.COORDINATOR, "--config", cluster.write_run_file()]
            with disk.hanging("rename"):
                env = disk.env | {"NOTIFY_SOCKET": cluster.path("notify")}
                coordinator = cluster.start_program(command, "coordinator", env)
                self.assertEqual(inbox.recv(100), b"READY=1")
                cluster.wait(lambda: "has hung for" in coordinator.log(), "a warning")

    def test_a_lost_key_is_damage(self):
        with SecureCluster() as cluster:
            cluster.start_coordinator().terminate()
            for name in ("ca.key", "ca.key.enc"):
                os.remove(cluster.path("state/security", name))
            command = [harness.COORDINATOR, "--config", cluster.write_run_file()]
            done = harness.run(command, env=os.environ | {"DILOCO_DAMAGE_EXIT_CODE": "74"})
            self.assertEqual(done.returncode, 74, done.stderr)

    @unittest.skipUnless(os.geteuid() == 0, "only root can give files away")
    def test_snapshots_that_root_has_left_are_named_and_are_no_damage(self):
        with harness.Cluster() as cluster:
            cluster.start_coordinator().terminate()
            program = shutil.copy(harness.COORDINATOR, cluster.dir)
            harness.run(["chown", "-R", str(NOBODY), cluster.dir], check=True)
            for path in Path(cluster.path("state")).rglob("*.theta"):
                os.chown(path, 0, 0)
                path.chmod(0o600)
            command = [program, "--config", cluster.write_run_file()]
            done = harness.run(["setpriv", f"--reuid={NOBODY}", *command])
            self.assertRegex(done.stderr, "cannot start: .*belongs to root.*chown -R")
            self.assertNotIn("backup", done.stderr)

    def test_a_failing_export_command_is_a_finding_until_it_succeeds(self):
        change = {"export": {"every": 1, "on_export": '"test -e mended #"'}}
        with harness.Cluster(workers=1, rounds=harness.ENDLESS, change=change) as cluster:
            cluster.start_all()
            cluster.wait_status(lambda now: "on_export" in str(now["health"]), "a finding")
            Path(cluster.path("mended")).touch()
            cluster.wait_status(lambda now: "on_export" not in str(now["health"]), "its end")

    def test_the_unit_stays_down_after_damage_but_not_after_a_busy_port(self):
        unit = Path(harness.ROOT, "deploy/systemd/diloco-coordinator.service").read_text()
        env = os.environ | dict(re.findall(r"(?m)^Environment=(\w+)=(\w+)", unit))
        final = ["0", *re.search(r"RestartPreventExitStatus=(.*)", unit)[1].split()]
        with harness.Cluster() as cluster:
            command = [harness.COORDINATOR, "--config", cluster.write_run_file()]
            with socket.create_server(("127.0.0.1", cluster.port)):
                self.assertNotIn(str(harness.run(command, env=env).returncode), final)
            cluster.start_coordinator().terminate()
            for path in Path(cluster.path("state")).rglob("*.theta"):
                path.write_bytes(bytes(path.stat().st_size))
            self.assertIn(str(harness.run(command, env=env).returncode), final)

    @unittest.skipUnless(os.geteuid() == 0, "only root can give files away")
    def test_what_root_writes_belongs_to_the_owner_of_its_directory(self):
        with SecureCluster() as cluster:
            cluster.start_coordinator().terminate()
            home = Path(cluster.path("home"))
            home.mkdir()
            os.chown(home, NOBODY, NOBODY)
            # A fork also copies its inputs, such as this shard, into the state.
            shard = Path(harness.data_dir(), "valid.bin")
            change = {"state": {"dir": "home/forked"}, "eval": {"shard": shard, "every": "1 round"}}
            fork = cluster.write_settings("fork.yaml", change)
            for command in (
                ["backup", cluster.path("state"), "--out", cluster.path("copy")],
                ["restore", cluster.path("copy"), "--out", f"{home}/state/"],
                ["fork", cluster.path("state"), "--at=0", f"--config={fork}"],
                ["rollback", f"{home}/state", "--to=0"],
            ):
                done = harness.run([harness.CTL, *command])
                self.assertEqual(done.returncode, 0, done.stderr)
            owners = {(path.lstat().st_uid, path.lstat().st_gid) for path in home.rglob("*")}
            self.assertEqual(owners, {(NOBODY, NOBODY)})


if __name__ == "__main__":
    harness.main()
