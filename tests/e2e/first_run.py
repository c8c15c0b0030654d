"""The settings that `dilococtl config init --text` writes, adapted to the tests' small runs.

Every key of that file reaches the tests unless LEFT_OUT or CHANGED names it.
"""

import functools
import tempfile
from pathlib import Path

import harness
import yaml
from security_test import SecureCluster

FRAGMENTS = 16
# harness.Cluster or the test sets these. The harness also lengthens sync.deadline and join.lease,
# and waits for every worker, so that no timer decides.
LEFT_OUT = (
    # Sizes, which set a test's cost.
    *(f"model.{key}" for key in ("layers", "hidden", "heads", "ffn", "vocab")),
    *("data.seq_len", "train.tokens", "train.batch_tokens", "sync.interval", "join.expected"),
    # A test has its own name, seed and data.
    *("run", "data.text"),
    # Only a SecureCluster enrols its workers, and it turns TLS on by itself.
    "security",
)
CHANGED = {
    # Each fragment needs a matrix. Two layers have 14, and the embedding and the head add two.
    "model": {"tied": False},
    # A run of a few rounds must get past its warm-up, write snapshots and keep models.
    "train": {"schedule": {"warmup_tokens": "4 steps"}},
    "state": {"image_every": 4},
    "keep": {"every": "5 rounds"},
    # `auto` gives such a short run little or no momentum.
    "outer": {"momentum": 0.5},
    # `auto` and `by_speed` follow the machine's speed. These values repeat bit for bit.
    "sync": {"overlap": "25%", "steps": "equal"},
    # The harness would turn validation off.
    "eval": {"every": None},
}
SIZES = ("--tokens=40k", f"--seq-len={harness.SEQ_LEN}", f"--batch-tokens={harness.BATCH_TOKENS}")


def config_init(ctl, directory, *flags):
    """Returns the run file that the program `ctl` writes. Every value is a string."""
    done = harness.run([ctl, "config", "init", "run.yaml", *flags], cwd=directory)
    assert done.returncode == 0, done.stderr
    return yaml.load(Path(directory, "run.yaml").read_text(), yaml.BaseLoader)


@functools.cache
def _adapted_file(ctl):
    with tempfile.TemporaryDirectory() as directory:
        file = config_init(ctl, directory, f"--text={harness.data_dir()}/text.txt", *SIZES)
    for path in LEFT_OUT:
        section, _, key = path.rpartition(".")
        del (file[section] if section else file)[key]
    return harness.merged(file, CHANGED)


def text_settings(change=None, ctl=None):
    """Returns a `change` for a TextRun, with the given one laid over it.

    `ctl` is the dilococtl whose file to use, if that is not harness.CTL.
    """
    return harness.merged(_adapted_file(str(ctl or harness.CTL)), change or {})


def settings(change=None, ctl=None):
    """Like text_settings, for a harness.Cluster that trains and validates on shards."""
    validation = {"eval": {"shard": f"{harness.data_dir()}/valid.bin"}}
    return text_settings(harness.merged(validation, change or {}), ctl)


def check(cluster, codec="int4"):
    """Fails unless the cluster's run file results in pipelined fragments and that codec."""
    done = harness.run([harness.CTL, "config", "print", cluster.write_run_file()], cwd=cluster.dir)
    assert done.returncode == 0, done.stderr
    sync = yaml.safe_load(done.stdout)["sync"]
    wanted = {"fragments": FRAGMENTS, "stagger": False, "up": codec, "down": codec}
    assert {key: sync[key] for key in wanted} == wanted, sync


def finish(cluster):
    """Like Cluster.finish, but returns the final digest of every fragment."""
    cluster.finish()
    return [fragment["digest"] for fragment in cluster.status()["rounds"]]


def _has_model(status, number):
    """Returns whether the coordinator knows that the worker holds every fragment."""
    rows = {row["name"]: row for row in status["workers"]}
    progress = rows.get(f"worker-{number}", {}).get("progress", {})
    fragments = [progress, *progress.get("others", [])]
    return sum(bool(fragment.get("digest")) for fragment in fragments) == FRAGMENTS


class Cluster(SecureCluster):
    """A run with these settings and TLS, whose last worker joins after the first round.

    The joiner's warm-up makes the updates unequal, so `sync.weight: normalised` has an effect.
    """

    def __init__(self, workers=2, rounds=6, change=None):
        change = settings(harness.merged({"join": {"wait_for": workers - 1}}, change or {}))
        super().__init__(change=change, workers=workers, rounds=rounds)
        self._tokens = {}

    def start_worker(self, number, change=None):
        if number not in self._tokens:
            self._tokens[number] = self.invite(f"worker-{number}")
        env = {"DILOCO_JOIN_TOKEN": self._tokens[number]}
        return super().start_worker(number, env, change=change)

    def start_all(self, start_worker=None, last_round=None):
        """Starts every process. The joiner begins with round 2, whatever the machine's speed."""
        start_worker = start_worker or self.start_worker
        joiner = self.count - 1
        self.start_coordinator()
        # The first round cannot close until the run is paused.
        self._must("set", "sync.min_updates", str(self.count))
        for number in range(joiner):
            start_worker(number)
        self._wait_fragments(lambda fragment: fragment.get("delivered") == joiner)
        self._must("pause")
        self._must("set", "sync.min_updates", "1")
        self._wait_fragments(lambda fragment: int(fragment.get("version", 0)) == 1)
        start_worker(joiner)
        self.wait_status(lambda now: _has_model(now, joiner), "the joiner reports its model")
        if last_round is not None:
            self._must("stop", "--after-round", str(last_round))
        self._must("resume")

    def _must(self, *arguments):
        done = self.ctl(*arguments)
        if done.returncode:
            self.fail(done.stderr)

    def _wait_fragments(self, condition):
        self.wait_status(lambda now: all(map(condition, now["rounds"])), "the first round advances")
