"""Sites with different text that come and go: their losses, and what the guards make of them."""

import json
import os
import random
import re
import unittest
from pathlib import Path

import harness
from staged_run import SEQ_LEN, StagedRun, write_text

LANGUAGES = (5, 11)
SEED = int(os.environ.get("DILOCO_E2E_SEED", "1"))
ROUND_TOKENS = 25 * harness.BATCH_TOKENS


def two_sites(change):
    run = StagedRun(change, workers=2)
    for site, language in enumerate(LANGUAGES):
        write_text(run.path(f"train-{site}.bin"), 5000, language)
        write_text(run.path(f"valid-{site}.bin"), 64, language)
    return run


def recommended(tokens):
    """The run trains with the defaults, on whichever sites are there, and validates on one."""
    run = two_sites({"train": {"tokens": tokens}, "guard": {"health": None}})
    # The tests count rounds, whose automatic length would follow the machine's speed.
    run.settings["sync"] = {"preset": None, "interval": 25, "min_updates": 1}
    run.settings["join"] = {"expected": 2, "wait_for": 1}
    run.settings["train"]["optimizer"] = {"lr": 0.002}
    run.settings["train"]["schedule"] = {"warmup_tokens": 4 * ROUND_TOKENS}
    run.settings["eval"] = {"shard": "valid-0.bin"}
    del run.settings["outer"]
    return run


def version(run):
    return run.status()["rounds"][0]["version"]


def has_halted(status):
    return bool(re.search("(?i)paused|finished", status["phase"]))


