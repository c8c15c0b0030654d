"""Real processes under test: a coordinator, workers and dilococtl on free ports.

Used by every e2e test. A Cluster is one run in a temporary directory; leaving
it ends every process it started. Waiting is always for a condition, with a
deadline; a missed one prints the status and the ends of all logs.

    with harness.Cluster(rounds=6, workers=2) as cluster:
        cluster.start_all()
        digest = cluster.finish()
"""
import atexit
import functools
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.error
import urllib.request

import long_form
import paper_settings
from paper_settings import merged

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
BIN = os.environ.get("DILOCO_BIN", os.path.join(ROOT, "build", "release", "bin"))
# A sanitized one may take its place: workers need LibTorch, which has none.
COORDINATOR = os.environ.get("DILOCO_COORDINATOR_BIN",
                             os.path.join(BIN, "diloco-coordinator"))
WORKER = os.path.join(BIN, "diloco-worker")
CTL = os.path.join(BIN, "dilococtl")
FIXTURES = (os.environ.get("DILOCO_FIXTURES")
            or os.path.join(ROOT, "tests", "fixtures", "data"))

# A missing path such as a/b must not be looked up on the hub.
os.environ["HF_HUB_OFFLINE"] = "1"

# No program may find the user's AWS keys, profiles or endpoint. The endpoint
# here is no URL, so a run file without store.endpoint is refused instead of
# being sent to AWS.
for variable in [name for name in os.environ if name.startswith("AWS_")]:
    del os.environ[variable]
os.environ.update(AWS_SHARED_CREDENTIALS_FILE="/nonexistent",
                  AWS_CONFIG_FILE="/nonexistent",
                  AWS_ENDPOINT_URL="tests-must-set-store.endpoint",
                  AWS_EC2_METADATA_DISABLED="true")

# Restores and standbys share this key. With an empty value, a run makes its own.
os.environ["DILOCO_RECOVERY_KEY"] = "5e" * 32

# The long form of a test runs under tests/run --all. See long_form.py.
LONG = bool(os.environ.get("DILOCO_E2E_LONG"))

VOCAB = 256
SEQ_LEN = 32
BATCH_TOKENS = 128
INTERVAL = 8
# Only detects a hang: a loaded machine must never reach it.
PATIENCE = 1800 if LONG else 600
# More rounds than any test waits for. Such a run ends with Cluster.stop().
ENDLESS = 100_000
# At this level, the coordinator also logs the opening of a round.
DEBUG = ("--log-level", "debug")

_data_dir = None
_digests = {}


def long(test):
    """Marks a test or a class that runs only in the long form."""
    skip = unittest.skipUnless(LONG, "set DILOCO_E2E_LONG=1")
    return long_form.mark(skip(test), "long")


def alone(test):
    """Marks a test or a class whose long form has the machine to itself, and
    so may assert a duration under `if harness.LONG`."""
    return long_form.mark(test, "alone")


class Overtaken(AssertionError):
    """A run or a timer got past the moment at which the test wanted to act."""


def require(premise, what):
    """Checks that a test has met the situation that it is about."""
    if not premise:
        raise Overtaken(f"the test needs that {what}")


def margins(*values):
    """Calls a test with the first value, such as a number of rounds, and with
    the next one only after `require` has failed. Other failures are final."""
    def decorate(test):
        @functools.wraps(test)
        def attempts(self):
            for value in values[:-1]:
                try:
                    return test(self, value)
                except Overtaken as error:
                    print(f"{value} is too tight: {error}", file=sys.stderr)
            return test(self, values[-1])
        return attempts
    return decorate


def fake_driver(version, init=0):
    """The environment of a machine with one GPU, whose driver supports that version of CUDA."""
    return {
        **os.environ,
        "LD_LIBRARY_PATH": os.path.join(BIN, os.pardir, "fake-driver"),
        "CUDA_VISIBLE_DEVICES": "0",
        "FAKE_CUDA_VERSION": str(version),
        "FAKE_CUDA_INIT": str(init),
    }


