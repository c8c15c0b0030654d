"""Today's programs and the last release's train together, with either one's coordinator."""

import json
import shutil
import unittest
from pathlib import Path
from unittest import mock

from pyarrow import table

import first_run
import harness
import last_release
from leased_test import folded_windows
from text_run import TextRun, check_first_epoch, documents
from text_samples import arrow, use_private_chats

LOOP = """
import sys, torch, diloco
torch.set_num_threads(1)
torch.manual_seed(0)
model = torch.nn.Linear(8, int(sys.argv[1]))
if len(sys.argv) == 3:
    diloco.save_initial(model, sys.argv[2])
    sys.exit()
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
torch.manual_seed(len(sys.argv[3]))
with diloco.Worker(model, optimizer, coordinator=sys.argv[2], name=sys.argv[3]) as worker:
    while worker.running:
        model(torch.randn(4, 8)).square().mean().backward()
        optimizer.step()
        optimizer.zero_grad()
"""
PYTHON = str(Path(harness.ROOT, ".deps/python/bin/python"))


class Mixed:
    """Each test has a coordinator of one release, and workers of both."""

    commit = last_release.COMMIT

    def setUp(self):
        self.bins = {"old": last_release.programs(self.commit), "new": Path(harness.BIN)}
        self.sources = {"old": last_release.source(self.commit), "new": Path(harness.ROOT)}
        self.other = "new" if self.coordinator == "old" else "old"
        program = str(self.bins[self.coordinator] / "diloco-coordinator")
        self.enterContext(mock.patch.object(harness, "COORDINATOR", program))
        control = str(self.bins[self.other] / "dilococtl")
        self.enterContext(mock.patch.object(harness, "CTL", control))

    def start_worker(self, cluster, number, **options):
        release = (self.other, self.coordinator)[number]
        program = str(self.bins[release] / "diloco-worker")
        return cluster.start_worker(number, program=program, **options)

    def train_through_a_crash(self, cluster):
        cluster.start_coordinator()
        for number in range(2):
            self.start_worker(cluster, number)
        cluster.wait_version(2)
        cluster.coordinator.kill()
        cluster.start_coordinator()
        reached = int(cluster.status()["rounds"][0]["version"])
        cluster.wait_version(reached + 2)
        cluster.stop()
        tokens = {int(worker["tokens_folded"]) for worker in cluster.status()["workers"]}
        self.assertGreater(min(tokens), 0)
        ledger = json.loads(cluster.ctl("ledger", cluster.path("state"), "--json").stdout)
        for totals in ledger["fragments"]:
            self.assertEqual((totals["again"], totals["lost"]), (0, 0))

    def test_all_work_counts_through_a_crash_of_the_coordinator(self):
        for preset in ("diloco", "streaming"):
            change = {"sync": {"preset": preset}}
            cluster = harness.Cluster(2, harness.ENDLESS, change=change)
            with self.subTest(preset), cluster:
                self.train_through_a_crash(cluster)

    def test_fast_transfers_count_every_fragment_of_both_workers(self):
        # The coordinator's release writes the file, which may have keys that the other lacks.
        ctl = str(self.bins[self.coordinator] / "dilococtl")
        with harness.Cluster(2, harness.ENDLESS, change=first_run.settings(ctl=ctl)) as cluster:
            with mock.patch.object(harness, "CTL", ctl):
                first_run.check(cluster)
            self.train_through_a_crash(cluster)
            status = cluster.status()
            [rounds] = {int(fragment["version"]) for fragment in status["rounds"]}
            tokens = [int(worker["tokens_folded"]) for worker in status["workers"]]
            self.assertEqual(tokens, 2 * [rounds * harness.INTERVAL * harness.BATCH_TOKENS])

    def test_a_worker_understands_that_the_round_waits_for_more_workers(self):
        change = {"sync": {"min_updates": 2}, "join": {"wait_for": 1}}
        with harness.Cluster(2, harness.ENDLESS, change=change) as cluster:
            cluster.start_coordinator()
            worker = self.start_worker(cluster, 0, flags=("--idle-timeout", "1s"))
            self.assertEqual(worker.wait(), 75, worker.log())
            self.assertIn("because the round waits for more workers", worker.log())

    def python(self, cluster, release, *arguments):
        environment = {
            "PYTHONPATH": str(self.sources[release] / "worker/python"),
            "DILOCO_BIN": str(self.bins[release]),
            "HOME": str(self.home),
            "XDG_CACHE_HOME": str(self.home),
            "XDG_STATE_HOME": str(self.home),
        }
        command = ["env", "-C", str(self.home), PYTHON, "-B", "-c", LOOP, *arguments]
        return cluster.start_program(command, "python", environment)

    def python_run(self, name):
        cluster = self.enterContext(harness.Cluster(2, harness.ENDLESS))
        self.home = getattr(self, "home", cluster.dir)
        initial = cluster.path("initial.safetensors")
        self.assertEqual(self.python(cluster, self.coordinator, "4", initial).wait(), 0)
        for section in ("data", "eval"):
            del cluster.settings[section]
        cluster.settings["run"]["name"] = name
        cluster.settings["model"] = {"from": initial}
        del cluster.settings["train"]["optimizer"]
        cluster.start_coordinator()
        return cluster, f"127.0.0.1:{cluster.port}"

    def test_python_workers_act_on_refusals(self):
        # In the second run, each worker has to set the first run's scratch aside.
        for name in ("first", "second"):
            cluster, address = self.python_run(name)
            wrong = self.python(cluster, self.other, "5", address, "wrong")
            self.assertEqual(wrong.wait(), 1)
            self.assertIn("tensors differ", wrong.log())
            workers = [
                self.python(cluster, release, "4", address, worker)
                for release, worker in (("old", "of-old"), ("new", "of-today"))
            ]

            def has_trained(status, workers=workers):
                for worker in workers:
                    self.assertIsNone(worker.code(), worker.log())
                return int(status["rounds"][0].get("version", 0)) >= 2

            cluster.wait_status(has_trained, "two rounds")
            for worker in workers:
                worker.terminate()


