"""A Cluster whose run lives in an object store, and the base class of the store tests."""

import atexit
import contextlib
import copy
import functools
import json
import os
import re
import secrets
import sys
import unittest
from pathlib import Path

import harness
import store_server
from store_proxies import Front

# No program may find the user's proxy.
for variable in ("DILOCO_PROXY", "DILOCO_STORE_PROXY"):
    os.environ.pop(variable, None)

KEYS = {
    "AWS_ACCESS_KEY_ID": store_server.ACCESS_KEY,
    "AWS_SECRET_ACCESS_KEY": store_server.SECRET_KEY,
}
SECRETS = re.compile(f"(?i){store_server.SECRET_KEY}|X-(Amz|Goog)-Signature")
# 754,304 parameters, which make three slices.
SETTINGS = {
    "model": {"hidden": 128, "ffn": 768},
    "train": {"batch_tokens": harness.SEQ_LEN},
    "sync": {"interval": 2},
    "join": {"probe": False},
    "keep": {"last": 2, "every": 0},
}
DEBUG = harness.DEBUG


class LocalRun(harness.Cluster):
    """The same run as a StoreRun of the same arguments, without the store."""

    def __init__(self, workers=2, rounds=3, change=None):
        super().__init__(workers, rounds, change=SETTINGS)
        del self.settings["outer"], self.settings["eval"], self.settings["state"]["image_every"]
        self.settings = harness.merged(self.settings, change or {})
        self.set_rounds(rounds)
        self.address = f"127.0.0.1:{self.port}"

    def set_rounds(self, rounds):
        self.rounds = rounds
        steps = rounds * self.count * self.settings["sync"]["interval"]
        self.settings["train"]["tokens"] = steps * self.settings["train"]["batch_tokens"]

    def start_workers(self, **options):
        for number in range(self.count):
            self.start_worker(number, **options)

    def start_worker(self, number, env=None, flags=(), change=None):
        checkpoint = {"checkpoint": {"every": "1h", "with_update": False}}
        return super().start_worker(number, env, flags, checkpoint | (change or {}))

    def finish(self, timeout=harness.PATIENCE):
        """Returns the final digests of all fragments."""
        super().finish(timeout)
        return [fragment["digest"] for fragment in self.status()["rounds"]]


_local_digests = {}


def local_digests(**settings):
    key = repr(settings)
    if key not in _local_digests:
        with LocalRun(**settings) as run:
            run.start_all()
            _local_digests[key] = run.finish()
    return _local_digests[key]


