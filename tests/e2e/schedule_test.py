"""The learning rate that commands show is the one that workers use."""

import json
import math
import random
import unittest
from pathlib import Path

import harness
from staged_run import SEQ_LEN, write_text
from stages_test import PEAK, frozen_run, rates

LR = "train.optimizer.lr"
RESTART = "--restart-schedule"
KEEP = "--keep-rate"


def rate_at(settings, shown, progress):
    """This is the schedule of docs/algorithm.md, written independently of the programs."""
    peak, least = float(settings[LR]), float(settings["train.schedule.min_lr"])
    length = shown["end_tokens"] - shown["begin_tokens"]
    warm = int(settings["train.schedule.warmup_tokens"]) / length
    progress = min(progress, 1)
    if progress < warm or warm >= 1:
        return peak * progress / warm
    done = (progress - warm) / (1 - warm)
    decay = min(float(settings["train.schedule.decay_share"]), 1 - warm)
    height = {
        "linear": 1 - done,
        "cosine": (1 + math.cos(math.pi * done)) / 2,
        "wsd": min(1, (1 - progress) / decay),
    }[settings["train.schedule.shape"]]
    return peak * (least + (1 - least) * height)


def started_run(rounds, schedule):
    run = frozen_run(rounds, {"train": {"schedule": schedule}, "keep": {"last": 1000}})
    write_text(run.path("a.bin"), 50)
    run.start_coordinator()
    return run


def shares_of_peak(run):
    return [round(rate / PEAK, 3) for rate in run.column("inner_lr")]


class Walk:
    """Changes a paused run at random. It trains for at least a round after each change."""

    def __init__(self, run, seed):
        self.run, self.choose, self.name = run, random.Random(seed), "run"
        run.must("pause")

    def ask(self, *command):
        """Returns the schedule that the command leads to, or None if it is refused."""
        command = (*map(str, command), "--json")
        dry, real = self.run.ctl(*command, "--dry-run"), self.run.ctl(*command)
        assert dry.returncode == real.returncode, dry.stderr + real.stderr
        if real.returncode:
            return None
        shown = json.loads(real.stdout)["schedule"]
        assert shown == json.loads(dry.stdout)["schedule"]
        return shown

    def halt(self):
        if worker := self.run.workers.pop(0, None):
            worker.terminate()
        self.run.coordinator.terminate()

    def serve(self, name):
        self.name = name
        self.run.switch_to(name)
        self.run.ctl("pause")

    def change(self):
        status = self.run.status()
        more = self.choose.randint(8, 60) * SEQ_LEN
        end = status["folded_tokens"] + more
        version = max(0, status["rounds"][0]["version"] - self.choose.choice((0, 1, 4)))
        here, branch = self.run.path(f"{self.name}.yaml"), f"b{self.choose.getrandbits(30)}"
        fork = ("fork", here, "--at", version, "--config", self.run.path(f"{branch}.yaml"))
        command = self.choose.choice(
            (
                ("set", LR, f"{self.choose.uniform(0.2, 2) * PEAK:.3e}"),
                ("set", "train.schedule.shape", self.choose.choice(("wsd", "cosine", "linear"))),
                ("set", "train.tokens", end),
                ("set", "train.tokens", end, RESTART),
                ("set", "train.tokens", end, KEEP),
                ("decay", "--tokens", more),
                (*fork, "--cooldown", more),
                (*fork, self.choose.choice(("--continue", RESTART))),
                ("rollback", self.run.path(self.run.state), "--to", version),
                ("restart",),
            )
        )
        if command[0] in ("set", "decay"):
            return command, self.ask(*command)
        self.halt()
        shown = status["schedule"] if command == ("restart",) else self.ask(*command)
        if shown and command[0] == "fork":
            # A branch of a branch adds to the name of its state directory.
            text = Path(self.run.path(f"{branch}.yaml")).read_text()
            state = next(line for line in text.splitlines() if 'dir: "state' in line)
            self.serve(branch)
            self.run.state = state.split('"')[1]
        else:
            state = self.run.state
            self.serve(self.name)
            self.run.state = state
        return command, shown

    def train(self):
        """Returns the lease and the rate of each new round."""
        run = self.run
        known = len(run.records("update_committed"))
        version = run.status()["rounds"][0]["version"]
        if 0 not in run.workers:
            run.start_worker(0, change={"shard": "a.bin"})
        run.must("resume")
        run.wait_status(lambda now: now["rounds"][0]["version"] > version, "a round")
        run.ctl("pause")
        run.wait_status(
            lambda now: not now["rounds"][0]["round"] and not now["rounds"][0]["folding"], "calm"
        )
        now = run.status()
        if now["folded_tokens"] >= now["train_tokens"]:
            run.finish()
            run.workers.clear()
        leases = {each["round"]: each["leases"][0] for each in run.records("round_opened")}
        updates = run.records("update_committed")[known:]
        return [(leases[each["round"]], each["value"]["lr_sum"]) for each in updates]


