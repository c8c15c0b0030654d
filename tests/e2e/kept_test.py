"""The versions that a run keeps, as its operator lists, names and uses them."""

import json
import shutil
import unittest
from pathlib import Path

import harness
from stored_run import RUNS

FRAGMENTS = 3
TINY = {"model": {"layers": 1, "hidden": 8, "heads": 1, "ffn": 16}}
# Release 0.4.0 has run these settings for 30 rounds, and kept versions 0, 8, 12, 20 and 24.
EARLIER = TINY | {"keep": {"last": 2, "every": 6}}


class Kept(unittest.TestCase):
    def json(self, run, *arguments):
        done = run.ctl(*arguments, "--json")
        self.assertEqual(done.returncode, 0, done.stderr)
        return [json.loads(line) for line in done.stdout.splitlines()]

    def kept(self, run):
        return {
            each["version"]: each
            for each in self.json(run, "inspect", run.path("state"))[0]["kept"]
        }

    def extend(self, run, rounds):
        tokens = rounds * run.settings["train"]["tokens"] // run.rounds
        self.json(run, "set", "train.tokens", str(tokens))
        run.start_worker(0)
        run.finish()

    def test_what_is_listed_can_be_used(self):
        change = {
            "sync": {"fragments": FRAGMENTS, "stagger": False},
            "keep": {"last": 2, "every": "10 rounds"},
            "eval": {
                "shard": str(Path(harness.data_dir(), "valid.bin")),
                "every": "3 rounds",
                "tokens": 256,
            },
        }
        with harness.Cluster(workers=1, rounds=15, change=change) as run:
            run.start_all()
            run.finish()
            self.assertIn("version 42 is pinned", self.json(run, "pin", "round:14")[0]["message"])
            self.extend(run, 30)
            state, kept = run.path("state"), self.kept(run)
            reasons = {v: each["reasons"] for v, each in kept.items() if each["reasons"]}
            self.assertEqual([v for v in reasons if "every" in reasons[v]], [0, 30, 60, 90])
            self.assertIn("pinned", reasons[42])
            # The last fifth of the first 15 rounds decays.
            self.assertIn("decay", reasons[12 * FRAGMENTS])

            history = self.json(run, "history", state)
            losses = {r["model_version"]: r["eval_loss"] for r in history if "eval_loss" in r}
            best = self.json(run, "export", "--version", "best", "--out", run.path("best"))[0]
            self.assertEqual(best["version"], min(losses, key=losses.get))
            self.assertIn("best", reasons[best["version"]])

            run.settings["state"]["dir"] = "branch"
            run.write_run_file()
            for version in sorted({*reasons, *sorted(kept)[-FRAGMENTS:]}):
                name = f"round:{kept[version]['round']}" if kept[version]["round"] else str(version)
                out = self.json(run, "export", "--version", name, "--out", run.path(f"v{version}"))
                self.assertEqual(out[0]["version"], version)
                self.json(run, "fork", state, "--at", name, "--config", run.path("run.yaml"))
                shutil.rmtree(run.path("branch"))
            gone = run.ctl("fork", state, "--at", "7", "--config", run.path("run.yaml"))
            self.assertIn("the nearest are 0 and 30", gone.stderr)

            run.coordinator.terminate()
            refused = run.ctl("rollback", state, "--to", "round:10")
            self.assertIn("would discard pinned versions (42)", refused.stderr)
            rolled = self.json(run, "rollback", state, "--to", "round:10", "--discard-pins")
            self.assertEqual(rolled[0]["version"], 30)
            self.json(run, "verify", state)
            self.json(run, "ledger", state)

    def test_only_prune_applies_a_new_cadence_to_old_models(self):
        change = TINY | {
            "keep": {"last": 2, "every": 4},
            "train": {"schedule": {"shape": "constant"}},
        }
        with harness.Cluster(workers=1, rounds=14, change=change) as run:

            def periodic():
                return [v for v, each in self.kept(run).items() if "every" in each["reasons"]]

            run.start_all()
            run.finish()
            run.coordinator.terminate()
            run.settings["keep"]["every"] = 12
            run.write_run_file()
            run.start_coordinator()
            self.extend(run, 40)
            self.assertEqual(periodic(), [0, 4, 8, 12, 24, 36])
            pruned = self.json(run, "prune", run.path("state"), "--keep-every", "12")[0]
            self.assertLessEqual({4, 8}, set(pruned["deleted_versions"]))
            self.assertEqual(periodic(), [0, 12, 24, 36])
            self.json(run, "verify", run.path("state"))

            # No disk has this much room, so the unfinished run needs all that is left.
            run.coordinator.terminate()
            run.settings["keep"]["free_space"] = "900000GB"
            run.write_run_file()
            run.start_coordinator()
            tokens = 50 * run.settings["train"]["tokens"] // run.rounds
            self.json(run, "set", "train.tokens", str(tokens))
            out = run.path("out")
            for command in (
                ("export", "--out", out),
                ("export", "--config", run.path("run.yaml"), "--out", out),
                ("backup", run.path("state"), "--out", out),
                ("history", run.path("state"), "--tensorboard", out),
                ("report", "--html", out),
            ):
                refused = run.ctl(*command)
                self.assertIn("write to another disk", refused.stderr, command)
                self.assertFalse(Path(out).exists(), command)

    def test_an_upgrade_keeps_what_the_earlier_release_kept_and_notices_a_loss(self):
        with harness.Cluster(workers=1, rounds=30, change=EARLIER) as run:
            state = run.path("state")
            shutil.copytree(RUNS / "929979a/kept/state", state)
            self.assertLessEqual({0, 8, 12, 20, 24}, self.kept(run).keys())
            run.start_coordinator()
            self.extend(run, 45)
            self.assertLessEqual({0, 8, 12, 20, 24, 30, 36, 42}, self.kept(run).keys())
            self.assertTrue(
                self.json(run, "backup", state, "--out", run.path("a"), "--strict")[0]["complete"]
            )

            for file in Path(state, "images").glob("*v000008*"):
                file.unlink()
            verified = run.ctl("verify", state)
            self.assertEqual(verified.returncode, 1)
            self.assertIn("kept version 8 (round 8; every) is missing", verified.stdout)
            backup = self.json(run, "backup", state, "--out", run.path("b"))[0]
            self.assertEqual((backup["complete"], backup["missing_versions"]), (False, [8]))
            self.assertEqual(
                run.ctl("backup", state, "--out", run.path("c"), "--strict").returncode, 1
            )
            self.json(run, "unpin", "--lost")
            self.json(run, "verify", state)


if __name__ == "__main__":
    harness.main()