def free_port():
    """A TCP port that stays free, even while its server restarts. It lies
    below Linux's ephemeral range, and this process holds the UDP port of the
    same number as a lock against concurrent tests."""
    for port in random.SystemRandom().sample(range(20000, 32768), 1000):
        with socket.socket(type=socket.SOCK_DGRAM) as lock, \
                socket.socket() as probe:
            try:
                lock.bind(("127.0.0.1", port))
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            lock.detach()
            return port
    raise AssertionError("no free port on 127.0.0.1")


def run(command, timeout=PATIENCE, **more):
    """Runs a command to its end; stdout and stderr are text."""
    return subprocess.run(command, capture_output=True, text=True,
                          timeout=timeout, stdin=subprocess.DEVNULL, **more)


def data_dir():
    """Shards of Genesis, a verse a document, as bytes: made once a process."""
    global _data_dir
    if _data_dir is None:
        _data_dir = tempfile.mkdtemp(prefix="diloco-e2e-data-")
        atexit.register(shutil.rmtree, _data_dir, ignore_errors=True)
        verses = run(["bible", "-f", "Ge1:1-Ge50:26"])
        text = os.path.join(_data_dir, "text.txt")
        with open(text, "w", encoding="utf-8") as out:
            for verse in verses.stdout.splitlines():
                out.write(verse.split(" ", 1)[1] + "\n")
        made = run([WORKER, "tokenize", "--in", text, "--out", _data_dir,
                    "--tokenizer", "bytes", "--document-per-line",
                    "--valid-every", "20", "--parts", "3"])
        if made.returncode != 0:
            raise AssertionError("tokenize failed: " + made.stderr)
    return _data_dir


def get(url):
    """Status code and text of a page."""
    try:
        with urllib.request.urlopen(url, timeout=PATIENCE) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def one_line(text):
    """Whether a program said what it had to say in one line."""
    return len(text.strip().splitlines()) == 1


class SmallDisk:
    """A file system of a few megabytes at `path`; a test is skipped where none
    can be mounted. Unmounted lazily: what runs on it may still be there."""

    def __init__(self, path, size):
        self.path = path
        self._size = size
        self._ballast = os.path.join(path, "ballast")

    def __enter__(self):
        os.mkdir(self.path)
        done = run(["mount", "-t", "tmpfs", "-o", f"size={self._size}",
                    "tmpfs", self.path])
        if done.returncode != 0:
            raise unittest.SkipTest("cannot mount a tmpfs: " + done.stderr)
        return self

    def __exit__(self, *_):
        run(["umount", "--lazy", self.path])

    def fill(self):
        """Leaves not a byte free."""
        run(["dd", "if=/dev/zero", f"of={self._ballast}", "bs=4k"])

    def empty(self):
        os.remove(self._ballast)


