"""Commands, tools and a small TLS run for the deployment tests."""

import ctypes
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

import pyarrow.parquet
import yaml

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests/e2e"))
import harness  # noqa: E402

DEPLOY = ROOT / "deploy"
BUILD = Path(harness.BIN).parent
CACHE = ROOT / ".deps/deploy"
LIBTORCH = ROOT / ".deps/libtorch"
JOBS = os.environ.get("CMAKE_BUILD_PARALLEL_LEVEL", str(len(os.sched_getaffinity(0))))
# Shrinks a shipped run file to four rounds of one worker, on harness.data_dir().
SMALL = {
    "model": {"layers": 2, "hidden": 32, "heads": 2, "ffn": 64, "vocab": harness.VOCAB},
    "data": {"seq_len": 32},
    "train": {"tokens": 4096, "batch_tokens": 128},
    "sync": {"preset": "diloco", "interval": 8},
}


def sh(*command, timeout=1800, **options):
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout, **options)
    if done.returncode:
        output = (done.stdout + done.stderr)[-4000:]
        raise AssertionError(f"{command} exited with {done.returncode}:\n{output}")
    return done.stdout.strip()


def compiler():
    """Returns the compiler of the build under test."""
    commands = json.loads((BUILD / "compile_commands.json").read_text())
    return shlex.split(commands[0]["command"])[0]


def skip_file(reason):
    print("skipped:", reason)
    sys.exit(77)


def need_debian(*packages):
    if os.geteuid():
        skip_file("this test needs root")
    states = harness.run(["dpkg-query", "-Wf", "${db:Status-Status} ", *packages]).stdout
    if states.split() != ["installed"] * len(packages):
        apt = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-oDPkg::Lock::Timeout=300"]
        sh(*apt, "update")
        sh(*apt, "install", "-y", "--no-install-recommends", *packages)


def need_micromamba():
    if not shutil.which("micromamba"):
        skip_file("this test needs micromamba")


def conda_environment(name, *packages):
    """Returns the prefix of an environment with these packages."""
    need_micromamba()
    prefix = CACHE / name
    verb = "install" if (prefix / "conda-meta").exists() else "create"
    sh("micromamba", verb, "-qy", "-p", prefix, "-c", "conda-forge", *packages)
    return prefix


def need_conda(name, *packages):
    """Puts an environment with these packages on the PATH, and returns its prefix."""
    prefix = conda_environment(name, *packages)
    os.environ["PATH"] = f"{prefix}/bin:{os.environ['PATH']}"
    return prefix


def need_arm_gcc():
    """Puts conda-forge's newest cross compiler on the PATH. Its mirrors may lack GCC 16's."""
    need_conda("arm-gcc", "gxx_impl_linux-aarch64>=15")
    return "aarch64-conda-linux-gnu-g++"


def read_yaml(path):
    return yaml.safe_load(path.read_text())


def write_yaml(path, value):
    path.write_text(yaml.safe_dump(value))
    return path


class Case(unittest.TestCase):
    """A test with a directory and processes that end with it."""

    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="diloco-deploy-")))

    def go_offline(self):
        """Moves this test into a network namespace with only loopback, where all ports are free."""
        need_debian("iproute2")
        libc, clone_newnet = ctypes.CDLL(None), 0x40000000
        original = self.enterContext(open("/proc/self/ns/net"))
        self.assertEqual(libc.unshare(clone_newnet), 0, "cannot create a network namespace")
        self.addCleanup(libc.setns, original.fileno(), clone_newnet)
        sh("ip", "link", "set", "lo", "up")
        # AI_ADDRCONFIG resolves nothing on a host whose only address is 127.0.0.1.
        sh("ip", "addr", "add", "127.0.0.2/8", "dev", "lo")

    def start(self, name, *command):
        process = harness.Process(command, self.dir / f"{name}.log")
        self.addCleanup(process.kill)
        self.addCleanup(process.terminate)
        return process

    def wait(self, condition, what):
        deadline = time.monotonic() + harness.PATIENCE
        while not condition():
            if time.monotonic() > deadline:
                logs = "".join(harness.tail(log) for log in self.dir.glob("*.log"))
                self.fail(f"timed out waiting for {what}\n{logs}")
            time.sleep(0.5)

    def wait_for_success(self, *command):
        self.wait(lambda: harness.run(command).returncode == 0, command)

    def start_coordinator(self, command, ctl):
        """Returns a pool token for site-a."""
        process = self.coordinator = self.start("coordinator", *command)
        self.wait(lambda: "serving" in process.log() or process.code(), "the coordinator")
        self.assertIsNone(process.code(), process.log())
        self.wait_for_success(*ctl, "status")
        self.assertNotEqual(harness.run([harness.CTL, "status"]).returncode, 0, "plain text works")
        return sh(*ctl, "invite", "site-a", "--uses", "2", "--address", "localhost:7600")

    def assert_plugins_load(self, prefix, root):
        """Trains a tokenizer on a Parquet file in `root`, which needs Arrow and SentencePiece."""
        work = Path(self.enterContext(tempfile.TemporaryDirectory(dir=root / "tmp")))
        work.chmod(0o777)
        lines = Path(harness.data_dir(), "text.txt").read_text().splitlines()
        pyarrow.parquet.write_table(pyarrow.table({"text": lines}), work / "text.parquet")
        worker = [*prefix, "env", "-C", f"/tmp/{work.name}", "diloco-worker"]
        sh(*worker, "train-tokenizer", "--in", "text.parquet", "--out", "t.model")
        self.assertGreater((work / "t.model").stat().st_size, 0)

    def assert_trained(self, ctl):
        status = json.loads(sh(*ctl, "status", "--json"))
        self.assertIn("FINISHED", status["phase"].upper())
        self.assertEqual(int(status["rounds"][0]["version"]), 4)
