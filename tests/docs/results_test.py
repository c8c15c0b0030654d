"""The README, the manual and the experiments' tables show the recorded results."""

import math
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


def mean_x(arm, sites, mbit, *more):
    return statistics.mean(claims.SPEED_UP.speed_ups(arm(sites, mbit, *more)))


def seconds(system, **change):
    case = dict(system=system, sites=4, loss_percent=0.1, congestion="bbr") | change
    (row,) = (row for row in link_results.load().values() if case.items() <= row.items())
    return f"{row['seconds']:.1f}"


class Results(unittest.TestCase):
    def assert_quotes(self, page, *phrases):
        text = " ".join(page.read_text("utf-8").split())
        self.assertEqual([phrase for phrase in phrases if phrase not in text], [], page)

    def test_the_page_shows_the_recorded_results(self):
        lab = Lab(reproduce.PUBLISHED, self.fail)
        for name, experiment in papers.EXPERIMENTS.items():
            with self.subTest(name):
                page = reproduce.page_of(name).read_text("utf-8")
                self.assertEqual(report.with_table(page, name, experiment(lab).table()), page)

    def test_the_page_shows_the_recorded_search_for_the_gap(self):
        page, table = gap.PAGE.read_text("utf-8"), gap.table(Lab(gap.PUBLISHED, self.fail))
        self.assertEqual(report.with_table(page, "gap", table), page)
        self.assertIn(gap.fade_table(Lab(gap.PUBLISHED, self.fail)), page)

    def test_the_manual_shows_the_recorded_studies(self):
        for page, text in claims.pages().items():
            self.assertEqual(page.read_text("utf-8"), text, page)

    def test_the_pages_quote_the_recorded_speed_ups(self):
        ours, synchronous = claims.SPEED_UP.ours, claims.SPEED_UP.synchronous
        self.assert_quotes(
            claims.README,
            f"two sites reach a given loss {mean_x(ours, 2, 100):.1f} times as fast",
            f"eight sites {mean_x(ours, 8, 100):.1f} times",
            f"comes close, at {mean_x(synchronous, 8, 500, speed_up.INT4_BYTES):.1f} times",
            f"against our {mean_x(ours, 8, 500):.1f}",
        )
        self.assert_quotes(
            claims.PAGE,
            f"eight sites at 100 Mbit/s reach a loss {mean_x(ours, 8, 100):.1f} times as fast",
            f"{mean_x(ours, 8, 100) / mean_x(ours, 8, None):.0%} of their X on an unlimited link",
        )

    def test_the_pages_quote_the_recorded_pretraining(self):
        records = claims.HEADLINE.records()
        best = headline.best_of_each_arm(records)
        default, baseline = best[headline.DEFAULT], best[headline.BASELINE]
        gap = headline.gap(default, records).removeprefix("+")
        _, moved, _ = headline.traffic(default)
        steps = default["tokens"] // default["settings"]["train"]["batch_tokens"] // 8
        bf16_gradients = 2 * 2 * default["parameters"] * steps
        for page in (claims.README, claims.PAGE):
            self.assert_quotes(
                page,
                f"a loss {gap} above",
                f"moves {moved / 1e6:.0f} MB",
                f"would move {bf16_gradients / moved:.0f} times as much",
            )
        losses = map(headline.loss_of, (default, baseline))
        self.assert_quotes(claims.PAGE, "The losses are {:.3f} and {:.3f}".format(*losses))

    def test_the_manual_quotes_the_recorded_fine_tune(self):
        loss = {r["run"]["arm"]: headline.loss_of(r) for r in claims.PRETRAINED.records()}
        self.assert_quotes(
            claims.PAGE,
            f"from {loss['untrained']:.3f} to {loss['divided']:.3f}",
            f"synchronous training reaches {loss['synchronous']:.3f}",
            f"the workers end at {loss['momentum']:.3f}",
        )

    def test_the_manual_quotes_the_recorded_experiments(self):
        def perplexity(method):
            return f"{math.exp(statistics.mean(papers.seed_losses(lab, method, 500))):.2f}"

        def cost(run, baseline):
            return claims.change(run, baseline).removeprefix("+")

        lab = claims.LAB
        plain, coupled = papers.tuned(lab), papers.FAST_SMALL.but(papers.COUPLED)
        diloco, alone = (lab.loss(papers.tuned(lab, m, 500)) for m in (papers.DILOCO, papers.ALONE))
        half, none = (plain.but(flags={"drop": share}) for share in (0.5, 0))
        self.assert_quotes(
            claims.PAGE,
            f"perplexity is {perplexity(papers.PAPER_OUTER)}",
            f"against {perplexity(papers.SYNCHRONOUS)}",
            f"a loss of {diloco:.3f}, and the single worker at {alone:.3f}",
            f"Dropping half raises the loss by {cost(half, none)}",
            f"on each worker raises the loss by {cost(coupled.but(shards='kind'), coupled)}",
            f"the cost is {cost(plain.but(shards='kind'), plain)}",
        )

    def test_no_other_rate_is_much_better_than_that_of_config_init(self):
        self.assertLess(rates.compare(scaled.Results(rates.PUBLISHED))[1], rates.TOLERANCE)

    def test_the_manual_shows_the_recorded_syncs(self):
        self.assertEqual(link_plot.PAGE.read_text("utf-8"), link_plot.page(link_results.load()))

    def test_the_pages_quote_the_recorded_syncs(self):
        for page in (claims.README, claims.PAGE):
            self.assert_quotes(
                page,
                f"10 M parameters in {seconds('ours')} s with our 4-bit updates",
                f"in {seconds('ours-fp16')} s with fp16",
                f"an fp16 all-reduce takes {seconds('gloo')} s",
            )
        slow = seconds("ours", sites=8, loss_percent=0, coordinator_mbit=50)
        self.assert_quotes(
            claims.README,
            f"4-bit updates take {slow} s",
            f"the fp16 all-reduce only {seconds('gloo', sites=8, loss_percent=0)} s",
        )

    def test_only_a_higher_loss_misses_a_claim(self):
        self.assertEqual(list(map(claims.verdict, ("+0.7%", "-0.5%"))), ["Not reached: ", ""])


if __name__ == "__main__":
    unittest.main()
