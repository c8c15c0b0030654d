"""docs/recovery.md with its own commands, and a certificate that is renewed on disk."""

import os
import shutil
import time
from pathlib import Path

import guide
import harness
from security_test import SecureCluster

OPENSSL_CA = """
[ca]
default_ca = site
[site]
database = issued
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
policy = subject
[subject]
commonName = supplied
organizationalUnitName = optional
"""


class Recovery(guide.Case):
    def test_a_lost_vm_and_a_new_address(self):
        local_runs = guide.page("docs/recovery.md").partition("## Store runs")[0]
        _, back_up, restore, serve, confirm, move = guide.blocks("sh", local_runs)
        with SecureCluster(workers=1, rounds=harness.ENDLESS) as cluster:
            cluster.start_coordinator()
            token = cluster.invite("site", "--reusable", "720h")
            cluster.join(0, token, "--name", "a")
            cluster.wait_version(1)
            self.shell(back_up, cluster.dir)

            # The worker moves to a new node, and then the VM is lost.
            cluster.workers[0].terminate()
            shutil.rmtree(cluster.path("scratch-0"))
            time.sleep(1)  # Certificates are dated to the second.
            token = cluster.invite("site-a")
            worker = cluster.join(0, token)
            cluster.wait_log(worker, "joined run")
            cluster.coordinator.kill()
            shutil.rmtree(cluster.path("state"))
            cluster.start_coordinator()
            cluster.wait_log(worker, "another CA")
            cluster.coordinator.kill()
            shutil.rmtree(cluster.path("state"))

            key = os.environ["DILOCO_RECOVERY_KEY"]
            self.shell(self.replaced(restore, {"...": key}), cluster.dir)
            cluster.coordinator = guide.start(cluster, ".", "exec " + serve)
            cluster.wait_log(cluster.coordinator, "serving run=")
            cluster.wait_log(cluster.coordinator, "site-a waits for your confirmation")
            self.shell(confirm, cluster.dir)
            cluster.wait_progress()
            self.assertEqual(worker.log().count("another CA"), 1)
            self.assertNotIn("ssl_transport_security", worker.log())

            self.assertEqual(worker.terminate(), 0)
            cluster.coordinator.kill()
            cluster.port = harness.free_port()
            address = cluster.settings["listen"]["control"] = f"127.0.0.1:{cluster.port}"
            cluster.start_coordinator()
            shard = harness.data_dir() + "/train-0"
            changes = {"--ranks auto": f"--shard {shard}.bin", "vm2.example.org:7600": address}
            script = "DILOCO_SCRATCH=scratch-0 exec " + self.replaced(move, changes)
            moved = guide.start(cluster, ".", script)
            cluster.wait_log(moved, "joined run")
            self.assertEqual(moved.terminate(), 0)
            # A launcher passes the old token at every start.
            cluster.wait_log(cluster.join(0, token), "joined run")

    @harness.margins(8, 200)
    def test_a_worker_outlives_a_certificate_that_its_site_has_renewed(self, seconds):
        files = {"tls": "files", "ca": "ca/tls.crt", "certificate": "s/tls.crt", "key": "s/tls.key"}
        with SecureCluster(files, workers=1, rounds=harness.ENDLESS) as cluster:

            def openssl(arguments):
                harness.run(["openssl", *arguments.split()], cwd=cluster.dir, check=True)

            def issue(until):
                end = time.strftime("%y%m%d%H%M%SZ", time.gmtime(until))
                openssl(
                    "ca -batch -notext -config ca.cnf -cert ca/tls.crt -keyfile ca/tls.key"
                    f" -in w.csr -out new.crt -enddate {end}"
                )
                Path(cluster.path("new.crt")).rename(cluster.path("w/tls.crt"))

            signed = "-x509 -CA ca/tls.crt -CAkey ca/tls.key -addext basicConstraints=CA:FALSE"
            key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
            for name, more in (
                ("ca", "-x509 -out ca/tls.crt -subj /CN=ours"),
                ("s", f"{signed} -out s/tls.crt -subj /CN=s -addext subjectAltName=IP:127.0.0.1"),
                ("o", f"{signed} -out o/tls.crt -subj /CN=admin/OU=operator"),
                ("w", "-out w.csr -subj /CN=worker-0/OU=worker"),
            ):
                Path(cluster.path(name)).mkdir()
                openssl(f"req {key} -keyout {name}/tls.key {more}")
                shutil.copy(cluster.path("ca/tls.crt"), cluster.path(name, "ca.crt"))
            Path(cluster.path("ca.cnf")).write_text(OPENSSL_CA)
            Path(cluster.path("issued")).touch()
            cluster.operator = cluster.path("o")
            cluster.start_coordinator()
            cluster.ctl("pause")
            expiry = time.time() + seconds
            issue(expiry)
            worker = cluster.start_worker(0, change={"credentials": "w"})
            while worker.code() is None and "joined run" not in worker.log():
                time.sleep(0.05)
            issue(expiry + 86400)
            harness.require(time.time() < expiry - seconds / 2, "it is renewed in time")
            time.sleep(expiry + 2 - time.time())
            cluster.ctl("resume")
            cluster.wait_progress()


if __name__ == "__main__":
    harness.main()