class StoreRun(LocalRun):
    """Only coordinators and `tool` get the keys. Leaving it checks that no output has a secret.

    With `front`, all programs reach the store through `self.front`.
    """

    def __init__(self, server, front=False, **settings):
        super().__init__(**settings)
        self.server = server
        self.stack = contextlib.ExitStack()
        self.front = self.stack.enter_context(Front(server.port)) if front else None
        self.prefix = f"tests/{secrets.token_hex(4)}"
        self.settings["store"] = {
            "url": f"s3://{store_server.BUCKET}/{self.prefix}",
            "endpoint": f"http://{self.front.address}" if front else server.endpoint,
            **self.settings.get("store", {}),
        }
        self.settings["listen"]["metrics"] = f"127.0.0.1:{harness.free_port()}"
        self.operator = self.path("state", "operator")
        self._outputs = []

    def __exit__(self, failure, *_):
        outputs = self._outputs + [process.log() for process in self._started]
        super().__exit__()
        self.stack.close()
        for line in "\n".join(outputs).splitlines():
            if not failure and SECRETS.search(line):
                raise AssertionError(f"a secret was printed: {line}")

    def start_coordinator(self, ready=True, flags=(), env=KEYS):
        command = [harness.COORDINATOR, "--config", self.write_run_file(), *DEBUG, *flags]
        self.coordinator = self.start_program(command, "coordinator", env)
        if ready:
            self.wait_log(self.coordinator, "serving run=")
        return self.coordinator

    def move(self, name):
        """Gives the next coordinator a state directory and a metrics port of its own."""
        self.settings["state"]["dir"] = name
        self.settings["listen"]["metrics"] = f"127.0.0.1:{harness.free_port()}"
        self.operator = self.path(name, "operator")

    def move_to_second_machine(self):
        """Gives the next coordinator its own directory and ports. Returns a copy of this run,
        whose `status` and `metric` still ask the first coordinator."""
        first = copy.copy(self)
        self.settings = copy.deepcopy(self.settings)
        self.move("standby")
        self.port = harness.free_port()
        self.settings["listen"]["control"] = f"127.0.0.1:{self.port}"
        return first

    def start_aggregator(self, name, flags=(), env=None, ready=True):
        command = [harness.COORDINATOR, "--aggregator", "--coordinator", self.address]
        aggregator = self.start_program([*command, "--name", name, *flags], name, env)
        if ready:
            self.wait_for(aggregator, "aggregating for")
        return aggregator

    def start_aggregators(self, count, flags=()):
        started = [self.start_aggregator(f"aggregator-{n}", flags) for n in range(count)]
        self.wait(lambda: self.metric("aggregators") == count, "the aggregators are counted")
        return started

    def wait_for(self, process, text):
        """Like wait_log, but fails as soon as the process ends."""
        self.wait(lambda: text in process.log() or process.code() is not None, text)
        if text not in process.log():
            self.fail(f"{process.log_path} ended without '{text}'")

    def wait_held(self, hold, count=1):
        self.wait(lambda: len(hold.requests) >= count, "the store gets the awaited request")

    def page(self, path):
        return harness.get(f"http://{self.settings['listen']['metrics']}{path}")

    def metric(self, name, *labels):
        """The sum of the coordinator's series that have all these labels, such as by="x"."""
        pattern = rf"^diloco_coordinator_{name}(\{{.*\}})? (\S+)$"
        series = re.findall(pattern, self.page("/metrics")[1], re.MULTILINE)
        return sum(float(value) for has, value in series if all(x in has for x in labels))

    def tasks_done(self, by, kind="aggregate"):
        return self.metric("tasks_total", f'by="{by}"', f'kind="{kind}"', 'result="done"')

    def health(self):
        return [finding["kind"] for finding in self.status().get("health", [])]

    def findings(self):
        return "\n".join(finding["text"] for finding in self.status().get("health", []))

    def ctl(self, *arguments, timeout=harness.PATIENCE):
        if "security" in self.settings:
            arguments = ("--credentials", self.operator, *arguments)
        return self._noted(super().ctl(*arguments, timeout=timeout))

    def tool(self, *arguments, env=KEYS):
        """Runs an offline command of dilococtl."""
        return self._noted(harness.run([harness.CTL, *arguments], env=os.environ | env))

    def _noted(self, done):
        self._outputs += [done.stdout, done.stderr]
        return done

    def json(self, *arguments):
        """The objects that an offline command prints. It must succeed."""
        done = self.tool(*arguments, "--json")
        if done.returncode:
            self.fail(f"{arguments} ended with {done.returncode}: {done.stdout}{done.stderr}")
        return [json.loads(line) for line in done.stdout.splitlines()]

    def journal_records(self):
        return self.json("inspect", self.write_run_file(), "--records")

    def keys(self, below=""):
        return self.server.keys(f"{self.prefix}/{below}")

    def state_bytes(self):
        files = Path(self.path(self.settings["state"]["dir"])).rglob("*")
        return sum(file.stat().st_size for file in files if file.is_file())


@functools.cache
def shared_server(kind):
    server = store_server.Server(kind).__enter__()
    atexit.register(server.__exit__)
    return server


class StoreTest(unittest.TestCase):
    """The tests of one file share a server, and each run has its own prefix."""

    kind = "minio"

    def setUp(self):
        self.server = shared_server(self.kind)

    def assert_accounted(self, run, fragments=1):
        """Every token was aggregated exactly once, according to the journal in the store."""
        [ledger] = run.json("ledger", run.write_run_file())
        self.assertTrue(ledger["closes"])
        self.assertEqual(len(ledger["fragments"]), fragments)
        for totals in ledger["fragments"]:
            self.assertEqual(totals["folded"], run.settings["train"]["tokens"], totals)
            self.assertEqual((totals["again"], totals["lost"]), (0, 0), totals)


def main():
    """The long form repeats every test on SeaweedFS."""
    module = sys.modules["__main__"]
    for case in StoreTest.__subclasses__():
        name = f"{case.__name__}OnSeaweedfs"
        variant = type(name, (case,), {"kind": "seaweedfs", "__module__": "__main__"})
        setattr(module, name, harness.long(variant))
    harness.main()
