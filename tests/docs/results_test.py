"""The README, the manual and the experiments' tables show the recorded results."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "bench"))
sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "experiments"))
import claims
import gap
import headline
import link_plot
import link_results
import papers
import report
import reproduce
from lab import Lab


class Results(unittest.TestCase):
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

    def test_only_a_higher_loss_misses_a_claim(self):
        self.assertEqual(list(map(claims.verdict, ("+0.7%", "-0.5%"))), ["Not reached: ", ""])


if __name__ == "__main__":
    unittest.main()
