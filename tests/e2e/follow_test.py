"""`dilococtl history --follow` and to_wandb.py, read back with the trackers' own packages."""

import csv
import io
import json
import os
import shutil
import signal
import struct
import sys
import unittest
from pathlib import Path

import harness
import store_run
from tensorboard.backend.event_processing.plugin_event_accumulator import EventAccumulator
from tensorboard.util.tensor_util import make_ndarray

# wandb reads these when it is imported. The second also switches off its telemetry.
os.environ |= {"WANDB_MODE": "offline", "WANDB_ERROR_REPORTING": "false"}
from wandb.proto.wandb_internal_pb2 import Record

TAGS = ("train_loss", "eval_loss")
WANDB_BLOCK_BYTES = 32768
WANDB_HEADER = struct.Struct("<4xHB")


def evaluated_run(rounds):
    evaluation = {"shard": f"{harness.data_dir()}/valid.bin", "every": "1 round"}
    # Until its next snapshots, a run can roll back to any version, however far it has come.
    change = {"eval": evaluation, "state": {"image_every": 1_000_000}}
    return harness.Cluster(1, rounds, change=change)


def follow(cluster, run="state", env=None):
    command = [harness.CTL, "history", cluster.path(run), "--tensorboard", cluster.path("logs")]
    return cluster.start_program([*command, "--follow"], "follower", env)


def recorded(cluster):
    """Returns the steps and losses of each tag, according to the CSV export."""
    text = cluster.ctl("history", cluster.path("state"), "--csv").stdout
    rows = [row for row in csv.DictReader(io.StringIO(text)) if row["undone"] == "false"]
    return {
        tag: [(int(row["tokens"]), float(row[tag])) for row in rows if row[tag] and row["tokens"]]
        for tag in TAGS
    }


def matches(curves, cluster):
    for tag, wanted in recorded(cluster).items():
        found = [point for point in curves.get(tag, []) if point[0] > 0]
        if len(found) != len(wanted) or any(
            a[0] != b[0] or abs(a[1] - b[1]) > 1e-5 for a, b in zip(found, wanted, strict=True)
        ):
            return False
    return True


def roll_back(cluster, version):
    cluster.workers[0].terminate()
    cluster.coordinator.terminate()
    cluster.ctl("rollback", cluster.path("state"), "--to", str(version)).check_returncode()


class Board:
    """Reads each event once, as a running TensorBoard does."""

    def __init__(self, cluster):
        self._cluster = cluster
        os.makedirs(cluster.path("logs"), exist_ok=True)
        self._events = EventAccumulator(cluster.path("logs"), size_guidance={"tensors": 0})

    def curves(self):
        return {
            tag: [(e.step, float(make_ndarray(e.tensor_proto))) for e in self._events.Tensors(tag)]
            for tag in self._events.Reload().Tags()["tensors"]
        }

    def wait_until_current(self):
        self._cluster.wait(lambda: matches(self.curves(), self._cluster), "the curves are current")


def wandb_curves(path):
    """Reads an offline run, which is a LevelDB log after a header of seven bytes."""
    data, at, pending, curves = path.read_bytes(), 7, b"", {}
    while at + WANDB_HEADER.size <= len(data):
        size, kind = WANDB_HEADER.unpack_from(data, at)
        at += WANDB_HEADER.size + size
        pending += data[at - size : at]
        if (padding := -at % WANDB_BLOCK_BYTES) < WANDB_HEADER.size:
            at += padding
        if kind in (1, 4):  # The chunk is a whole record, or its last part.
            items, pending = Record.FromString(pending).history.item, b""
            row = {item.key or item.nested_key[0]: json.loads(item.value_json) for item in items}
            for tag, value in row.items():
                curves.setdefault(tag, []).append((row["tokens"], value))
    return curves


