"""Each site validates the global model on a part of its own private text."""

import csv
import functools
import io
import json
import random
import shutil
import unittest
import zlib
from pathlib import Path

import first_run
import harness
from browser import Browser
from monitoring_test import dashboard_queries
from prometheus_server import Prometheus
from text_run import PrivateRun, documents, json_lines

SMALL = "worker-0"


def walks(direction, seed, count=400):
    """Returns documents in which each letter usually follows from the one before it."""
    draw = random.Random(seed)
    texts = []
    for _ in range(count):
        letters = [draw.randrange(4)]
        for _ in range(100):
            step = direction if draw.random() < 0.85 else draw.randrange(4)
            letters.append((letters[-1] + step) % 4)
        texts.append("".join("abcd"[letter] for letter in letters))
    return texts


class SiteLosses(unittest.TestCase):
    def check_against_exports(self, run, versions):
        curve = run.curve(SMALL)
        for version in versions:
            self.assertAlmostEqual(curve[version], run.loss_of_export(version, 0), delta=1e-4)

    def outweigh(self, others, rounds):
        """Returns a started run in which the other sites contradict the first one."""
        change = {"model": {"layers": 1, "hidden": 16, "heads": 1, "ffn": 16}}
        change["listen"] = {"metrics": f"127.0.0.1:{harness.free_port()}"}
        run = self.enterContext(PrivateRun(1 + others, rounds, change))
        run.start_coordinator()
        for number in range(run.count):
            run.start_site(number, walks(1 if number else -1, number))
        return run

    def test_every_report_shows_a_site_that_the_others_outweigh(self):
        run = self.outweigh(others=3, rounds=30)
        run.finish()
        curve = run.curve(SMALL)
        self.assertEqual(list(curve), list(range(31)))
        best = min(curve, key=curve.get)
        self.check_against_exports(run, (0, best, 30))
        wanted = {"first": curve[0], "best": curve[best], "newest": curve[30]}
        versions = {"first_version": 0, "best_version": best, "newest_version": 30}
        self.assertEqual(run.summary(SMALL), wanted | versions)
        self.assertEqual(list(run.worsening()), [SMALL])

        row = rf"{SMALL} +{curve[0]:.4f} \(0\) +{curve[best]:.4f} \({best}\) +{curve[30]:.4f} "
        state = run.path("state")
        for command in (["status"], ["report"], ["history", state]):
            self.assertRegex(run.must(*command), row)
        report = json.loads(run.must("report", "--json"))
        self.assertEqual(report["site_losses"][SMALL], wanted | versions)
        last = json.loads(run.must("history", state, "--json").splitlines()[-1])
        self.assertEqual(last["site_losses"][SMALL], curve[30])
        for cells in csv.DictReader(io.StringIO(run.must("history", state, "--csv"))):
            loss = curve[int(cells["model_version"])]
            self.assertAlmostEqual(float(cells[f"site_loss/{SMALL}"]), loss, delta=1e-6)
        prometheus = Prometheus(run, run.settings["listen"]["metrics"], "1s")
        queries = [query for query in dashboard_queries() if "site_validation_loss" in query]
        for which, loss in wanted.items():
            [query] = [each.replace("$run", "genesis") for each in queries if f'"{which}"' in each]
            series = run.wait(functools.partial(prometheus.query, query), query, pause=0.5)
            shown = {each["metric"]["worker"]: float(each["value"][1]) for each in series}
            self.assertAlmostEqual(shown[SMALL], loss)
        browser = Browser(run)
        browser.driver.get(f"http://{run.settings['listen']['metrics']}/")
        browser.wait_text("#sites .keys", f"{SMALL} {curve[30]:.2f}"[:-1])
        browser.wait_text("#workers thead", "Best validation")

        log = run.workers[0].log()
        self.assertIn(f"loss={curve[30]:.4f} first={curve[0]:.4f} best={curve[best]:.4f}", log)
        self.assertNotIn("getting worse", run.workers[1].log())

    @harness.long
    def test_the_curve_of_one_site_in_ten_equals_that_of_the_exports(self):
        run = self.outweigh(others=9, rounds=30)
        run.finish()
        self.check_against_exports(run, range(31))
        self.assertEqual(list(run.worsening()), [SMALL])

    @harness.long
    def test_no_healthy_run_has_the_finding(self):
        words = Path(harness.data_dir(), "text.txt").read_text().split()
        for seed in range(10):
            change = first_run.text_settings({"run": {"seed": seed}, "eval": {"every": "1 round"}})
            with self.subTest(seed=seed), PrivateRun(2, 40, change) as run:
                run.start_coordinator()
                draw = random.Random(seed)
                run.start_site(0, [" ".join(draw.choices(words, k=20)) for _ in range(2000)])
                run.start_site(1, documents(f"site {seed}", 4000))
                run.finish()
                self.assertGreater(len(run.curve(SMALL)), 30)
                self.assertNotIn("getting worse", run.coordinator.log())

    def test_the_defaults_give_a_curve_beside_shared_text(self):
        change = first_run.text_settings({"data": {"text": "corpus"}, "keep": {"every": "1 round"}})
        with PrivateRun(change=harness.merged(change, {"eval": {"every": "2 rounds"}})) as run:
            run.write_corpus()
            run.start_coordinator()
            book = "".join(f"{line}\n" for line in documents("confidential", 3000))
            run.start_site(0, book, "book.txt")
            run.start_worker(1)
            run.finish()
            self.assertEqual(
                list(run.curve(SMALL)), [n * first_run.FRAGMENTS for n in (0, 2, 4, 6)]
            )
            self.check_against_exports(run, run.curve(SMALL))
            self.assertIsNone(run.summary("worker-1"))
            self.assertIn(f"site's text version={6 * first_run.FRAGMENTS} ", run.workers[0].log())
            self.assertIn("losses", run.status())
            held, trained = run.held_out(0), run.trained(0)
            self.assertGreater(len(held), 4 * harness.SEQ_LEN)
            self.assertEqual(zlib.crc32(held.encode()), 161973727)
            for start in range(0, len(held) - 64, 64):
                self.assertIn(held[start : start + 64], book)
                self.assertNotIn(held[start : start + 64], trained)
            for path in Path(run.path("state")).rglob("*"):
                self.assertFalse(path.is_file() and b"confidential" in path.read_bytes(), path)

    def test_staggered_fragments_give_the_losses_of_whole_rounds(self):
        with PrivateRun(rounds=4, change={"sync": {"fragments": 2, "overlap": 2}}) as run:
            run.start_coordinator()
            for number in range(2):
                run.start_site(number, walks(1, number))
            run.finish()
            final = sum(fragment["version"] for fragment in run.status()["rounds"])
            self.assertLessEqual({0, final}, set(run.curve(SMALL)))
            self.check_against_exports(run, run.curve(SMALL))

    def test_the_curve_outlasts_restarts_and_follows_a_rollback_and_new_text(self):
        with PrivateRun(workers=1, rounds=harness.ENDLESS) as run:
            texts = documents("own", 2000)
            run.start_coordinator()
            run.start_site(0, texts + texts[:1000])
            run.train(3)
            held, first = run.held_out(0), run.summary(SMALL)["first"]
            self.assertFalse(set(held.splitlines()) & set(run.trained(0).splitlines()))
            # A later release must choose the same documents, or a run's data would change.
            self.assertEqual(zlib.crc32(held.encode()), 971361751)
            run.coordinator.kill()
            run.workers[0].kill()
            shutil.rmtree(run.path("scratch-0/private-shards"))
            run.start_coordinator()
            run.start_site(0)
            run.train(3)
            run.stop()
            self.assertEqual(run.held_out(0), held)
            self.assertEqual(run.summary(SMALL)["first"], first)

            before = run.curve(SMALL)
            run.coordinator.terminate()
            run.must("rollback", run.path("state"), "--to", "4")
            run.start_coordinator()
            kept = {version: loss for version, loss in before.items() if version <= 4}
            wanted = {"first": first, "best": min(kept.values()), "newest": kept[max(kept)]}
            self.assertEqual({key: run.summary(SMALL)[key] for key in wanted}, wanted)
            run.start_site(0, texts + documents("more", 500))
            run.train(2)
            self.assertEqual(run.summary(SMALL)["first_version"], 4)

    def test_a_run_that_has_started_and_its_fork_keep_their_data(self):
        with PrivateRun(workers=1, rounds=2) as run:
            texts = documents("own", 2000)
            run.start_coordinator()
            Path(run.path("state/inputs/site-validation")).unlink()  # As up to release 0.8.0.
            run.start_site(0, texts)
            run.finish()
            run.coordinator.terminate()
            run.settings["state"]["dir"] = "fork"
            run.settings["train"]["tokens"] *= 2
            fork = ["fork", run.path("state"), "--at=2", "--continue"]
            run.must(*fork, "--config", run.write_run_file())
            run.start_coordinator()
            run.start_site(0)
            run.finish()
            self.assertEqual(run.trained(0).splitlines(), texts)
            self.assertIsNone(run.summary(SMALL))

    def test_a_validation_split_beside_the_text_changes_nothing(self):
        with PrivateRun(workers=1, rounds=1) as run:
            run.write("own/train.jsonl", json_lines(documents("own", 2000)))
            run.write("own/validation.jsonl", b"")
            run.start_coordinator()
            run.start_worker(0, flags=["--text", run.path("own")])
            run.finish()
            self.assertEqual(list(run.curve(SMALL)), [0, 1])

    def test_a_site_leaves_out_the_documents_of_the_validation_text(self):
        with PrivateRun(workers=1, rounds=1, change={"eval": {"text": "valid.jsonl"}}) as run:
            shared = documents("shared", 2000)
            run.write("valid.jsonl", json_lines(shared))
            run.start_coordinator()
            run.start_site(0, [*documents("own", 2000), *shared])
            run.finish()
            self.assertFalse(set(shared) & set(run.trained(0).splitlines()))

    def test_flags_say_how_a_site_reads_its_text(self):
        with PrivateRun(workers=1, rounds=1) as run:
            lines = "".join(f'{{"text": "caf\xe9 {i}"}}\n' for i in range(2000))
            run.write("own/train.jsonl", lines.encode("cp1252") + b"broken\n")
            run.write("own/holdout.jsonl", json_lines(["held out"]))
            run.start_coordinator()
            flags = ["--split", "train", "--encoding", "cp1252", "--skip-bad"]
            run.start_worker(0, flags=["--text", run.path("own"), *flags])
            run.finish()
            self.assertIn("caf\xe9", run.trained(0))
            self.assertNotIn("held out", run.trained(0))

    def test_a_site_trains_on_all_of_a_short_text(self):
        with PrivateRun(workers=1, rounds=1) as run:
            texts = documents("own", 6)
            run.start_coordinator()
            run.start_site(0, texts)
            run.finish()
            self.assertIn("no validation loss of its own", run.workers[0].log())
            self.assertEqual(run.trained(0).splitlines(), texts)


if __name__ == "__main__":
    harness.main()
