"""The papers' experiments train and resume. tests/docs/results_test.py checks their pages."""

import sys
import tempfile
import unittest
from pathlib import Path

import harness

sys.path.insert(0, str(Path(harness.ROOT, "tests/experiments")))
import corpus
import daemons
import headline
import papers
import pretrained
import runs
from lab import Lab

HEADLINE = headline.Headline(Path(), headline.Headline.published())


class Reproduce(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_a_run_trains_from_a_pretrained_model_once(self):
        files = {"pretrain": "train-0", "mixed-0": "train-1", "valid": "valid", "select": "valid"}
        for name, source in files.items():
            (self.dir / f"{name}.bin").symlink_to(Path(harness.data_dir(), f"{source}.bin"))
        run = papers.TINY.but(workers=2, interval=2, rounds=2, pretrain_steps=60)
        file = self.dir / "results.jsonl"
        loss = Lab(file, lambda run: runs.train(run, self.dir)).loss(run)
        self.assertLess(loss, 4)  # Random weights give 6.2.
        resumed = Lab(file, self.fail)
        self.assertEqual(resumed.loss(run), loss)
        with self.assertRaisesRegex(AssertionError, "seed=2"):
            resumed.loss(run.but(seed=2))

    def test_only_the_file_of_config_init_is_called_the_default(self):
        for record in HEADLINE.records():
            title = headline.TITLES[record["run"]["arm"]]
            self.assertEqual("default" in title.lower(), not daemons.changed_keys(record), title)

    def test_no_arm_has_more_trials_than_the_baseline(self):
        records = HEADLINE.records()
        counts = {arm: len(headline.trials_of(records, arm)) for arm in headline.ARMS}
        self.assertEqual(counts[headline.BASELINE], max(counts.values()))

    def test_a_damaged_or_foreign_file_of_results_is_named(self):
        file, good = self.dir / "results.jsonl", HEADLINE.results.read_text()
        study = headline.Headline(self.dir, file)
        file.write_text(good + "\n")
        self.assertEqual(study.records(), HEADLINE.records())
        for text, message in (
            (good[:100], "results.jsonl:1: "),
            (pretrained.Pretrained.published().read_text(), "not from headline.py"),
            ("{}", "not from headline.py"),
        ):
            file.write_text(text)
            with self.assertRaisesRegex(SystemExit, message):
                study.records()
            with self.assertRaisesRegex(SystemExit, message):
                study.complete(headline.DEFAULT, 1, None)

    def test_every_split_holds_each_block_once(self):
        corpus.write_training_shards([[b"a", b"b", b"c", b"d"], [b"A", b"B", b"C", b"D"]], self.dir)
        splits = {"kind": "abcd ABCD", "half": "abcC ABdD", "mixed": "acAC bdBD"}
        for name, expected in splits.items():
            shards = [(self.dir / f"{name}-{index}.bin").read_text() for index in range(2)]
            self.assertEqual(shards, expected.split())

    def test_the_longest_run_repeats_no_text(self):
        block = len(corpus.KINDS) * corpus.BLOCK_BYTES // 2
        for run in (papers.SHORT, papers.LONG):
            self.assertLess(run.tokens, corpus.TRAIN_BLOCKS * block)
            self.assertLess(run.pretrain_steps * run.batch_tokens, corpus.PRETRAIN_BLOCKS * block)


if __name__ == "__main__":
    harness.main()
