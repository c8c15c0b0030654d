"""Runs with a gs:// URL, against the stand-in for Google Cloud Storage in google_store.py."""

import dataclasses
import hashlib
import signal
import time
import unittest
from urllib.parse import urlencode

import google_store
import harness
import journal
import store_server
from google_store import GoogleStore
from store_proxies import Balancer, Request
from store_run import KEYS, StoreRun, local_digests

SMALL = {"model": {"hidden": 32, "ffn": 64}}
CREATE = {"x-goog-if-generation-match": "0"}
# The refusals that a correct client meets.
HARMLESS = {"NoSuchKey", "NotImplemented", "PreconditionFailed"}


def google_run(store, change=None, **settings):
    run = StoreRun(store, workers=1, change=SMALL | (change or {}), **settings)
    run.settings["store"]["url"] = f"gs://{store_server.BUCKET}/{run.prefix}"
    return run


def signed_put(headers):
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    headers = {"host": "store.test"} | headers
    query = {
        "X-Goog-Algorithm": "GOOG4-HMAC-SHA256",
        "X-Goog-Credential": f"{store_server.ACCESS_KEY}/{now[:8]}/auto/storage/goog4_request",
        "X-Goog-Date": now,
        "X-Goog-Expires": 3600,
        "X-Goog-SignedHeaders": ";".join(sorted(headers)),
    }
    request = Request("PUT", f"/{store_server.BUCKET}/key?{urlencode(query)}", headers, b"bytes")
    request.target += f"&X-Goog-Signature={google_store.signature(request, 'X-Goog-')}"
    return request


class StandIn(unittest.TestCase):
    def test_the_harness_writes_no_run_file_that_would_reach_google(self) -> None:
        for endpoint in ({}, {"endpoint": "none"}):
            with (
                harness.Cluster(change={"store": {"url": "gs://bucket/run"} | endpoint}) as run,
                self.assertRaisesRegex(AssertionError, "must set store.endpoint"),
            ):
                run.write_run_file()

    def test_the_canonical_request_is_that_of_googles_conformance_test(self):
        # This is "Simple GET" in storage/v1/v4_signatures.json of googleapis/conformance-tests.
        account = "test-iam-credentials@dummy-project-id.iam.gserviceaccount.com"
        query = {
            "X-Goog-SignedHeaders": "host",
            "X-Goog-Algorithm": "GOOG4-RSA-SHA256",
            "X-Goog-Credential": f"{account}/20190201/auto/storage/goog4_request",
            "X-Goog-Date": "20190201T090000Z",
            "X-Goog-Expires": 10,
        }
        target = f"/test-bucket/test-object?{urlencode(query)}"
        request = Request("GET", target, {"host": "storage.googleapis.com"}, b"")
        self.assertEqual(
            hashlib.sha256(google_store.canonical_request(request, "X-Goog-").encode()).hexdigest(),
            "00e2fb794ea93d7adb703edaebdd509821fcc7d4f1a79ac5c8d2b394df109320",
        )

    def test_it_enforces_googles_rules(self):
        plain, create = signed_put({}), signed_put(CREATE)
        with GoogleStore() as store:
            for what, request, status in (
                ("a create", create, 200),
                ("a second create", create, 412),
                ("Amazon's condition", signed_put({"if-none-match": "*"}), 200),
                ("mixed headers", signed_put(CREATE | {"x-amz-meta-a": "b"}), 400),
                ("an unsigned header", dataclasses.replace(plain, headers=create.headers), 400),
                ("a missing header", dataclasses.replace(create, headers=plain.headers), 400),
                ("another method", dataclasses.replace(plain, method="DELETE"), 403),
            ):
                self.assertEqual(store.answer(request)[0], status, what)


class Google(unittest.TestCase):
    def assert_unharmed(self, run):
        self.assertEqual(run.finish(), local_digests(workers=1, change=SMALL))
        journal.check(self, run)
        run.json("verify", run.write_run_file())

    @harness.margins(2, 15, 90)
    def test_a_run_trains_and_a_standby_fences_its_frozen_leader(self, seconds):
        change = {"store": {"takeover_after": f"{seconds}s"}}
        with GoogleStore() as store, google_run(store, change, front=True) as run:
            balancer = run.stack.enter_context(Balancer())
            balancer.add(run)
            upload = run.front.hold("PUT .*/uploads/f00/r000002/")
            leader = run.start_coordinator()
            run.start_workers(change={"coordinator": balancer.address})
            run.wait_held(upload)
            commit = run.front.hold("PUT .*/journal/")
            upload.release()
            run.wait_held(commit)
            leader.freeze()
            harness.require(leader.code() is None, "the leader still leads")

            # The standby bypasses the front, where the leader's commit still waits.
            run.move_to_second_machine()
            run.settings["store"]["endpoint"] = store.endpoint
            balancer.add(run)
            run.start_coordinator(flags=["--standby"])
            self.assertEqual(commit.requests[0].send(store.port)[0], 412)
            commit.release()
            leader.signal(signal.SIGCONT)
            self.assertEqual(leader.wait(), 1, leader.log())
            self.assertIn("another coordinator has taken over", leader.log())
            self.assertNotIn("round 2 closed", leader.log())

            self.assert_unharmed(run)
            self.assertEqual(run.status()["fencing"]["epoch"], 2)
            run.wait(lambda: not run.keys("uploads/f00/r000001/"), "old uploads are deleted")
            self.assertGreater(store.continued_listings, 0)
            self.assertLessEqual(set(store.refusals), HARMLESS)

    @harness.long
    def test_a_run_copes_with_one_write_a_second_to_an_object(self):
        with GoogleStore(write_pause=1) as store, google_run(store) as run:
            run.start_all()
            self.assert_unharmed(run)
            self.assertIn("SlowDown", store.refusals)
            self.assertLessEqual(set(store.refusals), HARMLESS | {"SlowDown"})

    def test_the_probe_refuses_an_s3_url(self):
        with GoogleStore() as store, StoreRun(store, change=SMALL) as run:
            coordinator = run.start_coordinator(ready=False)
            self.assertEqual(coordinator.wait(), 1, coordinator.log())
            self.assertIn("accepts a second create", coordinator.log())
            self.assertEqual(run.keys(), [])

    def test_a_wrong_secret_is_named(self):
        with GoogleStore() as store, google_run(store) as run:
            env = KEYS | {"AWS_SECRET_ACCESS_KEY": "wrong"}
            coordinator = run.start_coordinator(ready=False, env=env)
            self.assertEqual(coordinator.wait(), 1, coordinator.log())
            self.assertIn("check the secret", coordinator.log())

    def test_a_leftover_session_token_of_aws_is_not_sent(self):
        with GoogleStore() as store, google_run(store) as run:
            run.start_coordinator(env=KEYS | {"AWS_SESSION_TOKEN": "token"})
            self.assertLessEqual(set(store.refusals), HARMLESS)


if __name__ == "__main__":
    harness.main()