class Process:
    """A program in a process group of its own, its output in a file."""

    def __init__(self, command, log, env=None):
        self.log_path = log
        self._reports_end = True
        with open(log, "wb") as out:
            # Ends with the test even when that is killed.
            self._child = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *command], stdin=subprocess.DEVNULL, stdout=out, stderr=out,
                start_new_session=True, env={**os.environ, **(env or {})})

    @property
    def pid(self):
        return self._child.pid

    def code(self):
        """The exit code, or None. Prints a failure once, unless the test
        killed the process."""
        code = self._child.poll()
        if code and self._reports_end:
            self._reports_end = False
            print(self.describe(), file=sys.stderr, flush=True)
        return code

    def describe(self):
        """One line that names the process and its exit status or signal."""
        code = self._child.poll()
        name = f"{os.path.basename(self.log_path)}: process {self.pid}"
        if code is None:
            return f"{name} is running"
        if code < 0:
            return f"{name} ended by signal {-code} ({signal.strsignal(-code)})"
        return f"{name} exited with status {code}"

    def signal(self, number):
        if self.code() is None:
            self._reports_end &= number != signal.SIGKILL
            os.killpg(self._child.pid, number)

    def freeze(self):
        """SIGSTOP, and waits until no thread runs: a busy machine takes its
        time, and an answer of the last moment is one. SIGCONT ends it."""
        self.signal(signal.SIGSTOP)
        threads = f"/proc/{self.pid}/task"
        until = time.monotonic() + PATIENCE
        while self.code() is None and not all(
                self._state(f"{threads}/{thread}") in "TtXZ"
                for thread in os.listdir(threads)):
            if time.monotonic() > until:
                raise AssertionError(f"process {self.pid} does not stop")
            time.sleep(0.001)

    @staticmethod
    def _state(thread):
        """The letter of proc(5); X: gone."""
        try:
            with open(thread + "/stat", encoding="utf-8") as file:
                return file.read().rpartition(")")[2].split()[0]
        except (FileNotFoundError, ProcessLookupError):
            return "X"

    def kill(self):
        """SIGKILL, and waits until it is gone."""
        self.signal(signal.SIGKILL)
        return self._child.wait(timeout=PATIENCE)

    def terminate(self):
        """SIGTERM; its exit code."""
        self.signal(signal.SIGTERM)
        return self.wait()

    def wait(self, timeout=PATIENCE):
        try:
            self._child.wait(timeout=timeout)
            return self.code()
        except subprocess.TimeoutExpired:
            raise AssertionError(
                f"{self._child.args} did not end in {timeout} s:\n"
                + tail(self.log_path)) from None

    def log(self):
        """What this process has written so far."""
        with open(self.log_path, encoding="utf-8", errors="replace") as text:
            return text.read()


def tail(path, lines=25):
    with open(path, encoding="utf-8", errors="replace") as text:
        log = text.readlines()
    start = next((i for i, line in enumerate(log) if "Sanitizer: " in line), -lines)
    return f"--- {path}\n" + "".join(log[start:])


