"""Leaves a test's run to the product's defaults, apart from its sizes and the keys of NAMED."""

import config_print
import harness
import paper_settings
from security_test import SecureCluster

FRAGMENTS = 16
# These keys cancel the values of the harness. It still sets the sizes and the interval, lengthens
# sync.deadline and join.lease, and waits for every worker, so that no timer decides.
OPEN = harness.merged(
    # Only a SecureCluster enrols its workers.
    {section: keys for section, keys in paper_settings.OPEN.items() if section != "security"},
    {"train": {"optimizer": {"lr": None}}, "eval": {"every": None}},
)
NAMED = {
    # Each fragment needs a matrix. Two layers have 14, and the embedding and the head add two.
    "model": {"tied": False},
    # A run of a few rounds must get past its warm-up, write snapshots and keep models. An endless
    # one would count as large enough for bf16.
    "train": {"schedule": {"warmup_tokens": "4 steps"}, "precision": "fp32"},
    "state": {"image_every": 4},
    "keep": {"every": "5 rounds"},
    # Such a short run would get little or no momentum.
    "outer": {"momentum": 0.5},
    # `auto` and `by_speed` follow the machine's speed. These values repeat bit for bit.
    "sync": {"overlap": "25%", "steps": "equal"},
}


def text_settings(change=None):
    """Returns a `change` for a TextRun, with the given one laid over it."""
    return harness.merged(harness.merged(OPEN, NAMED), change or {})


def settings(change=None):
    """Like text_settings, for a harness.Cluster that trains and validates on shards."""
    shards = {
        "eval": {"shard": f"{harness.data_dir()}/valid.bin"},
        # The shards stand for a shared text, and these are its defaults. Sites with data of their
        # own would hold every round for a worker that the test has killed.
        "sync": {"min_updates": 1, "weight": "normalised"},
    }
    return text_settings(harness.merged(shards, change or {}))


def check(cluster, codec="int4"):
    """Fails unless the cluster's run file results in pipelined fragments and that codec."""
    sync = config_print.values(cluster.path(cluster.write_run_file()))["sync"]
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
        self.settings["security"]["tls"] = None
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
