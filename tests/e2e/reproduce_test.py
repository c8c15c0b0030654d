"""The papers' experiments train and resume, and tables.md shows their recorded results."""

import sys
import tempfile
import unittest
from pathlib import Path

import harness

sys.path.insert(0, str(Path(harness.ROOT, "tests/bench")))
sys.path.insert(0, str(Path(harness.ROOT, "tests/experiments")))
import claims
import corpus
import daemons
import gap
import headline
import link_plot
import link_results
import papers
import report
import reproduce
import runs
from lab import Lab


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

    def test_the_page_shows_the_recorded_results(self):
        lab = Lab(reproduce.PUBLISHED, self.fail)
        for name, experiment in papers.EXPERIMENTS.items():
            with self.subTest(name):
                page = reproduce.PAGE.read_text("utf-8")
                self.assertEqual(report.with_table(page, name, experiment(lab).table()), page)

    def test_the_page_shows_the_recorded_search_for_the_gap(self):
        page, table = reproduce.PAGE.read_text("utf-8"), gap.table(Lab(gap.PUBLISHED, self.fail))
        self.assertEqual(report.with_table(page, "gap", table), page)
        self.assertIn(gap.fade_table(Lab(gap.PUBLISHED, self.fail)), page)

    def test_the_manual_shows_the_recorded_studies(self):
        for page, text in claims.pages().items():
            self.assertEqual(page.read_text("utf-8"), text, page)

    def test_the_readme_quotes_the_recorded_gaps(self):
        text = " ".join(claims.README.read_text("utf-8").split())
        paper, ours, alone = (
            claims.mean_above(method, baseline, 500)
            for method, baseline in (
                (papers.PAPER_OUTER, papers.SYNCHRONOUS),
                (papers.SPECTRAL, papers.SYNCHRONOUS),
                (papers.PAPER_OUTER, papers.ALONE),
            )
        )
        records = claims.HEADLINE.records()
        best = headline.best_of_each_arm(records)
        eight, default = best[headline.EIGHT], best[headline.DEFAULT]
        for phrase in (
            f"end {paper.removeprefix('+')} higher in loss than synchronous AdamW",
            f"{ours.removeprefix('+')} with our `spectral` preset",
            f"{alone.removeprefix('-')} below one worker",
            f"send {headline.traffic(eight)[2]} times fewer bytes",
            f"end {headline.gap(eight, records).removeprefix('+')} higher in loss, or",
            f"`config init` ends {headline.gap(default, records).removeprefix('+')} higher",
            f"its saving is {headline.traffic(default)[2]} times",
        ):
            self.assertIn(phrase, text)

    def test_the_manual_shows_the_recorded_syncs(self):
        self.assertEqual(link_plot.PAGE.read_text("utf-8"), link_plot.page(link_results.load()))

    def test_the_readme_quotes_the_recorded_syncs(self):
        def seconds(system, **change):
            case = dict(system=system, sites=4, loss_percent=0.1, congestion="bbr") | change
            (row,) = (row for row in link_results.load().values() if case.items() <= row.items())
            return f"{row['seconds']:.1f}"

        text = " ".join(claims.README.read_text("utf-8").split())
        for phrase in (
            f"{seconds('ours')} s with 4-bit transfers and {seconds('ours-fp16')} s in fp16",
            f"an fp16 all-reduce takes {seconds('gloo')} s",
            f"the {seconds('ours')} s become {seconds('ours', congestion='cubic')}",
            f"we then take {seconds('ours-fp16', congestion='cubic')} s",
            f"take {seconds('ours', sites=8, loss_percent=0, coordinator_mbit=50)} s",
            f"wins** with {seconds('gloo', sites=8, loss_percent=0)} s",
        ):
            self.assertIn(phrase, text)

    def test_only_the_file_of_config_init_is_called_the_default(self):
        for record in claims.HEADLINE.records():
            title = headline.TITLES[record["run"]["arm"]]
            self.assertEqual("default" in title.lower(), not daemons.changed_keys(record), title)

    def test_no_arm_has_more_trials_than_the_baseline(self):
        records = claims.HEADLINE.records()
        counts = {arm: len(headline.trials_of(records, arm)) for arm in headline.ARMS}
        self.assertEqual(counts[headline.BASELINE], max(counts.values()))

    def test_a_damaged_or_foreign_file_of_results_is_named(self):
        file, good = self.dir / "results.jsonl", claims.HEADLINE.results.read_text()
        study = headline.Headline(self.dir, file)
        file.write_text(good + "\n")
        self.assertEqual(study.records(), claims.HEADLINE.records())
        for text, message in (
            (good[:100], "results.jsonl:1: "),
            (claims.PRETRAINED.results.read_text(), "not from headline.py"),
            ("{}", "not from headline.py"),
        ):
            file.write_text(text)
            with self.assertRaisesRegex(SystemExit, message):
                study.records()
            with self.assertRaisesRegex(SystemExit, message):
                study.complete(headline.DEFAULT, 1, None)

    def test_only_a_higher_loss_misses_a_claim(self):
        self.assertEqual(list(map(claims.verdict, ("+0.7%", "-0.5%"))), ["Not reached: ", ""])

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
