"""Pipelined fragments travel one behind the other, train as one, and read as one round."""

import collections
import csv
import io
import json
import os
import re
import unittest
from pathlib import Path

import harness
import numpy as np
from safetensors.numpy import load_file

# There are more fragments than steps in an interval.
PIPELINED = {"stagger": False, "fragments": 12}


def model_of(cluster):
    done = cluster.ctl("export", "--out", cluster.path("export"))
    assert done.returncode == 0, done.stderr
    return load_file(cluster.path("export", "model.safetensors"))


def trained(sync, crash=False):
    with harness.Cluster(rounds=4, change={"sync": {"down": "fp16", **sync}}) as cluster:
        cluster.start_all()
        if crash:
            cluster.wait_version(1)
            cluster.coordinator.kill()
            cluster.start_coordinator()
        cluster.finish()
        return model_of(cluster)


class Pipeline(unittest.TestCase):
    def test_the_model_is_that_of_one_fragment_also_across_a_crash(self):
        whole, pipelined = trained({}), trained(PIPELINED, crash=True)
        self.assertEqual(whole.keys(), pipelined.keys())
        for name, values in whole.items():
            np.testing.assert_array_equal(pipelined[name], values, name)

    def test_a_stop_ends_all_fragments_after_the_same_round(self):
        with harness.Cluster(rounds=1_000_000, change={"sync": PIPELINED}) as cluster:
            cluster.start_all()
            cluster.wait_version(2)
            self.assertEqual(cluster.ctl("stop").returncode, 0)
            cluster.finish()
            fragments = cluster.status()["rounds"]
            self.assertEqual(len(fragments), PIPELINED["fragments"])
            self.assertEqual(len({fragment["version"] for fragment in fragments}), 1)


def history(cluster, *flags):
    done = harness.run([harness.CTL, "history", cluster.path("state"), *flags])
    assert done.returncode == 0, done.stderr
    return done.stdout


def parts(cluster):
    return [json.loads(line) for line in history(cluster, "--parts", "--json").splitlines()]


def wide(width):
    """The wider the model, the longer its uploads take."""
    sync = {"transfer": "fast", "fragments": 6}
    return {"model": {"ffn": width}, "sync": sync, "join": {"probe": False}}


