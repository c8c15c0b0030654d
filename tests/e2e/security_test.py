"""TLS with real processes: invitations, renewal, revocation, backups and messages."""

import base64
import contextlib
import json
import os
import re
import select
import shutil
import socket
import ssl
import time
import unittest
from pathlib import Path
from unittest import mock

import harness
from proxy import Proxy


class SecureCluster(harness.Cluster):
    def __init__(self, security=None, change=None, **settings):
        change = {"security": {"tls": "auto", **(security or {})}, **(change or {})}
        super().__init__(change=change, **settings)
        self.operator = self.path("state", "operator")

    def ctl(self, *arguments, timeout=harness.PATIENCE):
        return super().ctl("--credentials", self.operator, *arguments, timeout=timeout)

    def invite(self, *arguments):
        done = self.ctl("invite", "--json", "--replace", *arguments)
        if done.returncode:
            self.fail(done.stderr)
        return json.loads(done.stdout)["token"]

    def join(self, number, token, *flags, wrapper=()):
        """Starts a worker without a file."""
        shard = f"{harness.data_dir()}/train-{number % 3}*.bin"
        env = {
            "DILOCO_JOIN_TOKEN": token,
            "DILOCO_SCRATCH": self.path(f"scratch-{number}"),
            "OMP_NUM_THREADS": "1",
        }
        command = [*wrapper, harness.WORKER, "run", "--shard", shard, *flags]
        self.workers[number] = self.start_program(command, f"worker-{number}", env)
        return self.workers[number]

    def login(self, token, name):
        command = [harness.CTL, "login", self.path(name)]
        return harness.run(command, env={"DILOCO_JOIN_TOKEN": token})

    def doctor(self, token, *flags):
        """The findings on worker 0's site. The missing device spares the training steps."""
        command = [harness.WORKER, "doctor", "--device", "cuda:63", *flags]
        env = {"DILOCO_JOIN_TOKEN": token, "DILOCO_SCRATCH": self.path("scratch-0")}
        return harness.run(command, env=env).stdout

    def wait_progress(self):
        self.wait_version(self.status()["rounds"][0]["version"] + 2)

    def audit(self, name):
        lines = Path(self.path("state", "security", name)).read_text().splitlines()
        return {(entry["method"], entry["name"]) for entry in map(json.loads, lines)}