class MixedWithText(Mixed):
    def test_workers_of_both_releases_share_a_text(self):
        # Today's file may read its text in a way that the older workers do not know.
        change = first_run.text_settings({"join": {"wait_for": 2}}, self.bins["old"] / "dilococtl")
        with TextRun(change=change) as run:
            run.write_corpus()
            self.train_through_a_crash(run)

    def test_the_other_release_continues_on_the_same_pieces_of_an_arrow_file(self):
        texts = ["a\0b", None, *documents("t", 900)]
        with TextRun("{path: a.arrow, skip_bad: true}") as run:
            run.write("a.arrow", arrow(table({"text": texts, "pad": [bytes(30_000)] * 902}), 7))
            run.start_coordinator()
            self.start_worker(run, 1)
            run.wait_epoch(1)
            run.workers.pop(1).terminate()
            run.coordinator.terminate()
            validation = run.validation()
            harness.COORDINATOR = str(self.bins[self.other] / "diloco-coordinator")
            run.start_coordinator()
            epoch = int(run.status()["data"]["epoch"])
            worker = self.start_worker(run, 0)
            run.wait_epoch(epoch + 2)
            run.stop()
            self.assertNotIn("cannot prepare", worker.log())
            self.assertEqual(run.validation(), validation)
            check_first_epoch(self, run, folded_windows(run.journal_records()))


class OldCoordinator(MixedWithText, unittest.TestCase):
    coordinator = "old"

    def test_private_text_keeps_its_tokens_after_an_upgrade(self):
        with TextRun(workers=1) as run:
            use_private_chats(run)
            run.start_coordinator()

            def train(release):
                program = str(self.bins[release] / "diloco-worker")
                worker = run.start_worker(0, program=program, change={"text": "chats.jsonl"})
                run.train(2)
                worker.terminate()
                return worker.log()

            self.assertIn("15000 tokens", train("old"))
            run.coordinator.terminate()
            harness.COORDINATOR = str(self.bins["new"] / "diloco-coordinator")
            run.start_coordinator()
            shutil.rmtree(run.path("scratch-0/private-shards"))
            self.assertIn("15000 tokens", train("new"))

            # Release 0.6.0 wrote no mark, and spelled the special tokens out.
            Path(run.path("state/inputs/text-defaults")).unlink()
            self.assertRegex(train("new"), "(?s)keeps its tokens.*35000 tokens")


class NewCoordinator(MixedWithText, unittest.TestCase):
    coordinator = "new"


class WorkersBeforeText(Mixed, unittest.TestCase):
    """The coordinator and the package still have code for the workers of release 0.5.0."""

    commit = last_release.BEFORE_TEXT
    coordinator = "new"

    def test_a_run_with_text_tells_an_old_worker_to_upgrade(self):
        with TextRun() as run:
            run.write_corpus()
            run.start_coordinator()
            worker = self.start_worker(run, 0, change={"data_dir": harness.data_dir()})
            self.assertEqual(worker.wait(), 4)
            self.assertRegex(worker.log(), "(?i)upgrade")

    def test_the_package_passes_on_the_errors_of_an_old_bridge(self):
        cluster, address = self.python_run("first")
        self.sources["old"] = self.sources["new"]
        wrong = self.python(cluster, "old", "5", address, "wrong")
        self.assertEqual(wrong.wait(), 1)
        self.assertRegex(wrong.log(), "DilocoError: .*tensors differ")


if __name__ == "__main__":
    harness.main()
