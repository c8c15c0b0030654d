"""What a newcomer writes into run files and worker files, and what the programs answer."""

import json
import unittest
from pathlib import Path

import harness


class FirstFiles(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(harness.Cluster(workers=2))

    def config(self, action, **change):
        self.cluster.settings = harness.merged(self.cluster.settings, change)
        return self.cluster.ctl("config", action, self.cluster.write_run_file())

    def test_steps_count_for_every_expected_worker(self):
        train = {"tokens": "1k steps", "schedule": {"warmup_tokens": '"10 steps"'}}
        for join, workers in (({"wait_for": 2}, 2), ({"expected": 8}, 8)):
            printed = self.config("print", train=train, join=join).stdout
            self.assertIn(f" tokens: {1000 * harness.BATCH_TOKENS * workers}\n", printed)
            self.assertIn(f"warmup_tokens: {10 * harness.BATCH_TOKENS * workers}\n", printed)
        done = self.config("check", train={"tokens": "1000000000000000 steps"})
        self.assertEqual(done.returncode, 2)
        self.assertIn("steps are more than", done.stderr)

    def test_a_run_in_steps_restarts_and_takes_changes(self):
        cluster = self.cluster
        self.assertEqual(self.config("check", train={"tokens": "16 steps"}).returncode, 0)
        cluster.start_coordinator()
        done = cluster.ctl("set", "train.tokens", "30.000 steps")
        self.assertIn(f"-> {30 * 2 * harness.BATCH_TOKENS}", done.stdout)
        self.assertIn("30.000 is ambiguous", done.stderr)
        self.assertEqual(cluster.ctl("set", "train.tokens", "6144").returncode, 0)
        cluster.coordinator.terminate()
        cluster.start_all()
        cluster.finish()
        self.assertEqual(int(cluster.status()["folded_tokens"]), 6144)

    def test_a_point_that_may_separate_thousands_is_warned_of(self):
        done = self.config("check", train={"tokens": "64.000 steps"})
        self.assertEqual(done.returncode, 0)
        self.assertIn("train.tokens: 64.000 is ambiguous and is read as 64;", done.stderr)
        done = self.config("check", train={"tokens": "64.000k"}, outer={"lr": "1.000"})
        self.assertEqual(done.returncode, 0)
        self.assertNotIn("ambiguous", done.stderr)

    def test_a_decay_and_a_cooldown_take_steps_of_the_current_batch(self):
        cluster, batch = self.cluster, 2 * harness.BATCH_TOKENS
        train = {"tokens": "32 steps", "schedule": {"shape": "wsd", "warmup_tokens": 0}}
        self.config("check", train=train, join={"expected": 3})

        def compare(*command):
            steps, tokens = (cluster.ctl(*command, n) for n in ("50 steps", str(50 * 3 * batch)))
            self.assertEqual((steps.returncode, steps.stdout), (0, tokens.stdout), steps.stderr)
            for wrong in ("0 steps", "steps", "5 rounds", "1e15 steps"):
                self.assertEqual(cluster.ctl(*command, wrong).returncode, 2)

        cluster.start_coordinator()
        self.assertEqual(cluster.ctl("set", "train.batch_tokens", str(batch)).returncode, 0)
        compare("decay", "--dry-run", "--tokens")
        cluster.coordinator.terminate()
        cluster.start_all()
        cluster.finish()
        fork = ("fork", cluster.path("run.yaml"), "--config", cluster.path("cool.yaml"))
        compare(*fork, "--at", "1", "--dry-run", "--cooldown")

    def test_a_restart_names_the_keys_that_have_moved_a_length_in_steps(self):
        self.config("check", train={"tokens": "16 steps"})
        self.cluster.start_coordinator().terminate()
        self.assertNotIn("Steps follow", self.config("check").stderr)
        done = self.config("check", join={"expected": 4})
        self.assertRegex(done.stderr, "the run began with .* join.expected")

    def test_capitals_and_quotes_are_accepted(self):
        valid = f"{harness.data_dir()}/valid.bin"
        change = {"sync": {"preset": "DILOCO"}, "eval": {"every": '"1 round"', "shard": valid}}
        printed = self.config("print", keep={"every": '"2 rounds"'}, **change).stdout
        for line in ("preset: diloco", "every: 1 round", "every: 2 rounds"):
            self.assertIn(line, printed)

    def test_a_no_break_space_is_named_where_it_is(self):
        path = Path(self.cluster.write_run_file())
        text = path.read_text()
        path.write_text("# Note:\u00a0fine\n" + text, encoding="utf-8")
        self.assertEqual(self.cluster.ctl("config", "check", path).returncode, 0)
        path.write_text(text.replace("model: ", "model:\u00a0"), encoding="utf-8")
        done = self.cluster.ctl("config", "check", path)
        self.assertIn("run.yaml:2:7: no-break space", done.stderr)

    def test_a_worker_file_has_a_check_of_its_own(self):
        path = self.cluster.write_worker_file(0, {"device": "CPU", "run": "first"})
        done = self.cluster.ctl("config", "check", path)
        self.assertTrue(harness.one_line(done.stderr), done.stderr)
        self.assertIn("diloco-worker run --check", done.stderr)
        check = [harness.WORKER, "run", "--check", "--config", path]
        self.assertRegex(harness.run(check, check=True).stdout, 'device: "?cpu')
        self.cluster.write_worker_file(0, {"devise": "cpu"})
        self.assertEqual(harness.run(check).returncode, 2)
        self.assertFalse(Path(self.cluster.path("scratch-0")).exists())

    def test_a_workers_check_opens_its_data_and_prints_its_default_name(self):
        check = [harness.WORKER, "run", "--check", "--coordinator=127.0.0.1:1"]
        self.assertRegex(harness.run(check, check=True).stdout, r'(?m)^name: "?\w')
        Path(self.cluster.path("odd.bin")).write_bytes(b"\0\1\2")
        for name in ("absent.bin", "odd.bin"):
            done = harness.run([*check, "--shard", self.cluster.path(name)])
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertRegex(done.stderr, f"a start here would fail: .*{name}")

    def test_the_plan_of_one_expected_worker(self):
        plan = ("plan", self.cluster.path("run.yaml"), "--details")
        self.config("check", join={"wait_for": 1}, train={"tokens": "96 steps"})
        self.assertRegex(self.cluster.ctl(*plan).stdout, "\n1 workers at .* 96 inner steps")
        self.config("check", join={"expected": 1}, train={"tokens": "1M"})
        self.assertIn("\n1 workers at", self.cluster.ctl(*plan).stdout)

    def test_many_passes_over_the_corpus_are_reported(self):
        with harness.Cluster(rounds=harness.ENDLESS, change=harness.leased()) as cluster:
            file = cluster.write_run_file()
            self.assertIn("reads its corpus", cluster.ctl("config", "check", file).stderr)
            self.assertIn("passes over the text", cluster.ctl("plan", file).stdout)

    def test_status_and_history_of_a_run(self):
        valid = f"{harness.data_dir()}/valid.bin"
        evaluation = {"every": "1 round", "shard": valid}
        self.config("check", train={"tokens": "1M steps"}, eval=evaluation)
        cluster = self.cluster
        cluster.start_coordinator()
        cluster.start_worker(0, change={"name": "a-worker-with-a-rather-long-name"})
        cluster.start_worker(1)
        cluster.wait(lambda: "recent rate" in cluster.ctl("status").stdout, "the time left")
        header, *rows = cluster.ctl("status").stdout.splitlines()[-3:]
        self.assertEqual({row.index("127.0.0.1") for row in rows}, {header.index("FROM")})
        cluster.stop()
        loss = cluster.status()["eval"]["loss"]
        self.assertIn(f" {loss:.4f}  ", cluster.ctl("history", cluster.path("state")).stdout)

    def tokenize(self, out, *flags):
        command = [harness.WORKER, "tokenize", "--in", f"{harness.data_dir()}/text.txt"]
        command += ["--out", self.cluster.path(out), "--tokenizer=bytes", "--document-per-line"]
        done = harness.run([*command, *flags], check=True)
        shards = json.loads(Path(self.cluster.path(out, "dataset.json")).read_text())["shards"]
        return {shard["split"]: shard["tokens"] for shard in shards}, done.stderr

    def test_a_validation_shard_of_a_chosen_size(self):
        whole, _ = self.tokenize("whole", "--valid-every=2")
        small, _ = self.tokenize("small", "--valid-every=2", "--valid-tokens=2k")
        self.assertEqual(sum(small.values()), sum(whole.values()))
        self.assertIn(small["valid"], range(2000, 2600))  # No verse is longer than 600 bytes.
        self.assertIn("valid.bin is empty", self.tokenize("none", "--valid-every=1M")[1])


if __name__ == "__main__":
    harness.main()