class Security(unittest.TestCase):
    def ends(self, worker, code, words):
        self.assertEqual(worker.wait(), code, worker.log())
        self.assertIn(words, worker.log())

    def test_a_pool_trains_the_same_model_as_in_plain_text(self):
        with SecureCluster() as cluster:
            cluster.start_coordinator()
            token = cluster.invite("worker", "--uses", "2")
            for number in (0, 1):
                cluster.join(number, token, "--name", str(number))
            self.assertEqual(cluster.finish(), harness.undisturbed_digest())
            self.assertEqual(cluster.ctl("export", "--out", cluster.path("model")).returncode, 0)
            self.assertLessEqual(
                {("Invite", "operator"), ("Enrol", "worker-0"), ("Join", "worker-1")},
                cluster.audit("audit.log"),
            )
            secret = base64.urlsafe_b64decode(token.split(".")[1] + "==")[32:56]
            for path in filter(Path.is_file, Path(cluster.dir).rglob("*")):
                content = path.read_bytes()
                for form in (token.encode(), secret, secret.hex().encode()):
                    self.assertNotIn(form, content, path)
                if b"PRIVATE KEY" in content:
                    self.assertEqual((path.suffix, path.stat().st_mode & 0o777), (".key", 0o600))

    @harness.margins(20, 200)
    def test_a_worker_outlives_its_certificate_and_restarts(self, seconds):
        lifetime = {"certificate_lifetime": f"{seconds}s"}
        with SecureCluster(lifetime, workers=1, rounds=harness.ENDLESS) as cluster:
            cluster.start_coordinator()
            cluster.ctl("pause")
            self.assertEqual(cluster.login(cluster.invite("idle"), "idle").returncode, 0)
            cluster.wait_log(cluster.join(0, cluster.invite("a")), "joined")
            time.sleep(seconds + 2)
            refused = harness.run([harness.CTL, "status", "--credentials", cluster.path("idle")])
            self.assertIn("expired", refused.stderr)
            cluster.ctl("resume")
            cluster.wait_progress()
            cluster.coordinator.kill()
            killed = time.monotonic()
            cluster.start_coordinator()
            harness.require(time.monotonic() - killed < seconds / 2, "the restart is in time")
            cluster.wait_progress()
            cluster.workers[0].kill()
            killed = time.monotonic()
            worker = cluster.join(0, "")
            cluster.wait(lambda: "joined" in worker.log() or worker.code(), "the worker starts")
            if worker.code():
                harness.require(time.monotonic() - killed < seconds / 2, "it starts in time")
                self.fail(worker.log())
            cluster.wait_progress()

    def test_revocation_ends_an_upload_and_a_new_token_readmits(self):
        large = {"model": {"hidden": 256, "ffn": 1024}, "sync": {"up": "fp32"}}
        with SecureCluster(workers=1, change=large) as cluster:
            cluster.start_coordinator()
            cluster.ctl("pause")
            with Proxy(cluster.port) as proxy:
                token = cluster.invite("a", "--address", proxy.address)
                worker = cluster.join(0, token)
                cluster.wait_log(worker, "has the global model")
                proxy.set("rate", 300_000)
                cluster.ctl("resume")
                cluster.wait(lambda: proxy.stats()["up"] > 200_000, "the upload has begun")
                self.assertEqual(cluster.ctl("revoke", "a").returncode, 0)
                proxy.set("rate", 100_000_000)
                self.assertEqual(cluster.status()["workers"][0]["membership"], "left")
                self.ends(worker, 3, "was revoked")
                self.ends(cluster.join(0, token), 3, "was revoked")
            self.assertEqual(cluster.status()["rounds"][0]["version"], 0)
            self.assertIn(("Renew", "a"), cluster.audit("refused.log"))
            cluster.join(0, cluster.invite("a"))
            cluster.wait_version(1)

    def test_a_lost_enrolment_reply_costs_no_token(self):
        with SecureCluster(workers=1, rounds=1) as cluster:
            cluster.start_coordinator()
            with Proxy(cluster.port, delay_ms=500) as proxy:
                token = cluster.invite("a")
                worker = cluster.join(0, token, "--coordinator", proxy.address)
                cluster.wait(lambda: ("Enrol", "a") in cluster.audit("audit.log"), "enrolment")
                worker.kill()
            cluster.join(0, token)
            cluster.finish()

    def test_each_failure_names_its_cause(self):
        with SecureCluster() as cluster, SecureCluster() as other, harness.Cluster() as plain:
            for run in (cluster, other, plain):
                run.start_coordinator()
            expired = cluster.invite("late", "--expires", "1s")
            used, good = cluster.invite("used"), cluster.invite("good")
            self.assertEqual(cluster.login(used, "used").returncode, 0)
            time.sleep(1)
            for number, (token, address, code, words) in enumerate(
                (
                    (used, "", 3, "already been used"),
                    (expired, "", 3, "token expired"),
                    (good[:-9], "", 2, "cut short"),
                    (good, f"127.1:{cluster.port}", 3, "not for the host name 127.1"),
                    (good, f"127.0.0.1:{other.port}", 3, "another CA"),
                    ("", f"127.0.0.1:{cluster.port}", 3, "requires TLS"),
                )
            ):
                flags = ("--coordinator", address) if address else ()
                self.ends(cluster.join(number, token, *flags), code, words)
            self.assertFalse(Path(other.path("state/security/refused.log")).exists())
            behind = ("faketime", "-m", "--exclude-monotonic", "-f", "-3d")
            self.ends(cluster.join(7, good, wrapper=behind), 3, "this machine's clock")
            self.assertIn("requires TLS", harness.Cluster.ctl(cluster, "status").stderr)
            done = plain.ctl("status", "--credentials", cluster.operator)
            self.assertIn("does not answer in TLS", done.stderr)
            self.assertIn("plain text", plain.ctl("invite", "a").stderr)
            self.assertEqual(cluster.ctl("revoke", "typo").returncode, 1)

    def test_doctor_checks_a_site_without_spending_its_token(self):
        with SecureCluster(workers=1, rounds=1) as cluster, harness.Cluster() as plain:
            cluster.start_coordinator()
            token = cluster.invite("a")
            with Proxy(cluster.port, rate=1_000_000) as proxy:
                found = cluster.doctor(token, "--coordinator", proxy.address)
            self.assertRegex(found, r"GB free\n.*accepts the token for a until.*\nclock")
            for rate in re.search(r"([\d.]+) MB/s up, ([\d.]+) MB/s down", found).groups():
                self.assertTrue(0 < float(rate) < 1.2, found)
            self.assertFalse(Path(cluster.path("scratch-0")).exists())
            self.assertRegex(cluster.doctor(token[:-9]), "FAILED.*cut short")
            revoked = cluster.invite("b")
            cluster.ctl("revoke", "b")
            self.assertRegex(cluster.doctor(revoked), "FAILED.*revoked")
            plain.start_coordinator()
            for run, words in ((cluster, "FAILED.*requires TLS"), (plain, "MB/s up")):
                address = f"127.0.0.1:{run.port}"
                self.assertRegex(cluster.doctor("", "--coordinator", address), words)
            self.ends(cluster.join(0, token), 0, "joined")
            self.assertRegex(cluster.doctor(token), r"accepts a until.*\n.*\n.*MB/s up")

    def test_workers_outlast_too_many_connections_from_their_address(self):
        with SecureCluster(rounds=1) as cluster, contextlib.ExitStack() as stack:
            cluster.start_coordinator()
            tokens = cluster.invite("a"), cluster.invite("b")
            with Proxy(cluster.port) as proxy:
                first = cluster.join(0, tokens[0], "--coordinator", proxy.address)
                cluster.wait_log(first, "has the global model")
                time.sleep(3)  # Makes the worker's connections the first to go if anonymous.
                connections = proxy.stats()["connections"]
                address = ("127.0.0.1", cluster.port)
                idle = [stack.enter_context(socket.create_connection(address)) for _ in range(300)]

                def still_open():
                    return len(idle) - len(select.select(idle, [], [], 0)[0])

                cluster.wait(lambda: still_open() <= 256, "the limit")
                self.assertEqual(still_open(), 256)
                time.sleep(3)
                self.assertEqual(proxy.stats()["connections"], connections)
                cluster.join(1, tokens[1])
                cluster.finish()

    def test_only_a_real_second_coordinator_stops_the_first(self):
        with SecureCluster() as cluster:
            cluster.start_coordinator().kill()
            shutil.copytree(cluster.path("state"), cluster.path("copy"))
            cluster.start_coordinator()
            cluster.wait_log(cluster.join(0, cluster.invite("a")), "joined")
            cluster.workers[0].kill()
            path = Path(cluster.path("scratch-0", "identity.json"))
            genuine = json.loads(path.read_text())
            for forged in ({"epoch": genuine["epoch"] + 1}, {"boot_nonce": "00" * 8}):
                path.write_text(json.dumps(genuine | forged))
                self.ends(cluster.join(0, ""), 4, "fencing.key")
            self.assertEqual(cluster.ctl("status").returncode, 0)
            self.assertFalse(Path(cluster.path("state", "SUPERSEDED")).exists())
            cluster.coordinator.kill()
            path.write_text(json.dumps(genuine))
            cluster.settings["state"]["dir"] = "copy"
            cluster.start_coordinator()
            cluster.join(0, "")
            self.ends(cluster.coordinator, 1, "two coordinators serve")

    @mock.patch.dict(os.environ, DILOCO_RECOVERY_KEY="")
    def test_a_backup_gives_no_control_and_a_restore_readmits_nobody(self):
        with SecureCluster() as cluster:
            state, old, backup = (cluster.path(name) for name in ("state", "old", "backup"))

            def restore(*flags, key=""):
                command = [harness.CTL, "restore", backup, "--out", state, *flags]
                return harness.run(command, env=os.environ | {"DILOCO_RECOVERY_KEY": key})

            def serve_restored(*flags, key=""):
                cluster.coordinator.kill()
                shutil.rmtree(state, ignore_errors=True)
                done = restore(*flags, key=key)
                self.assertEqual(done.returncode, 0, done.stderr)
                cluster.start_coordinator()
                return done.stderr

            def call(name, command="status"):
                credentials = ("--credentials", cluster.path(name))
                return harness.run([harness.CTL, *credentials, command]).returncode

            cluster.start_coordinator()
            names = ("kept", "gone", "later")
            for name in names:
                cluster.login(cluster.invite(name, "--role", "viewer"), name)
            cluster.ctl("revoke", "gone")
            # A backup fails if it cannot encrypt a key.
            Path(state, "security/ca.key.enc").unlink()
            command = [harness.CTL, "backup", state, "--out", backup]
            refused = harness.run(command, env=os.environ | {"DILOCO_RECOVERY_KEY": "short"})
            self.assertNotEqual(refused.returncode, 0)
            self.assertRegex(refused.stderr, "cannot encrypt .* 64 hexadecimal digits")
            self.assertFalse(Path(backup).exists())
            self.assertIn("recovery.key", cluster.ctl("backup", state, "--out", backup).stdout)
            cluster.ctl("revoke", "later")
            cluster.coordinator.kill()
            os.rename(state, old)
            key = Path(old, "recovery.key").read_text().strip()
            secrets = (b"PRIVATE KEY", key.encode(), Path(old, "security/fencing.key").read_bytes())
            for path in filter(Path.is_file, Path(backup).rglob("*")):
                self.assertFalse(any(secret in path.read_bytes() for secret in secrets), path)
            self.assertIn("not this run's", restore(key="0" * 64).stderr)
            self.assertFalse(Path(state).exists())

            self.assertEqual(restore("--access-from", old).returncode, 0)
            self.assertEqual(Path(state, "operator/coordinator").read_text(), "127.0.0.1:0\n")
            serve_restored("--access-from", old)
            self.assertEqual([call(name) for name in names], [0, 3, 3])
            self.assertEqual(call("kept", "stop"), 3)

            self.assertIn("dilococtl confirm", serve_restored(key=key))
            self.assertEqual(cluster.ctl("confirm", "kept").returncode, 0)
            self.assertEqual([call(name) for name in (*names, "old/operator")], [0, 3, 75, 3])

            self.assertIn("new CA", serve_restored())
            self.assertEqual(cluster.ctl("status").returncode, 0)
            self.assertNotEqual(call("kept"), 0)

            # A damaged registry gives way to the backup's, or else to an empty one.
            for damaged, gone in ((old, 3), (backup, 75)):
                registry = Path(damaged, "security/registry.json")
                intact = registry.read_text()
                registry.write_text("{")
                self.assertIn("revocations are lost", serve_restored("--access-from", old))
                self.assertEqual([call(name) for name in names], [75, gone, 75])
            registry.write_text(intact)

            # Earlier releases backed up the keys in the clear.
            for name in ("ca.key", "fencing.key"):
                shutil.copy(Path(old, "security", name), Path(backup, "security"))
                Path(backup, "security", name + ".enc").unlink()
            serve_restored()
            self.assertEqual(call("kept"), 75)
            self.assertEqual(cluster.ctl("confirm", "kept").returncode, 0)
            self.assertEqual(call("kept"), 0)

    def test_those_who_enrolled_after_the_backup_are_listed_and_revoked(self):
        with SecureCluster() as cluster:

            def states(*command):
                done = cluster.ctl(*command, "--json")
                self.assertEqual(done.returncode, 0, done.stderr)
                return {i["name"]: i["state"] for i in json.loads(done.stdout)["identities"]}

            def call(name):
                command = [harness.CTL, "--credentials", cluster.path(name), "status"]
                return harness.run(command).returncode

            cluster.start_coordinator()
            state, backup = cluster.path("state"), cluster.path("backup")
            self.assertEqual(cluster.ctl("backup", state, "--out", backup).returncode, 0)
            cluster.login(cluster.invite("late", "--role", "viewer"), "late")
            cluster.login(cluster.invite("pool", "--role", "viewer", "--uses", "2"), "pool")
            member = next(name for name in states("identities") if name.startswith("pool-"))
            cluster.coordinator.kill()
            shutil.rmtree(state)
            harness.run([harness.CTL, "restore", backup, "--out", state], check=True)
            cluster.start_coordinator()
            for invited, name in (("late", "late"), ("pool", member)):
                self.assertEqual(call(invited), 75)
                self.assertEqual(states("identities").get(name), "waiting")
                self.assertEqual(states("confirm", name), {name: "confirmed"})
                self.assertEqual(call(invited), 0)
                self.assertEqual(states("identities").get(name), "enrolled")
                self.assertEqual(states("revoke", invited), {name: "revoked"})
                self.assertEqual(call(invited), 3)

    def test_an_operators_own_ca_works_with_and_without_its_key(self):
        files = {"tls": "files", "ca": "ca/tls.crt", "certificate": "s/tls.crt", "key": "s/tls.key"}
        with SecureCluster(files, rounds=1) as cluster:
            signed = "-CA ca/tls.crt -CAkey ca/tls.key -addext basicConstraints=CA:FALSE"
            for name, more in (
                ("ca", "-subj /CN=ours"),
                ("s", f"-subj /CN=server {signed} -addext subjectAltName=IP:127.0.0.1"),
                ("o", f"-subj /CN=admin/OU=operator {signed}"),
                ("w", f"-subj /CN=worker-0/OU=worker {signed}"),
            ):
                Path(cluster.path(name)).mkdir()
                command = f"req -x509 -newkey rsa -nodes -keyout {name}/tls.key -out {name}/tls.crt"
                harness.run(f"openssl {command} {more}".split(), cwd=cluster.dir, check=True)
                shutil.copy(cluster.path("ca/tls.crt"), cluster.path(name, "ca.crt"))
            cluster.operator = cluster.path("o")
            cluster.start_coordinator()
            cluster.wait_log(cluster.start_worker(0, change={"credentials": "w"}), "joined")
            self.assertRegex(cluster.ctl("identities").stdout, "worker-0 +worker +enrolled")
            self.assertIn("security.ca_key", cluster.ctl("invite", "b").stderr)
            cluster.coordinator.kill()

            # Without the CA's key, the restore itself must confirm an operator.
            state, backup = cluster.path("state"), cluster.path("backup")
            harness.run([harness.CTL, "backup", state, "--out", backup], check=True)
            shutil.rmtree(state)
            restore = [harness.CTL, "restore", backup, "--out", state]
            self.assertIn("--confirm", harness.run(restore).stderr)
            harness.run([*restore, "--confirm", "admin"], check=True)
            cluster.start_coordinator()
            cluster.wait(lambda: not cluster.ctl("confirm", "worker-0").returncode, "it has called")
            cluster.coordinator.kill()
            cluster.settings["security"]["ca_key"] = "ca/tls.key"
            cluster.start_coordinator()
            cluster.join(1, cluster.invite("b"))
            cluster.finish()

    def test_the_operators_credentials_are_found_in_any_state_directory(self):
        with SecureCluster(change={"state": {"dir": "disk/kept"}}) as cluster:
            cluster.operator = cluster.path("disk/kept/operator")
            cluster.start_coordinator()
            status = [harness.CTL, "status", "--coordinator", f"127.0.0.1:{cluster.port}"]
            done = harness.run(status, cwd=cluster.dir)
            self.assertEqual(done.returncode, 0, done.stderr)

    def test_a_renewed_server_certificate_needs_no_restart(self):
        files = {"tls": "files", "ca": "ca.crt", "ca_key": "ca.key", "hosts": ["127.0.0.1"]}
        with SecureCluster({**files, "certificate": "s.crt", "key": "s.key"}) as cluster:

            def issue(name, more):
                command = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
                command += f" -subj /CN={name} -keyout {name}.key -out {name}.crt {more}"
                harness.run(["openssl", *command.split()], cwd=cluster.dir, check=True)

            def install(name, *kinds):
                for kind in kinds:
                    shutil.copy(cluster.path(f"{name}.{kind}"), cluster.path("draft"))
                    Path(cluster.path("draft")).replace(cluster.path(f"s.{kind}"))

            def serves(name):
                expected = Path(cluster.path(f"{name}.crt")).read_text()
                return ssl.get_server_certificate(("127.0.0.1", cluster.port)) == expected

            issue("ca", "-days 400")
            signed = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext"
            for name, days, host in (("old", 2, 1), ("other", 90, 2), ("new", 90, 1)):
                issue(name, f"{signed} subjectAltName=IP:127.0.0.{host} -days {days}")
            install("old", "crt", "key")
            coordinator = cluster.start_coordinator()
            self.assertEqual([one["kind"] for one in cluster.status()["health"]], ["certificate"])
            for kind, problem in (("crt", "does not match"), ("key", "does not cover 127.0.0.1")):
                install("other", kind)
                cluster.wait_log(coordinator, problem)
                self.assertTrue(serves("old"))
            install("new", "crt", "key")
            cluster.wait(lambda: serves("new"), "the new certificate", pause=0.3)
            self.assertEqual(cluster.status()["health"], [])
            # A token pins the root, which the new chain must include too.
            done = cluster.login(cluster.invite("guest", "--role", "viewer"), "guest")
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual(coordinator.terminate(), 0)

    def test_a_corrected_token_replaces_a_wrong_one(self):
        with SecureCluster(workers=1, rounds=1) as cluster:
            cluster.start_coordinator()
            self.ends(cluster.join(0, cluster.invite("v", "--role", "viewer")), 3, "role viewer")
            cluster.join(0, cluster.invite("a"))
            cluster.finish()

    def test_a_run_does_not_fall_back_to_plain_text(self):
        with SecureCluster() as cluster:
            cluster.start_coordinator().kill()
            cluster.settings["security"]["tls"] = None
            cluster.start_coordinator()
            self.assertIn("requires TLS", harness.Cluster.ctl(cluster, "status").stderr)

    def test_plain_text_beyond_loopback_warns(self):
        with harness.Cluster() as cluster:
            cluster.settings["listen"]["control"] = f"0.0.0.0:{cluster.port}"
            self.assertIn("plain text on", cluster.start_coordinator().log())
            self.assertIn("plain text on", cluster.ctl("status").stdout)

    def test_one_worker_file_serves_many_nodes(self):
        with harness.Cluster(rounds=1) as cluster:
            cluster.start_coordinator()
            shared = {"name": "node-${RANK}", "scratch": "~/s-$RANK", "shard": "train-${RANK}.bin"}
            self.ends(cluster.start_worker(0, {"RANK": ""}, change=shared), 2, "RANK is not set")
            for rank in (0, 1):
                cluster.start_worker(rank, {"RANK": str(rank), "HOME": cluster.dir}, change=shared)
            cluster.finish()
            self.assertEqual([w["name"] for w in cluster.status()["workers"]], ["node-0", "node-1"])
            self.assertTrue(Path(cluster.path("s-1")).is_dir())


if __name__ == "__main__":
    harness.main()
