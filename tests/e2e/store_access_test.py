"""Users' stores: addressing, keys that expire, CAs, proxies, and sites that the store refuses."""

import json
import os
import unittest
from pathlib import Path
from urllib.parse import parse_qsl, unquote

import harness
import loopback_tls
import store_run
import store_server
from store_proxies import Front, Request
from store_run import KEYS, StoreRun

SMALL = {"model": {"hidden": 32, "ffn": 64}}


def doctor(run: StoreRun, **env: str) -> str:
    """Returns the lines on the store. The unknown device spares the training trial."""
    site = ("--coordinator", run.address, "--scratch", run.path("site"), "--device", "cuda:99")
    said: str = harness.run([harness.WORKER, "doctor", *site], env=os.environ | env).stdout
    return "\n".join(line for line in said.splitlines() if line.startswith("store "))


def refuse(front: Front, pattern: str, status: int) -> None:
    front.rule = lambda request: status if request.matches(pattern) else None


class Access(store_run.StoreTest):
    def test_a_credential_process_in_the_config_file(self) -> None:
        with StoreRun(self.server, change=SMALL) as run:
            keys = {
                "Version": 1,
                "AccessKeyId": store_server.ACCESS_KEY,
                "SecretAccessKey": store_server.SECRET_KEY,
            }
            Path(run.path("keys.json")).write_text(json.dumps(keys, indent=1))
            config = Path(run.path("config"))
            config.write_text(f"[profile lab]\ncredential_process = cat {run.path('keys.json')}\n")
            env = {"AWS_CONFIG_FILE": str(config), "AWS_PROFILE": "lab"}
            run.start_coordinator(env=env).terminate()
            Path(run.path("keys.json")).unlink()
            failed = run.start_coordinator(ready=False, env=env)
            self.assertEqual(failed.wait(), 75, failed.log())
            self.assertIn("credential_process", failed.log())

    def test_a_full_bucket_at_the_start_is_temporary(self) -> None:
        with StoreRun(self.server, front=True, change=SMALL) as run:
            refuse(run.front, "PUT", 507)
            coordinator = run.start_coordinator(ready=False)
            run.wait_for(coordinator, "quota")
            run.front.rule = lambda request: None
            run.wait_for(coordinator, "serving run=")

    def test_the_doctor_tries_the_store(self) -> None:
        with StoreRun(self.server, front=True, change=SMALL) as run:
            run.start_coordinator()
            closed = f"127.0.0.1:{harness.free_port()}"
            self.assertRegex(doctor(run), "(?s)download works.*upload works")
            refuse(run.front, "PUT .*/uploads/", 413)
            self.assertRegex(doctor(run), "(?s)download works.*FAILED: upload.*413.*size")
            if harness.LONG:
                self.assertIn("FAILED: download", doctor(run, DILOCO_STORE_PROXY=closed))

    def test_the_store_can_bypass_the_proxy(self) -> None:
        env = {"DILOCO_PROXY": f"127.0.0.1:{harness.free_port()}", "DILOCO_STORE_PROXY": "none"}
        with StoreRun(self.server, change=SMALL) as run:
            run.start_coordinator(env=KEYS | env)

    def test_a_private_ca(self) -> None:
        with StoreRun(self.server, front=True, change=SMALL) as run:
            certificate = run.path("store.crt")
            context = loopback_tls.server_context(certificate)
            run.front.socket = context.wrap_socket(run.front.socket, server_side=True)
            run.settings["store"]["endpoint"] = f"https://{run.front.address}"
            untrusting = run.start_coordinator(ready=False)
            self.assertEqual(untrusting.wait(), 1, untrusting.log())
            self.assertIn("AWS_CA_BUNDLE", untrusting.log())
            run.start_coordinator(env=KEYS | {"AWS_CA_BUNDLE": certificate})

    def test_a_bucket_in_the_endpoint_is_named(self) -> None:
        with StoreRun(self.server, change=SMALL) as run:
            run.settings["store"]["endpoint"] += f"/{store_server.BUCKET}"
            coordinator = run.start_coordinator(ready=False)
            self.assertEqual(coordinator.wait(), 2, coordinator.log())
            self.assertIn("the bucket belongs in store.url", coordinator.log())

    def test_a_bucket_in_the_host_name_of_the_endpoint_is_named(self) -> None:
        def prepend_bucket(request: Request) -> None:
            path, _, query = request.target.partition("?")
            own = {name: value for name, value in parse_qsl(query) if "X-Amz-" not in name}
            path = f"/{store_server.BUCKET}{unquote(path)}"
            request.target = store_server.presign(request.method, run.front.address, path, own)

        with StoreRun(self.server, front=True, change=SMALL) as run:
            run.front.rule = prepend_bucket
            coordinator = run.start_coordinator(ready=False)
            self.assertEqual(coordinator.wait(), 1, coordinator.log())
            self.assertIn("remove the bucket from the endpoint", coordinator.log())

    def test_refused_deletes_raise_a_finding(self) -> None:
        with StoreRun(
            self.server, front=True, workers=1, rounds=harness.ENDLESS, change=SMALL
        ) as run:
            run.start_coordinator()
            self.assertEqual(run.metric("store_errors_total"), 0)
            refuse(run.front, "^(DELETE|POST) ", 403)
            run.start_workers()
            run.wait(lambda: "cannot be deleted" in run.findings(), "the finding", pause=0.2)
            self.assertIn("HTTP 403", run.findings())
            self.assertGreater(run.metric("store_errors_total"), 0)
            run.front.rule = lambda request: None
            run.wait(lambda: "cannot be deleted" not in run.findings(), "its end", pause=0.2)
            run.wait(lambda: not run.keys("uploads/f00/r000001/"), "old uploads are deleted")

    @harness.margins(3, 20, 120)
    def test_a_failing_credential_process_raises_a_finding(self, seconds: int) -> None:
        with StoreRun(self.server, change=SMALL) as run:
            keys = {
                "Version": 1,
                "AccessKeyId": store_server.ACCESS_KEY,
                "SecretAccessKey": store_server.SECRET_KEY,
                "Expiration": "%s",
            }
            expiry = f"$(date -u -d '{seconds} seconds' +%FT%TZ)"
            working = f"printf '{json.dumps(keys)}\\n' {expiry}"
            script, config = Path(run.path("keys.sh")), Path(run.path("config"))
            script.write_text(working)
            config.write_text(f"[default]\ncredential_process = sh {script}\n")
            coordinator = run.start_coordinator(ready=False, env={"AWS_CONFIG_FILE": str(config)})
            try:
                run.wait_for(coordinator, "serving run=")
                script.write_text("exit 7")
                run.wait(lambda: "exited with 7" in run.findings(), "the finding", pause=0.2)
            finally:
                harness.require("already expired" not in coordinator.log(), "keys come in time")
            self.assertRegex(run.findings(), "cannot be renewed.*credential_process")
            self.assertGreater(run.metric("store_errors_total"), 0)
            if harness.LONG:
                script.write_text(working)
                run.wait(lambda: "renewed" not in run.findings(), "its end", pause=0.5)

    @harness.long
    def test_a_worker_outlasts_a_proxy_that_answers_with_its_own_page(self) -> None:
        with StoreRun(self.server, front=True, workers=1, change=SMALL) as run:
            run.start_coordinator()
            # Each read of the worker is followed by the coordinator's check of the slice.
            answers = iter([200, None] * 4)
            run.front.rule = lambda request: (
                next(answers, None) if request.matches("GET .*/versions/") else None
            )
            run.start_workers(flags=harness.DEBUG)  # Repeated interruptions are debug lines.
            run.finish()
            self.assertGreaterEqual(run.workers[0].log().count("DATA_LOSS"), 2)

    @harness.long
    def test_a_worker_that_the_store_refuses_is_named(self) -> None:
        with StoreRun(self.server, front=True, workers=1, change=SMALL) as run:
            run.start_coordinator()

            def named(words: str) -> bool:
                return any(words in finding["text"] for finding in run.status().get("health", []))

            refuse(run.front, "GET .*/versions/", 403)
            run.start_workers()
            run.wait(lambda: named("its downloads fail"), "the downloads are named")
            self.assertEqual(run.metric("sent_bytes_total"), 0)
            refuse(run.front, "PUT .*/uploads/", 413)
            run.wait(lambda: named("its uploads fail"), "the uploads are named")
            self.assertTrue(named("HTTP 413"))
            self.assertGreaterEqual(run.metric("store_errors_total"), 6)
            self.assertGreater(run.metric("sent_bytes_total"), 0)
            run.front.rule = lambda request: None
            run.finish()


class VirtualHosts(store_server.Server):
    def minio_command(self) -> tuple[list[str], dict[str, str]]:
        arguments, settings = super().minio_command()
        return arguments, settings | {"MINIO_DOMAIN": "localhost"}


class OwnServer(unittest.TestCase):
    @harness.long
    def test_virtual_hosts_and_the_warning_of_versioning(self) -> None:
        with VirtualHosts("minio") as server, StoreRun(server, front=True, change=SMALL) as run:
            enable = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
            self.assertEqual(server.request("PUT", "", enable, {"versioning": ""})[0], 200)
            hosts = set()
            run.front.rule = lambda request: hosts.add(request.headers["host"])
            # libcurl takes every name below localhost for loopback, without asking DNS.
            endpoint = f"localhost:{run.front.port}"
            run.settings["store"] |= {"endpoint": f"http://{endpoint}", "addressing": "virtual"}
            run.start_all()
            run.finish()
            self.assertEqual(run.coordinator.log().count("has versioning"), 1)
            run.json("verify", run.path("state"))
            self.assertEqual(hosts, {f"{store_server.BUCKET}.{endpoint}"})


if __name__ == "__main__":
    store_run.main()
