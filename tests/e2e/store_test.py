"""A run in an object store ends with the digests of the same local run."""

import dataclasses
import re
import sys
from pathlib import Path

import harness
import journal
import store_run
from store_proxies import ConnectProxy
from store_run import DEBUG, LocalRun, StoreRun, local_digests

PRESETS = {
    "diloco": {},
    "fedavg": {},
    "streaming": {"interval": 4},
    # Timing decides the result of its quorum and of `slip`, also in a local run.
    "decoupled": {
        "merge_rule": "mean",
        "interval": 4,
        "fragments": 3,
        "quorum": "all",
        "merge": "exact",
    },
    "sparse": {},
    "spectral": {"flatten": True},
}
PYTHON_WORKER = [sys.executable, "-B", Path(__file__).with_name("store_python_worker.py")]


class Digests(store_run.StoreTest):
    def compare(self, aggregators, **settings):
        with StoreRun(self.server, **settings) as run:
            run.start_coordinator(flags=DEBUG)
            started = run.start_aggregators(aggregators, DEBUG)
            run.start_workers(flags=DEBUG)
            self.assertEqual(run.finish(), local_digests(**settings))
            for kind in ("validate", "aggregate"):
                by = "aggregator" if aggregators else "coordinator"
                self.assertGreater(run.tasks_done(by, kind), 0, kind)
            # The coordinator holds no model: this is less than a byte a parameter.
            self.assertLess(run.state_bytes(), run.status()["parameters"])

            def rounds_with_uploads():
                return {re.search(r"/f\d+/r\d+/", key)[0] for key in run.keys("uploads/")}

            fragments = len(run.status()["rounds"])
            run.wait(lambda: len(rounds_with_uploads()) == fragments, "older uploads are deleted")
            self.assertEqual(run.keys("probe/"), [])
            for aggregator in started:
                self.assertEqual(aggregator.terminate(), 0, aggregator.log())

    def test_three_aggregators(self):
        self.compare(3)

    def test_one_aggregator_with_streaming_fragments(self):
        self.compare(1, rounds=2, change={"sync": {"preset": "streaming", "interval": 4}})

    @harness.long
    def test_every_preset(self):
        for preset, sync in PRESETS.items():
            for aggregators in (0, 1, 3):
                with self.subTest(preset=preset, aggregators=aggregators):
                    self.compare(aggregators, change={"sync": {"preset": preset, **sync}})

    @harness.long
    def test_other_rules_and_codecs(self):
        for workers, change in (
            (2, {"outer": {"rule": "adam"}, "sync": {"down": "int8"}}),
            (2, {"outer": {"rule": "yogi"}, "sync": {"up": "int8_buckets", "down": "e3m0"}}),
            (2, {"sync": {"up": "topk4", "down": "topk4", "lossless": "zstd"}}),
            (2, {"sync": {"stagger": False, "fragments": 2, "down": "fp16"}}),
            (2, {"sync": {"transfer": "fast", "fragments": 3}}),
            (4, {"sync": {"merge_rule": "trimmed_mean", "up": "bf16"}}),
        ):
            for aggregators in (0, 3):
                with self.subTest(change=change, aggregators=aggregators):
                    self.compare(aggregators, workers=workers, change=change)

    @harness.long
    def test_python_workers(self):
        def train(run):
            del run.settings["data"]
            run.settings["model"] = {"from": "initial.safetensors"}
            del run.settings["train"]["optimizer"]
            harness.run([*PYTHON_WORKER, run.path("initial.safetensors")], check=True)
            run.start_coordinator()
            for number in range(run.count):
                command = [*PYTHON_WORKER, run.address, str(number), run.path(f"scratch-{number}")]
                run.workers[number] = run.start_program(command, f"python-{number}")
            return run.finish()

        with LocalRun() as local, StoreRun(self.server) as run:
            self.assertEqual(train(run), train(local))

    def test_workers_reach_the_store_through_their_proxy(self):
        with StoreRun(self.server) as run:
            ports = {run.port, self.server.port}
            proxy = run.stack.enter_context(ConnectProxy({port: port for port in ports}))
            run.start_coordinator()
            run.start_workers(env={"DILOCO_PROXY": proxy.address})
            self.assertEqual(run.finish(), local_digests())
            self.assertEqual(proxy.used, ports)
            self.assertEqual(run.tasks_done("aggregator"), 0)
            self.assertEqual(len([k for k in run.keys("versions/f00/v000003") if "theta" in k]), 3)
            journal.check(self, run)

    def test_a_workers_url_writes_only_its_own_slice_once(self):
        with StoreRun(self.server, front=True, workers=1, rounds=1) as run:
            hold = run.front.hold(r"PUT .*/uploads/.*/00000\.0$")
            run.start_all()
            run.wait_held(hold)
            # Without the checksum, only the signature can make the store refuse.
            put = hold.requests[0]
            del put.headers["content-md5"]
            key = re.search(rf"{run.prefix}/[^?]*", put.target)[0]

            def status(**change):
                request = dataclasses.replace(put, **change)
                length = {"content-length": str(len(request.body))}
                request.headers = request.headers | length
                # MinIO refuses before it has read the body, and may then reset the connection.
                try:
                    return request.send(self.server.port)[0]
                except ConnectionError:
                    return 403

            unconditional = {k: v for k, v in put.headers.items() if k != "if-none-match"}
            self.assertNotEqual(unconditional, put.headers)
            other_key = f"{run.prefix}/elsewhere"
            for name, change in {
                "shorter": {"body": put.body[:-1]},
                "longer": {"body": put.body + b"x"},
                "another key": {"target": put.target.replace(key, other_key)},
                "unconditional": {"headers": unconditional},
                "read": {"method": "GET", "body": b""},
                "delete": {"method": "DELETE", "body": b""},
            }.items():
                self.assertIn(status(**change), (400, 403), name)
            for absent in (key, other_key):
                self.assertEqual(self.server.request("GET", absent)[0], 404)

            self.assertEqual(status(), 200)
            other_bytes = bytes(len(put.body))
            self.assertIn(status(body=other_bytes), (403, 412))
            self.assertIn(status(body=other_bytes, headers=unconditional), (400, 403))
            self.assertEqual(self.server.get(key), put.body)
            # The worker's own request now finds its slice there, which is no error.
            hold.release()
            run.finish()


if __name__ == "__main__":
    store_run.main()
