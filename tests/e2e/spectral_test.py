"""The `spectral` preset: flattened updates, and settings that are derived once."""

import json
import unittest
from pathlib import Path

import harness
from flatten_reference import ONE_UPDATE, assert_flattened
from safetensors.numpy import load_file

# The feed-forward matrices straddle the pieces in which an update is read.
MODEL = {"layers": 1, "hidden": 32, "ffn": 12_000, "tied": False}


def exported(cluster, version):
    out = cluster.path(f"export-{version}")
    done = cluster.ctl("export", "--version", str(version), "--out", out)
    assert done.returncode == 0, done.stderr
    return load_file(f"{out}/model.safetensors")


def first_update(flags=(), **sync):
    change = harness.merged(ONE_UPDATE, {"model": MODEL, "sync": sync})
    with harness.Cluster(workers=1, rounds=1, change=change) as cluster:
        cluster.start_coordinator()
        cluster.start_worker(0, flags=flags)
        cluster.finish()
        before, after = exported(cluster, 0), exported(cluster, 1)
    return {name: before[name] - after[name] for name in before}


class Flattening(unittest.TestCase):
    def check(self, plain, flat):
        assert_flattened(self, plain, flat, {name for name in plain if "_proj." in name})

    def test_a_worker_flattens_its_hidden_matrices_with_and_without_overlap(self):
        plain = first_update()
        self.check(plain, first_update(flatten=True))
        self.check(plain, first_update(flatten=True, overlap=2))

    def test_a_sharded_island_does_the_same(self):
        island = ["--ranks=2", "--island-shard=gradients"]
        self.check(first_update(island), first_update(island, flatten=True))


class Derived(unittest.TestCase):
    def test_automatic_values_follow_the_length_and_batch_until_they_are_set(self):
        sync = {"preset": "spectral", "interval": "auto", "overlap": "auto"}
        change = {"sync": sync, "outer": {"momentum": "auto"}}
        with harness.Cluster(rounds=64, change=change) as cluster:

            def momentum_after(key, value):
                cluster.ctl("set", key, str(value)).check_returncode()
                listed = json.loads(cluster.ctl("set", "--list", "--json").stdout)["accepted"]
                return float(next(s for s in listed if s["key"] == "outer.momentum")["value"])

            cluster.start_coordinator()
            batch = cluster.settings["train"]["batch_tokens"]
            self.assertEqual(momentum_after("sync.interval", "auto(100)"), 0)
            self.assertEqual(momentum_after("train.tokens", 35_200 * batch), 0.75)
            self.assertEqual(momentum_after("train.batch_tokens", 4 * batch), 0.5)
            self.assertEqual(momentum_after("sync.interval", "auto(25)"), 0.75)
            self.assertEqual(momentum_after("outer.momentum", 0.3), 0.3)
            self.assertEqual(momentum_after("train.batch_tokens", batch), 0.3)

    def test_a_run_keeps_its_values_until_they_are_derived_again(self):
        change = {"sync": {"preset": "spectral"}, "outer": {"momentum": "auto"}}
        with harness.Cluster(rounds=64, change=change) as cluster:

            def momentum():
                listed = json.loads(cluster.ctl("set", "--list", "--json").stdout)
                return next(s for s in listed["accepted"] if s["key"] == "outer.momentum")["value"]

            cluster.start_coordinator()
            began = momentum()
            cluster.coordinator.terminate()
            # A longer run would get another momentum and another weight decay, which is fixed.
            cluster.settings["train"]["tokens"] *= 1000
            cluster.start_coordinator(flags=["--accept"])
            self.assertEqual(momentum(), began)
            printed = cluster.ctl("config", "print", cluster.path("run.yaml")).stdout
            self.assertIn(f"momentum: {began}  # auto: as when the run began", printed)

            cluster.write_settings("fork.yaml", {"state": {"dir": "forked"}})
            state = cluster.path("state")
            done = harness.run(
                [harness.CTL, "fork", state, "--at=0", f"--config={cluster.path('fork.yaml')}"]
            )
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn(
                "outer.momentum = 0.75\n", Path(cluster.path("forked/settings.txt")).read_text()
            )

            self.assertEqual(cluster.ctl("set", "outer.momentum", "auto").returncode, 0)
            longer = momentum()
            self.assertGreater(float(longer), float(began))
            cluster.coordinator.kill()
            cluster.start_coordinator()
            self.assertEqual(momentum(), longer)


if __name__ == "__main__":
    harness.main()