class Follow(unittest.TestCase):
    def test_the_curves_survive_restarts_a_rollback_and_a_restore(self):
        with evaluated_run(harness.ENDLESS) as cluster:
            cluster.start_coordinator()
            board, follower = Board(cluster), follow(cluster)
            cluster.wait_log(follower, "appending to")
            self.assertEqual(follow(cluster).wait(), 1)
            cluster.start_worker(0)
            cluster.wait_version(20)
            cluster.workers[0].terminate()
            cluster.coordinator.terminate()
            board.wait_until_current()
            follower.signal(signal.SIGINT)
            self.assertEqual(follower.wait(), 0)

            follower = follow(cluster)
            shutil.copytree(cluster.path("state"), cluster.path("backup"), symlinks=True)
            roll_back(cluster, 2)
            board.wait_until_current()
            self.assertEqual(len(board.curves()["train_loss"]), 2)
            os.rename(cluster.path("state"), cluster.path("replaced"))
            os.rename(cluster.path("backup"), cluster.path("state"))
            board.wait_until_current()
            self.assertEqual(follower.terminate(), 0)

            roll_back(cluster, 3)
            cluster.start_all()
            cluster.ctl("resume")
            follower = follow(cluster)
            cluster.wait_version(6)
            cluster.stop()
            self.assertEqual(follower.wait(), 0)
            self.assertTrue(matches(board.curves(), cluster))
            self.assertEqual(Board(cluster).curves(), board.curves())

    def test_a_journal_that_grows_in_pieces_is_read_once(self):
        with evaluated_run(3) as cluster:
            cluster.start_all()
            cluster.finish()
            cluster.coordinator.terminate()
            journal = Path(cluster.path("state", "journal-000001.log"))
            whole = journal.read_bytes()
            # The journal is cut within a record, before the last round's evaluation.
            last, cut = recorded(cluster)["eval_loss"][-1], len(whole) - 1
            while last in recorded(cluster)["eval_loss"]:
                os.truncate(journal, cut := cut - 32)
            board, follower = Board(cluster), follow(cluster)
            board.wait_until_current()
            self.assertEqual(board.curves()["train_loss"][-1][0], last[0])
            with journal.open("r+b") as file:
                file.write(bytes(100))  # A second read from the start would fail.
                file.seek(cut)
                file.write(whole[cut:])
            self.assertEqual(follower.wait(), 0, follower.log())
            journal.write_bytes(whole)
            self.assertTrue(matches(board.curves(), cluster))

            [path] = Path(cluster.path("logs")).glob("events.*")
            events = path.read_bytes()
            for left in (events, events[:-5]):
                path.write_bytes(left)
                self.assertEqual(follow(cluster).wait(), 0)
                self.assertEqual(path.stat().st_size, len(events))
                self.assertEqual(Board(cluster).curves(), board.curves())

    def test_bad_usage_ends_at_once(self):
        with harness.Cluster() as cluster:
            self.assertIn("needs --tensorboard", cluster.ctl("history", "x", "--follow").stderr)
            self.assertNotEqual(follow(cluster).wait(), 0)

    def test_wandb_gets_a_new_run_after_a_rollback(self):
        with evaluated_run(harness.ENDLESS) as cluster:
            cluster.start_all()
            cluster.wait_version(4)
            cluster.workers[0].terminate()
            env = {"PATH": f"{harness.BIN}:{os.defpath}", "HOME": cluster.dir}
            script = [sys.executable, f"{harness.ROOT}/deploy/examples/to_wandb.py"]
            sender = cluster.start_program(
                [*script, cluster.path("state")], "wandb", env | {"WANDB_DIR": cluster.dir}
            )

            def runs():
                return set(Path(cluster.dir).glob("wandb/offline-run-*/*.wandb"))

            first = cluster.wait(runs, "wandb has a run")
            roll_back(cluster, 2)
            [second] = cluster.wait(lambda: runs() - first, "wandb has another run")
            cluster.start_all()
            cluster.ctl("resume")
            cluster.wait_version(4)
            cluster.stop()
            self.assertEqual(sender.wait(), 0, sender.log())
            self.assertTrue(matches(wandb_curves(second), cluster))


class FollowStore(store_run.StoreTest):
    def test_the_run_file_finds_the_run(self):
        with store_run.StoreRun(self.server, workers=1) as run:
            run.start_coordinator()
            follower = follow(run, "run.yaml", store_run.KEYS)
            run.wait_for(follower, "appending to")
            run.start_workers()
            run.finish()
            self.assertEqual(follower.wait(), 0, follower.log())
            self.assertTrue(matches(Board(run).curves(), run))


if __name__ == "__main__":
    harness.main()