class Queues(unittest.TestCase):
    def toggle(self, run, site):
        """Ends the site's job as a time limit would, or starts the next one."""
        if site in run.workers:
            self.assertEqual(run.workers.pop(site).terminate(), 0)
        else:
            worker = run.start_worker(site, change={"shard": f"train-{site}.bin"})
            run.wait_log(worker, "joined run")

    def come_and_go(self, run, choose, until=harness.ENDLESS):
        while version(run) < until and not has_halted(run.status()):
            self.toggle(run, choose.randrange(2))
            end = version(run) + choose.choice((0, 1, 3, 8, 15)) * bool(run.workers)
            run.wait_status(
                lambda now, end=end: has_halted(now) or now["rounds"][0]["version"] >= end,
                f"version {end}",
                from_round=end,
            )

    def test_no_guard_pauses_jobs_that_start_and_end_at_random(self):
        rounds = 200 if harness.LONG else 30
        with recommended(2 * rounds * ROUND_TOKENS) as run:
            run.start_coordinator()
            self.come_and_go(run, random.Random(SEED))
            self.assertEqual(run.records("pause_changed"), [])
            self.assertNotIn("health=diverging", run.coordinator.log())
            run.finish()
            self.assertGreaterEqual(version(run), rounds)

    def test_losing_a_site_with_its_own_text_warns_and_keeps_its_last_model(self):
        with two_sites({"train": {"tokens": "1B"}, "sync": {"min_updates": 2}}) as run:
            run.start_coordinator()
            for site in (0, 1):
                self.toggle(run, site)
            run.wait(lambda: version(run) >= 2, "two rounds")
            self.toggle(run, 1)
            said = run.must("set", "sync.min_updates", 1)
            self.assertRegex(said, r"warning: .*worker-1.* fades.* version \d+")
            end = version(run) + 40
            run.wait(lambda: version(run) >= end, "retention's turn")
            run.must("stop")
            run.finish()
            last = sum(len(each["members"]) == 2 for each in run.records("round_closed"))
            warning = f"without worker worker-1.* fades. Version {last} is the last"
            self.assertRegex(run.must("status"), warning)
            self.assertRegex(run.ctl("export", "--out", run.path("final")).stderr, warning)
            kept = run.ctl("export", "--version", str(last), "--out", run.path("kept"))
            self.assertEqual((kept.returncode, "fades" in kept.stderr), (0, False))

    def test_divergence_among_such_jobs_is_paused_until_the_rollback(self):
        choose = random.Random(SEED)
        with recommended("1B") as run:
            run.start_coordinator()
            self.toggle(run, 1)
            run.wait(lambda: "without 1 of the 2" in run.findings("absent_site"), "a finding")
            self.toggle(run, 0)
            run.wait_status(
                lambda now: [bool(each["tokens_folded"]) for each in now["workers"]] == [True] * 2,
                "both sites train",
            )
            run.wait(lambda: not run.findings("absent_site"), "the finding's end")
            self.toggle(run, 0)
            run.wait(lambda: "worker-0 has been missing" in run.findings("absent_site"), "another")
            self.assertIn(
                "validation losses: worker worker-0 was absent", run.must("status", "--details")
            )
            self.come_and_go(run, choose, until=100 if harness.LONG else 0)
            self.assertEqual(run.records("pause_changed"), [])

            run.must("set", "train.optimizer.lr", choose.choice((1, 3)))
            [changed] = run.records("settings_changed")
            self.come_and_go(run, choose, until=changed["from_round"] + 10)
            [pause] = run.records("pause_changed")
            self.assertLessEqual(run.last_round(), changed["from_round"] + 10)
            good = int(re.search(r"roll back to version (\d+)", pause["reason"])[1])
            good, part = divmod(good, len(run.status()["rounds"]))
            self.assertEqual(part, 0)
            self.assertLess(good, changed["from_round"])
            self.assertLessEqual(run.must("status").count("is diverging"), 1)

            run.must("set", "train.optimizer.lr", 0.002)
            run.coordinator.terminate()
            run.must("rollback", run.path("state"), "--to", f"round:{good // 4 * 4}")
            run.start_coordinator()
            self.come_and_go(run, choose, until=good + 6)
            self.assertFalse(has_halted(run.status()))
            self.assertEqual(run.findings("diverging"), "")

    def test_the_health_guard_follows_the_run_file_until_it_is_set(self):
        with StagedRun({"guard": {"health": "pause"}}) as run:
            run.start_coordinator().terminate()
            del run.settings["guard"]
            run.start_coordinator()
            self.assertIn("warn -> pause", run.must("set", "guard.health", "pause"))
            run.switch_to("run")
            self.assertIn("pause -> warn", run.must("set", "guard.health", "warn"))

    def test_each_validation_set_has_its_own_loss(self):
        address = f"127.0.0.1:{harness.free_port()}"
        evaluation = {"every": "1 round", "shard": "valid-0.bin", "sets": {"b": "valid-1.bin"}}
        change = {"eval": evaluation, "listen": {"metrics": address}, "guard": {"eval_rise": 0.5}}
        with two_sites(change) as run:
            run.start_coordinator()
            for site in (0, 1):
                self.toggle(run, site)
            run.finish()
            first, second = self.losses_of_export(run, "one")
            self.check_losses(run, address, first, {"b": second})
            refusal = run.ctl("set", "eval.shard", run.path("valid-1.bin")).stderr
            self.assertIn("run file", refusal)

            run.coordinator.terminate()
            run.settings["eval"] = {"sets": {"b": "valid-0.bin", "new": "valid-1.bin"}}
            run.settings["train"]["tokens"] *= 2
            run.start_coordinator(flags=["--accept"])
            # The run has its own copies.
            Path(run.path("valid-1.bin")).unlink()
            run.switch_to("run")
            run.train(shard="train-0.bin")
            write_text(run.path("valid-1.bin"), 64, LANGUAGES[1])
            first, second = self.losses_of_export(run, "two")
            self.check_losses(run, address, (first + second) / 2, {"b": first, "new": second})

    def losses_of_export(self, run, name):
        run.must("export", "--out", run.path(name))
        command = [harness.WORKER, "eval", "--model", run.path(name), f"--seq-len={SEQ_LEN}"]
        for site in (0, 1):
            done = harness.run([*command, "--json", "--data", run.path(f"valid-{site}.bin")])
            yield json.loads(done.stdout)["loss"]

    def check_losses(self, run, address, whole, sets):
        result = run.status()["eval"]
        self.assertAlmostEqual(result["loss"], whole, 4)
        self.assertEqual([each["name"] for each in result["sets"]], list(sets))
        last_round = json.loads(run.must("history", run.path("state"), "--json").splitlines()[-1])
        for name, loss in ((each["name"], each["loss"]) for each in result["sets"]):
            self.assertAlmostEqual(loss, sets[name], 4)
            self.assertAlmostEqual(run.column(f"eval_loss/{name}")[-1], loss, 6)
            self.assertEqual(last_round["eval_sets"][name], loss)
            for command in ("status", "report"):
                self.assertIn(f"{loss:.4f} on {name}", run.must(command))
            metric = f'diloco_coordinator_eval_set_loss{{set="{name}"}} {str(loss)[:4]}'
            run.wait(lambda m=metric: m in harness.get(f"http://{address}/metrics")[1], metric)


if __name__ == "__main__":
    harness.main()
