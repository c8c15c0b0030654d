"""The README, the manual and the experiments' tables show the recorded results."""

import statistics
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
import rates
import report
import reproduce
import scaled
import speed_up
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

    def test_the_readme_quotes_the_recorded_results(self):
        def x(arm, sites, mbit, *more):
            return f"{statistics.mean(study.speed_ups(arm(sites, mbit, *more))):.1f}"

        study, records = claims.SPEED_UP, claims.HEADLINE.records()
        default = headline.best_of_each_arm(records)[headline.DEFAULT]
        text = " ".join(claims.README.read_text("utf-8").split())
        for phrase in (
            f"two sites reach a given loss {x(study.ours, 2, 100)} times as fast",
            f"eight sites {x(study.ours, 8, 100)} times",
            f"it reaches {x(study.synchronous, 8, 500, speed_up.INT4_BYTES)} times",
            f"ours reaches {x(study.ours, 8, 500)} times",
            f"send {headline.traffic(default)[2]} times fewer bytes",
            f"their loss is {headline.gap(default, records).removeprefix('+')} higher",
        ):
            self.assertIn(phrase, text)

    def test_no_other_rate_is_much_better_than_that_of_config_init(self):
        self.assertLess(rates.compare(scaled.Results(rates.PUBLISHED))[1], rates.TOLERANCE)

    def test_the_manual_shows_the_recorded_syncs(self):
        self.assertEqual(link_plot.PAGE.read_text("utf-8"), link_plot.page(link_results.load()))

    def test_the_readme_quotes_the_recorded_syncs(self):
        def seconds(system, **change):
            case = dict(system=system, sites=4, loss_percent=0.1, congestion="bbr") | change
            (row,) = (row for row in link_results.load().values() if case.items() <= row.items())
            return f"{row['seconds']:.1f}"

        text = " ".join(claims.README.read_text("utf-8").split())
        for phrase in (
            f"10 M parameters in {seconds('ours')} s",
            f"an all-reduce takes {seconds('gloo')} s",
            f"exchange takes {seconds('ours', sites=8, loss_percent=0, coordinator_mbit=50)} s",
            f"an all-reduce only {seconds('gloo', sites=8, loss_percent=0)} s",
        ):
            self.assertIn(phrase, text)

    def test_only_a_higher_loss_misses_a_claim(self):
        self.assertEqual(list(map(claims.verdict, ("+0.7%", "-0.5%"))), ["Not reached: ", ""])


if __name__ == "__main__":
    unittest.main()