def yaml(value):
    """A value in YAML's flow style; words stay unquoted. A key whose value is
    None is left out, and so has its default."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{k}: {yaml(v)}" for k, v in value.items()
                               if v is not None) + "}"
    if isinstance(value, bool):
        return str(value).lower()
    return str(value)


def leased():
    """A change of settings: the coordinator leases the windows of the data."""
    return {"data": {"assignment": "leased",
                     "manifest": os.path.join(data_dir(), "dataset.json")}}


class Cluster:
    """One run: its files, its coordinator and its workers by number. The run
    file has `settings`, and paper_settings.py's values for other keys."""

    def __init__(self, workers=2, rounds=6, seed=1, change=None):
        self.dir = tempfile.mkdtemp(prefix="diloco-e2e-")
        self.port = free_port()
        self.count = workers
        self.rounds = rounds
        self.workers = {}
        self.coordinator = None
        self._started = []
        self.settings = merged({
            "run": {"name": "genesis", "seed": seed},
            "model": {"from": "config", "layers": 2, "hidden": 32, "heads": 2,
                      "ffn": 64, "vocab": VOCAB, "tied": True},
            "data": {"seq_len": SEQ_LEN},
            "train": {"tokens": rounds * INTERVAL * BATCH_TOKENS * workers,
                      "batch_tokens": BATCH_TOKENS,
                      "optimizer": {"lr": 0.003}},
            # Far beyond a test's length, so that no deadline decides.
            "sync": {"interval": INTERVAL, "deadline": "10m"},
            "outer": {"momentum": 0.5},
            "join": {"wait_for": workers, "lease": "2m"},
            "eval": {"every": "never"},
            "listen": {"control": f"127.0.0.1:{self.port}", "metrics": "none"},
            "state": {"dir": "state", "image_every": 4},
            # Some tests have the state on a disk of a few megabytes.
            "keep": {"free_space": 0},
        }, change or {})

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self._started:
            process.kill()
        shutil.rmtree(self.dir, ignore_errors=True)

    def path(self, *parts):
        return os.path.join(self.dir, *parts)

    @property
    def leases(self):
        return self.settings["data"].get("assignment") == "leased"

    def _write(self, name, settings):
        # AWS_ENDPOINT_URL does not apply to gs://, which would reach Google.
        store = settings.get("store", {})
        if ("gs://" in str(store.get("url"))
                and "://" not in str(store.get("endpoint"))):
            raise AssertionError(f"{name}: tests must set store.endpoint")
        with open(self.path(name), "w", encoding="utf-8") as out:
            for key, value in settings.items():
                out.write(f"{key}: {yaml(value)}\n")
        return self.path(name)

    def start_program(self, command, name, env=None):
        log = self.path(f"{len(self._started):02}-{name}.log")
        process = Process(command, log, env)
        self._started.append(process)
        return process

    def write_settings(self, name, change=None):
        """Writes a run file of that name, and returns its path."""
        settings = merged(self.settings, change or {})
        return self._write(name, paper_settings.complete(settings))

    def write_run_file(self):
        return self.write_settings("run.yaml")

    def _shard_of(self, number):
        """Each worker needs its own shard, so those after the third get rotated copies."""
        name = f"train-{number % 3}.bin"
        if number < 3:
            return name
        with open(os.path.join(data_dir(), name), "rb") as shard:
            ids = shard.read()
        cut, path = 2000 * (number // 3), self.path(f"rotated-{number}.bin")
        if not os.path.exists(path):
            with open(path, "wb") as out:
                out.write(ids[cut:] + ids[:cut])
        return path

    def write_worker_file(self, number, change=None):
        return self._write(f"worker-{number}.yaml", merged({
            "coordinator": f"127.0.0.1:{self.port}",
            "name": f"worker-{number}",
            "threads": 1,
            "data_dir": data_dir(),
            "shard": "none" if self.leases else self._shard_of(number),
            "scratch": f"scratch-{number}",
            # Many tests compare a disturbed run with an undisturbed one.
            "checkpoint": {"every": "1s", "with_update": True},
        }, change or {}))

    def start_coordinator(self, ready=True, flags=()):
        """Starts it; with `ready`, returns when it answers."""
        self.coordinator = self.start_program(
            [COORDINATOR, "--config", self.write_run_file(), *DEBUG, *flags],
            "coordinator")
        if ready:
            self.wait_status(lambda _: True, "the coordinator answers")
        return self.coordinator

    def start_worker(self, number, env=None, flags=(), change=None,
                     program=None):
        self.workers[number] = self.start_program(
            [program or WORKER, "run", "--config",
             self.write_worker_file(number, change), *flags],
            f"worker-{number}", env)
        return self.workers[number]

    def start_all(self):
        self.start_coordinator()
        for number in range(self.count):
            self.start_worker(number)

    def ctl(self, *arguments, timeout=PATIENCE):
        return run([CTL, "--coordinator", f"127.0.0.1:{self.port}",
                    *arguments], timeout=timeout)

    def try_status(self):
        done = self.ctl("status", "--json")
        return json.loads(done.stdout) if done.returncode == 0 else None

    def status(self):
        status = self.try_status()
        if status is None:
            self.fail("dilococtl status failed")
        return status

    def events(self):
        """The journal's records as dilococtl prints them, of a finished run."""
        done = self.ctl("watch", "--json", "--from-start")
        if done.returncode != 0:
            self.fail("dilococtl watch failed: " + done.stderr)
        return [json.loads(line) for line in done.stdout.splitlines()]

    def journal_records(self):
        """All records of the journal; events() has only the recent ones."""
        done = self.ctl("inspect", self.path(self.settings["state"]["dir"]),
                        "--records", "--json")
        if done.returncode != 0:
            self.fail("dilococtl inspect failed: " + done.stderr)
        return [json.loads(line) for line in done.stdout.splitlines()]

    def wait(self, condition, what, timeout=PATIENCE, pause=0.05):
        """Polls until `condition` gives a true value, which is returned."""
        end = time.monotonic() + timeout
        while True:
            value = condition()
            if value:
                return value
            if self.coordinator is not None and self.coordinator.code():
                self.fail(f"the coordinator ended while waiting for: {what}")
            if time.monotonic() > end:
                self.fail(f"not within {timeout} s: {what}")
            time.sleep(pause)

    def wait_log(self, process, text, timeout=PATIENCE):
        self.wait(lambda: text in process.log(),
                  f"'{text}' in {process.log_path}", timeout, pause=0.01)

    def last_round(self):
        """The round that the running coordinator opened last, or None. Without
        DEBUG, it is the one after the last that closed."""
        log = self.coordinator.log() if self.coordinator else ""
        if opened := re.findall(r"round (\d+) opened.* fragment=0", log):
            return int(opened[-1])
        closed = re.findall(r"round (\d+) (?:closed|void)", log)
        return int(closed[-1]) + 1 if closed else None

    def require_rounds_left(self, count):
        require(self.last_round() <= self.rounds - count,
                f"{count} rounds are left")

    def wait_status(self, condition, what, timeout=PATIENCE, from_round=0):
        """Waits until `condition(status)` holds. Starting dilococtl costs as
        much as a round of training, so this asks only when the coordinator has
        logged something in or after `from_round`, and otherwise twice a
        second."""
        asked = None

        def holds():
            nonlocal asked
            early = from_round and (self.last_round() or from_round) < from_round
            now = (self.coordinator and not early
                   and os.path.getsize(self.coordinator.log_path),
                   int(2 * time.monotonic()))
            if now == asked:
                return False
            asked = now
            status = self.try_status()
            return status is not None and condition(status)
        return self.wait(holds, what, timeout, pause=0.03)

    def wait_version(self, version, timeout=PATIENCE):
        """Returns when that version of theta, or a newer one, is published."""
        return self.wait_status(
            lambda now: int(now["rounds"][0].get("version", 0)) >= version,
            f"version {version} is published", timeout, from_round=version)

    def stop(self):
        """Ends the run after its open round; the digest of the final theta."""
        done = self.ctl("stop")
        if done.returncode != 0:
            self.fail("dilococtl stop failed: " + done.stderr)
        return self.finish()

    def finish(self, timeout=PATIENCE):
        """Waits until the run is over and all workers have ended well; the
        digest of the final theta."""
        def workers_ended():
            codes = {n: worker.code() for n, worker in self.workers.items()}
            for number, code in codes.items():
                if code:
                    self.fail(f"worker {number} ended with code {code}")
            return None not in codes.values()
        self.wait(workers_ended, "all workers have ended", timeout)
        return self.wait_status(
            lambda now: ("FINISHED" in now["phase"].upper()
                         and now["rounds"][0]["digest"]),
            "the run is finished", timeout)

    def fail(self, why):
        status = self.ctl("status")
        raise AssertionError("\n".join(
            [why, status.stdout + status.stderr] +
            [tail(process.log_path) + process.describe()
             for process in self._started[-6:]]))


def train(**settings):
    """Runs a Cluster to its end; the final digest."""
    with Cluster(**settings) as cluster:
        cluster.start_all()
        return cluster.finish()


def undisturbed_digest(**settings):
    """The final digest of the same run when nothing happens to it. The tests
    of one file share the result."""
    key = repr(settings)
    if key not in _digests:
        _digests[key] = train(**settings)
    return _digests[key]


def main():
    """Exit code 77 when all tests were skipped, which ctest shows."""
    group = os.environ.pop("DILOCO_E2E_CASES", None)
    loader = long_form.Loader(sys.modules["__main__"].__file__, group)
    result = unittest.main(verbosity=2, exit=False, testLoader=loader).result
    if not result.wasSuccessful():
        sys.exit(1)
    if group and not result.testsRun and not result.skipped:
        sys.exit(0)  # The file's long cases are all in the other group.
    sys.exit(77 if len(result.skipped) == result.testsRun else 0)
