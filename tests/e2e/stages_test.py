"""Training in stages: forks that continue, new schedules, and data that never repeats silently."""

import json
import shutil
import unittest
from pathlib import Path

import harness
from staged_run import SEQ_LEN, VOCAB, StagedRun, write_text

PEAK = 1e-20
LEASED = {"data": {"assignment": "leased", "manifest": "dataset.json"}}


def frozen_run(rounds, change=None):
    """A round is one sequence and leaves the model as it is, so its loss identifies that."""
    frozen = {
        "train": {"tokens": rounds * SEQ_LEN, "batch_tokens": SEQ_LEN, "optimizer": {"lr": PEAK}},
        "sync": {"interval": 1},
        "screen": {"replay": False, "norm": "never"},
        "keep": {"every": 4},
    }
    return StagedRun(harness.merged(frozen, change or {}))


def index(run):
    Path(run.path("dataset.json")).unlink(missing_ok=True)
    run.must("data", "index", run.dir, "--vocab", VOCAB)


def rates(run):
    return [round(u["value"]["lr_sum"] / PEAK, 3) for u in run.records("update_committed")]


class Stages(unittest.TestCase):
    def assert_distinct(self, losses, count):
        self.assertEqual((len(losses), len(set(losses))), (count, count))

    def test_a_cooldown_and_an_extension_use_up_the_data_before_it_repeats(self):
        for leased in (False, True):
            change = {"security": {"tls": "auto"}} | (LEASED if leased else {})
            data = {} if leased else {"shard": "a.bin"}
            with self.subTest(leased=leased), frozen_run(10, change) as run:
                write_text(run.path("a.bin"), 20)
                index(run)
                run.start_coordinator()
                run.train({"DILOCO_JOIN_TOKEN": run.must("invite", "worker-0").strip()}, **data)
                trunk = run.column("train_loss")

                run.fork("cool", 4, "--cooldown", 16 * SEQ_LEN)
                run.switch_to("cool")
                run.train(**data)
                self.assert_distinct(trunk[:4] + run.column("train_loss"), 20)
                self.assertEqual(rates(run)[3::4], [0.775, 0.55, 0.325, 0.1])
                self.assertEqual(run.column("tokens")[0], 5 * SEQ_LEN)
                self.check_ledger(run, repeated=0)
                run.must("verify", run.path(run.state))

                run.switch_to("run")
                warm_up = ("train.schedule.warmup_tokens", 2 * SEQ_LEN)
                run.must("set", "train.tokens", 20 * SEQ_LEN, *warm_up, "--restart-schedule")
                run.train(**data)
                self.assert_distinct(run.column("train_loss"), 20)
                self.assertEqual(rates(run)[9:], [0.1, 0.5, *[1] * 7, 0.55, 0.1])
                self.check_ledger(run, repeated=0)

                # This time the worker resumes from a checkpoint at the end of a schedule.
                run.must("set", "train.tokens", 25 * SEQ_LEN, "--keep-rate")
                run.must("set", "train.tokens", 25 * SEQ_LEN, "--restart-schedule")
                log = run.train(**data)
                self.assertEqual(rates(run)[20:], [0.5, 1, 1, 1, 0.1])
                self.check_ledger(run, repeated=5)
                self.assertEqual(log.count("a.bin has run out"), int(not leased))
                self.assertEqual(run.coordinator.log().count("health=repeating_data"), 1)

    def test_a_fork_has_the_settings_of_its_version(self):
        with frozen_run(10) as run:
            write_text(run.path("a.bin"), 20)
            run.start_coordinator()
            run.train(shard="a.bin")
            run.coordinator.terminate()
            run.settings["train"] |= {"tokens": "1M", "optimizer": {"lr": 0.5}}
            run.start_coordinator(flags=["--accept"])
            run.must("set", "sync.interval", 7)
            self.assertRegex(run.fork("cool", 4, "--cooldown", "1k"), r"lr is 1(\.0)?e-20")
            self.assertIn("sync.interval is 7", run.fork("same", 10, "--continue"))
            again = ("--at=0", "--restart-schedule", "--config", run.path("again.yaml"))
            said = run.must("fork", run.path("cool.yaml"), *again, "--dry-run")
            self.assertIn("shape is wsd (the trunk had linear)", said)
            self.assertIn("lr is 1.0e-20 (as in the trunk)", said)
            Path(run.path("export", "genesis-v000005")).mkdir(parents=True)
            with self.assertRaisesRegex(AssertionError, "exports would replace"):
                run.fork("clash", 10, "--continue", change={"export": {"every": 5}})

    def test_commands_tell_of_a_rate_that_the_user_may_not_expect(self):
        change = {"train": {"schedule": {"min_lr": 0}}, "join": {"ramp_steps": 2}}
        with frozen_run(10, change) as run:
            write_text(run.path("a.bin"), 20)
            run.start_coordinator()
            run.train(shard="a.bin")
            self.assertIn("ramps up", run.fork("short", 4, "--cooldown", 4 * SEQ_LEN))
            self.assertNotIn("ramps up", run.fork("long", 4, "--cooldown", "1M", "--dry-run"))
            with self.assertRaisesRegex(AssertionError, "exists"):
                run.fork("short", 4, "--cooldown", 4 * SEQ_LEN, "--dry-run")

            run.settings["train"]["tokens"] = 12 * SEQ_LEN
            edited = run.write_run_file()
            self.assertIn("after a start with --accept", run.must("config", "print", edited))
            run.settings["train"]["schedule"]["warmup_tokens"] = 3 * SEQ_LEN
            with self.assertRaisesRegex(AssertionError, "does not fit"):
                run.must("config", "check", run.write_run_file())

            longer = ("train.tokens", "1M", "train.optimizer.lr", 0.5, "sync.interval", 2)
            run.must("set", *longer, "--restart-schedule")
            run.coordinator.terminate()
            said = run.must("rollback", run.path("state"), "--to", 4, "--dry-run")
            self.assertIn("lr rises from 1e-20 to 0.5", said)

    def check_ledger(self, run, repeated):
        ledger = run.ledger()
        self.assertEqual(ledger["fragments"][0]["again"], 0)
        if run.leases:
            self.assertEqual(ledger["data"]["files_repeated"], int(repeated > 0))
        else:
            self.assertEqual([source["repeated"] for source in ledger["sources"]], [repeated])
        self.assertEqual("a.bin has run out" in run.must("status"), repeated > 0)

    def test_sources_continue_through_changes_of_the_mixture_and_a_lost_disk(self):
        with frozen_run(12) as run:
            for name in "ab":
                write_text(run.path(f"{name}.bin"), 36)
            run.start_coordinator()
            run.train(shard="a.bin")
            for rounds, mixture in ((24, {"b.bin": 2, "a.bin": 1}), (36, {"a.bin": 0, "b.bin": 1})):
                run.must("set", "train.tokens", rounds * SEQ_LEN)
                run.train(mixture=mixture)
            shutil.rmtree(run.path("scratch-0"))
            Path(run.path("a.bin")).rename(run.path("moved.bin"))
            run.switch_to("run")
            run.must("set", "train.tokens", 48 * SEQ_LEN)
            run.train(shard="moved.bin")
            self.assert_distinct(run.column("train_loss"), 48)
            self.assertEqual(run.findings("repeating_data"), "")

            run.must("set", "train.tokens", 49 * SEQ_LEN)
            self.assertIn("shares files with", run.train(shard='"*.bin"'))
            self.assertIn("shares files with", run.findings("repeating_data"))
            run.must("set", "train.tokens", 50 * SEQ_LEN)
            run.train(shard="b.bin", name="renamed", scratch="other")
            self.assertIn("worker-0 has also drawn from", run.findings("repeating_data"))

    def test_leased_sources_are_dropped_and_added(self):
        with frozen_run(4, LEASED) as run:
            for name in "bc":
                write_text(run.path(f"{name}.bin"), 12)
            index(run)
            run.start_coordinator()
            run.must("set", "data.mixture", "{b.bin: 0, c.bin: 1}")
            run.train()
            self.assertEqual({r["ranges"][0]["file"] for r in run.records("data_leased")}, {1})
            trunk = run.column("train_loss")
            write_text(run.path("a.bin"), 12)
            index(run)
            more = {"train": {"tokens": 36 * SEQ_LEN}, "data": {"mixture": {'"*"': 1}}}
            run.fork("more", 4, "--continue", change=more)
            run.switch_to("more")
            run.train()
            self.assert_distinct(trunk + run.column("train_loss"), 36)

    def test_a_fork_that_cannot_keep_the_data_position_says_so(self):
        with frozen_run(4) as run:
            write_text(run.path("a.bin"), 40)
            run.start_coordinator()
            run.train(shard="a.bin")
            longer = {"data": {"seq_len": 32}, "train": {"batch_tokens": 32, "tokens": 128}}
            for name, flags, change in (("plain", (), {}), ("long", ("--continue",), longer)):
                self.assertIn("would repeat", run.fork(name, 4, *flags, change=change))
                run.switch_to(name)
                run.train(shard="a.bin", scratch=name)
                self.assertIn("before this run was forked", run.findings("repeating_data"))
            trunk, refused = run.path("run.yaml"), run.path("refused.yaml")
            done = run.ctl("fork", trunk, "--at=4", "--continue", "--config", refused)
            self.assertIn("counts the trunk's tokens too", done.stderr)
            self.assertFalse(Path(refused).exists())

    def test_a_running_worker_moves_to_a_fork_with_the_settings_of_its_trunk(self):
        change = {
            "train": {"tokens": "1B"},
            "sync": {"preset": "spectral", "fragments": 2, "overlap": 2},
            "outer": {"momentum": "auto"},
        }
        with StagedRun(change) as run:
            write_text(run.path("a.bin"), 1000)
            run.start_coordinator()
            run.must("set", "sync.interval", 6)
            run.start_worker(0, change={"shard": "a.bin"})
            run.wait_version(3)
            run.must("pause")
            status = run.status()
            trunk = json.loads(run.must("set", "--list", "--json"))["in_force"]
            short = {"run": {"name": "short"}, "train": {"tokens": status["folded_tokens"] + 4096}}
            version = sum(fragment["version"] for fragment in status["rounds"])
            run.fork("short", version, "--continue", change=short)
            run.switch_to("short")
            run.finish()
            fork = json.loads(run.must("set", "--list", "--json"))["in_force"]
            differing = {setting["key"] for setting in fork if setting not in trunk}
            self.assertEqual(differing, {"run.name", "train.tokens"})
            self.assertEqual([fragment["again"] for fragment in run.ledger()["fragments"]], [0, 0])
            run.coordinator.terminate()
            undone = json.loads(run.must("rollback", run.path(run.state), "--to", 0, "--json"))
            self.assertEqual(undone["folded_tokens"], status["folded_tokens"])
            self.assertTrue(run.ledger()["closes"])


if __name__ == "__main__":
    harness.main()