class Fast(unittest.TestCase):
    def test_every_report_has_one_round_for_each_sync(self):
        page = harness.free_port()
        change = {
            "sync": {"transfer": "fast"},
            "eval": {"shard": os.path.join(harness.data_dir(), "valid.bin"), "every": "1 round"},
            "listen": {"metrics": f"127.0.0.1:{page}"},
        }
        with harness.Cluster(rounds=3, change=change) as cluster:
            cluster.start_coordinator()
            for number in range(2):
                cluster.start_worker(number, change={"checkpoint": {"every": "1h"}})
            cluster.finish()
            count = len(cluster.status()["rounds"])
            self.assertEqual(count, 15)
            self.assertEqual(len(parts(cluster)), 3 * count)

            # The last chunk of a part finishes it, and the view names the resulting change.
            calls = collections.Counter()
            metrics = harness.get(f"http://127.0.0.1:{page}/metrics")[1]
            for method, number in re.findall(r'handled_total.*method="(\w+)".* (\d+)', metrics):
                calls[method] += int(number)
            self.assertGreaterEqual(calls["Write"], 6 * count)
            self.assertLess(calls["FinishUpload"], 6 * count)
            self.assertLess(calls["ResolveFragment"], 6 * count)

            log = cluster.coordinator.log()
            self.assertEqual(re.findall(r"round (\d+) closed", log), ["1", "2", "3"])
            self.assertNotIn("of fragment", log)
            log = cluster.workers[0].log()
            self.assertEqual(re.findall(r"synchronised round=(\d+)", log), ["1", "2", "3"])
            self.assertNotIn("uploaded", log)
            # One checkpoint goes with each sync, and one with the end.
            self.assertIn("checkpoint-000004.ckpt", os.listdir(cluster.path("scratch-0")))

            status = cluster.ctl("status").stdout
            self.assertNotIn("fragment", status)
            self.assertRegex(status, r"worker-0 +\S+ +3 ")
            events = cluster.ctl("watch", "--from-start").stdout
            self.assertNotIn("fragment", events)
            self.assertEqual(events.count("update of worker-0 accepted"), 3)
            watched = cluster.ctl("watch", "--rounds", "--from-start", "--json").stdout
            rows = [json.loads(line) for line in watched.splitlines()]
            self.assertEqual([row["version"] for row in rows], [count, 2 * count, 3 * count])
            self.assertIsNotNone(rows[-1]["eval_loss"])
            received = sum(row["bytes_up"] for row in rows)
            self.assertEqual(received, cluster.status()["bytes_received"])

            self.assertEqual(len(history(cluster).splitlines()), 1 + 3)
            table = list(csv.DictReader(io.StringIO(history(cluster, "--csv"))))
            self.assertEqual([row["round"] for row in table], ["1", "2", "3"])
            self.assertAlmostEqual(float(table[-1]["eval_loss"]), rows[-1]["eval_loss"], 6)
            norms = [part["members"][0]["norm"] for part in parts(cluster) if part["round"] == 1]
            whole = json.loads(history(cluster, "--json").splitlines()[0])
            self.assertAlmostEqual(whole["members"][0]["norm"], np.linalg.norm(norms))
            out = ("--out", cluster.path("alone"), "--config", cluster.path("run.yaml"), "--json")
            alone = cluster.ctl("refold", "--round", "3", "--without", "worker-1", *out)
            self.assertEqual(json.loads(alone.stdout)["version"], 3 * count)
            redone = load_file(cluster.path("alone", "model.safetensors"))
            for name, values in model_of(cluster).items():
                self.assertFalse(np.array_equal(redone[name], values), name)
            metrics = harness.get(f"http://127.0.0.1:{page}/metrics")[1]
            self.assertIn('diloco_coordinator_rounds_total{result="folded"} 3\n', metrics)

    def kill_between_fragments(self, change, with_update):
        """Returns the final model of a run whose worker dies in the middle of its uploads."""
        with harness.Cluster(rounds=3, change=change) as cluster:
            cluster.start_coordinator()
            own = {"checkpoint": {"every": "1h", "with_update": with_update}}
            # The worker gets the model before its link is limited.
            cluster.start_worker(1, change=own)
            cluster.wait_log(cluster.workers[1], "has the global model")
            self.assertEqual(cluster.workers[1].terminate(), 0)
            cluster.start_worker(1, change=own | {"bulk": {"max_rate": "64KiB/s"}})
            cluster.start_worker(0, change=own)
            cluster.wait_version(1)
            cluster.workers[1].kill()
            harness.require(cluster.status()["rounds"][-1]["version"] == 0, "a part is unsent")
            cluster.start_worker(1, change=own)
            cluster.finish()

            members = collections.Counter(
                member["digest"] for part in parts(cluster) for member in part["members"]
            )
            self.assertEqual(max(members.values()), 1)
            ledger = harness.run([harness.CTL, "ledger", cluster.path("state")])
            self.assertIn("the ledger closes to zero", ledger.stdout)
            # The share of an incomplete update need not be a whole number of steps.
            status, train = cluster.status(), cluster.settings["train"]
            beyond = status["folded_tokens"] - train["tokens"]
            self.assertIn(beyond, range(1 if with_update else 2 * train["batch_tokens"]))
            self.assertEqual(len({part["version"] for part in status["rounds"]}), 1)
            return model_of(cluster)

    @harness.margins(4096, 16384)
    def test_a_kill_between_fragments_counts_each_update_once(self, width):
        self.kill_between_fragments(wide(width), with_update=False)

    @harness.margins(4096, 16384)
    def test_with_its_update_saved_such_a_kill_changes_nothing(self, width):
        killed = self.kill_between_fragments(wide(width), with_update=True)
        with harness.Cluster(rounds=3, change=wide(width)) as calm:
            calm.start_all()
            calm.finish()
            for name, values in model_of(calm).items():
                np.testing.assert_array_equal(killed[name], values, name)

    @harness.margins(4096, 16384)
    def test_tools_take_the_last_whole_model_when_the_only_worker_dies_in_mid_sync(self, width):
        with harness.Cluster(workers=1, rounds=2, change=wide(width)) as cluster:
            cluster.start_coordinator()
            own = {"checkpoint": {"every": "1h", "with_update": False}}
            cluster.ctl("pause")
            cluster.start_worker(0, change=own)
            cluster.wait_log(cluster.workers[0], "has the global model")
            self.assertEqual(cluster.workers[0].terminate(), 0)
            digest = re.search(r"version=0 digest=(\w+)", cluster.workers[0].log())[1]
            cluster.ctl("resume")
            cluster.start_worker(0, change=own | {"bulk": {"max_rate": "64KiB/s"}})
            cluster.wait_version(1)
            cluster.workers[0].kill()
            harness.require(cluster.status()["rounds"][-3]["version"] == 0, "parts are unsent")
            self.assertEqual(len(list(Path(cluster.path("scratch-0")).glob("*.record"))), 1)
            self.assertRegex(cluster.ctl("status").stdout, r"round 1, \d of 6 parts done")

            def offline(*arguments):
                done = harness.run([harness.CTL, *arguments], cwd=cluster.dir)
                self.assertEqual(done.returncode, 0, done.stderr)
                return done.stdout

            newest = cluster.ctl("export", "--out", cluster.path("newest"), "--json")
            self.assertEqual(json.loads(newest.stdout)["version"], 0)
            mixed = cluster.ctl("export", "--out", cluster.path("mixed"), "--version", "1")
            self.assertRegex(mixed.stderr, "middle of a sync.*the nearest is round:0")
            offline("backup", "state", "--out", "backup")
            restored = offline("restore", "backup", "--out", "restored")
            self.assertIn(f"version 0, digest {digest},", restored)
            self.assertEqual(json.loads(offline("inspect", "restored", "--json"))["version"], 0)

            cluster.start_worker(0, change=own)
            cluster.finish()
            words = re.search(r"worker-0 counted in \d of 6 parts", cluster.coordinator.log())[0]
            self.assertIn(words, history(cluster))
            self.assertIn(words, cluster.ctl("watch", "--rounds", "--from-start").stdout)
            rows = map(json.loads, history(cluster, "--json").splitlines())
            tokens = sum(member["tokens"] for row in rows for member in row["members"])
            self.assertEqual(tokens, cluster.status()["folded_tokens"])
            offline("verify", "state")
            model_of(cluster)
            card = Path(cluster.path("export", "README.md")).read_text()
            self.assertIn("| round | 3 (version 18) |", card)


if __name__ == "__main__":
    harness.main()
