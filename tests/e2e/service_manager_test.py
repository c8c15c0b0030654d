"""What the coordinator's systemd unit relies on, without systemd."""

import os
import socket
import unittest
from pathlib import Path

import harness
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

    @unittest.skipUnless(os.geteuid() == 0, "only root can give files away")
    def test_a_restore_or_fork_as_root_belongs_to_the_owner_of_its_directory(self):
        with SecureCluster() as cluster:
            cluster.start_coordinator().terminate()
            home = Path(cluster.path("home"))
            home.mkdir()
            os.chown(home, NOBODY, NOBODY)
            # A fork also copies its inputs, such as this shard, into the state.
            shard = Path(harness.data_dir(), "valid.bin")
            change = {"state": {"dir": "home/forked"}, "eval": {"shard": shard, "every": "1 round"}}
            fork = Path(cluster.path("fork.yaml"))
            fork.write_text(harness.yaml(harness.merged(cluster.settings, change)))
            for command in (
                ["backup", cluster.path("state"), "--out", cluster.path("copy")],
                ["restore", cluster.path("copy"), "--out", f"{home}/state/"],
                ["fork", cluster.path("state"), "--at=0", f"--config={fork}"],
            ):
                done = harness.run([harness.CTL, *command])
                self.assertEqual(done.returncode, 0, done.stderr)
            owners = {(path.lstat().st_uid, path.lstat().st_gid) for path in home.rglob("*")}
            self.assertEqual(owners, {(NOBODY, NOBODY)})


if __name__ == "__main__":
    harness.main()