class Schedule(unittest.TestCase):
    def assert_rate(self, found, expected):
        self.assertAlmostEqual(found / PEAK, expected / PEAK, 6)

    def check_step(self, walk):
        command, shown = walk.change()
        run = walk.run
        if shown is None or shown["tokens"] >= shown["end_tokens"]:
            return 0
        with self.subTest(command=command, shown=shown):
            self.assertEqual(run.status()["schedule"], shown)
            printed = run.must("config", "print", run.path(f"{walk.name}.yaml"))
            self.assertIn(shown["text"], printed)
            listed = json.loads(run.must("set", "--list", "--json"))["accepted"]
            settings = {each["key"]: each["value"] for each in listed}
            self.assert_rate(shown["rate"], rate_at(settings, shown, shown["progress"]))
            self.assert_rate(shown["final_rate"], rate_at(settings, shown, 1))
            length = shown["end_tokens"] - shown["begin_tokens"]
            rounds = walk.train()
            self.assertAlmostEqual(rounds[0][0]["progress"] % 16, shown["progress"], 9)
            for number, (_, rate) in enumerate(rounds, 1):
                tokens = shown["tokens"] + number * SEQ_LEN - shown["begin_tokens"]
                progress = max(shown["progress"], tokens / length)
                self.assert_rate(rate, rate_at(settings, shown, progress))
                self.assertLessEqual(rate, shown["peak_rate"] * (1 + 1e-9))
        return 1

    def test_random_changes_train_at_the_rate_that_they_show(self):
        for seed in range(8 if harness.LONG else 1):
            schedule = {"warmup_tokens": 3 * SEQ_LEN, "min_lr": 0.1 * (seed % 2)}
            with self.subTest(seed=seed), started_run(60, schedule) as run:
                walk = Walk(run, seed)
                checked = 0
                while checked < 10:
                    checked += self.check_step(walk)

    def test_an_extension_of_a_cooldown_returns_to_the_rate_that_was_set(self):
        with started_run(4, {"warmup_tokens": 2 * SEQ_LEN, "decay_share": 0}) as run:
            run.must("set", LR, PEAK / 2)
            run.train(shard="a.bin")
            run.fork("cool", 4, "--cooldown", 2 * SEQ_LEN)
            run.switch_to("cool")
            run.train(shard="a.bin")
            self.assertEqual(run.status()["workers"][0]["tokens_folded"], 6 * SEQ_LEN)
            printed = run.must("config", "print", run.path("cool.yaml"))
            self.assertRegex(printed, "shape: linear +# from the run's journal")
            said = run.must("set", "train.tokens", 10 * SEQ_LEN, RESTART)
            self.assertIn("rate 0 now, peak 5e-21", said)
            self.assertIn("shape linear -> wsd", said)
            self.assertNotIn("warning", said)
            run.train(shard="a.bin")
            self.assertEqual(shares_of_peak(run), [0.275, 0.05, 0.25, 0.5, 0.5, 0.5])
            self.assertGreater(min(run.column("grad_norm")), 0)
            run.must("export", "--out", run.path("out"))
            self.assertIn("version 4 of run", Path(run.path("out", "README.md")).read_text())

    def test_a_restore_keeps_a_rate_that_is_held(self):
        with started_run(5, {}) as run:
            run.train(shard="a.bin")
            run.must("set", "train.tokens", 20 * SEQ_LEN, KEEP)
            held = run.status()["schedule"]
            run.coordinator.terminate()
            run.must("restore", run.path("state"), "--out", run.path("restored"))
            run.settings["state"]["dir"] = "restored"
            run.start_coordinator()
            self.assertEqual(run.status()["schedule"], held)

    def test_every_way_of_extending_warms_up_and_decays_again(self) -> None:
        outer = {"schedule": {"shape": "linear", "decay_rounds": 4}}
        change = {"train": {"schedule": {"min_lr": 0}}, "outer": outer, "keep": {"last": 1000}}
        with frozen_run(5, change) as run:
            write_text(run.path("a.bin"), 50)
            run.start_coordinator()
            run.train(shard="a.bin")
            tokens = 45 * SEQ_LEN
            again = "rate 0 now, peak 1e-20 ahead, end 0"
            forked = run.fork("more", 5, "--continue", change={"train": {"tokens": tokens}})
            previewed = run.must("set", "train.tokens", tokens, "--dry-run")
            for said in (forked, previewed):
                self.assertIn(again, said)
                self.assertRegex(said, f"warmup_tokens (is|0 ->) {2 * SEQ_LEN}")
                self.assertRegex(said, "decay_rounds (is|4 ->) 36")
            run.coordinator.terminate()
            run.settings["train"]["tokens"] = tokens
            run.start_coordinator(flags=["--accept"])
            run.train(shard="a.bin")
            added = rates(run)[5:]
            self.assertEqual((added[:3], added[-2]), ([0.5, 1, 1], 0.125))

    def test_a_flag_keeps_the_final_rate_unless_that_is_0(self) -> None:
        with started_run(5, {"min_lr": 0}) as run:
            run.train(shard="a.bin")
            tokens = 20 * SEQ_LEN
            self.assertIn("at rate 0", run.ctl("set", "train.tokens", str(tokens), KEEP).stderr)
            floor = ("train.schedule.min_lr", 0.1)
            said = run.must("set", "train.tokens", tokens, *floor, KEEP, "--dry-run")
            self.assertIn("the rate stays at 1e-21", said)
            self.assertEqual(run.records("settings_changed"), [])
            longer = {"train": {"tokens": tokens, "schedule": {"min_lr": 0.1}}}
            self.assertIn("the rate stays at 1e-21", run.fork("more", 5, KEEP, change=longer))


if __name__ == "__main__":
    harness.main()
