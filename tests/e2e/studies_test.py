"""Every arm of tests/experiments/headline.py and pretrained.py trains and resumes, at a toy size.

With a study's name as its first argument, this file is that study's program.
"""

import dataclasses
import math
import os
import sys
import tempfile
import unittest
from pathlib import Path

import harness

sys.path.insert(0, str(Path(harness.ROOT, "tests/experiments")))
import daemons
import english
import headline
import lab
import pretrained
import programs
from daemons import Json, Run
from study import Study

SHAPE = {"layers": 1, "hidden": 16, "heads": 2, "ffn": 32}
VOCAB = 400
SCALE = int(os.environ.get("TOY_SCALE", 1))  # Lengthens runs that ended before their kills.


def texts() -> english.Texts:
    verses = harness.run(["bible", "-f", "Ge1:1-Ge50:26"]).stdout.splitlines()
    held_out = dict.fromkeys(("valid", "curve"), verses[:50])
    return held_out | {"unrelated": verses[100:150], "train": verses[150:]}


class ToyHeadline(headline.Headline):
    steps, batch_tokens, seq_len = 40 * SCALE, 128, 16
    held_out_tokens = 1024

    def prepare(self) -> None:
        english.prepare(self.corpus, texts, VOCAB)

    def run(self, name: str, trial: headline.Trial) -> Run:
        run = super().run(name, trial)
        change, kills = run.change | {"model": SHAPE}, run.kills and [1, 1, 2]
        return dataclasses.replace(run, interval=run.interval and 4, change=change, kills=kills)


class ToyPretrained(pretrained.Pretrained):
    rounds, interval, seq_len, held_out_tokens = 20 * SCALE, 2, 16, 1024
    undivided_rate, divided_rate = 2e-4, 1e-4

    def prepare(self) -> Path:
        english.prepare(self.corpus, texts, VOCAB)
        model = self.out / "model"
        if not model.exists():
            flags = {"kv-heads": 2, "vocab": VOCAB, "steps": 5, "device": "cpu", "out": model}
            flags["data"] = self.corpus / "unrelated.bin"
            flags["tokenizer"] = self.corpus / "tokenizer.model"
            programs.worker("train-local", SHAPE | flags)
        return model


TOYS = {toy.name: toy for toy in (ToyHeadline, ToyPretrained)}


@harness.long
class Studies(unittest.TestCase):
    def begin(self, toy: type[Study], scale: int) -> None:
        self.env = {"TOY_SCALE": str(scale)}
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="diloco-e2e-")))
        self.study = toy(self.dir, self.dir / "results.jsonl")
        self.processes = self.enterContext(harness.Cluster())

    def start(self, *arms: str) -> harness.Process:
        flags = ["--out", self.dir, "--results", self.study.results, "--only", *arms]
        command = [sys.executable, __file__, self.study.name, *flags]
        return self.processes.start_program(command, "study", self.env)

    def finish(self, *processes: harness.Process) -> dict[str, Json]:
        """Returns the last record of each arm."""
        for process in processes:
            self.assertEqual(process.wait(), 0, process.log())
        return {record["run"]["arm"]: record for record in lab.records(self.study.results)}

    def kill_in_round(self, arm: str, number: int) -> None:
        def logged(*lines: str) -> bool:
            logs = (log.read_text() for log in self.dir.glob("*/*/*coordinator*.log"))
            return any(all(line in log for line in lines) for log in logs)

        process = self.start(arm)
        opened = f"round {number} opened"
        self.processes.wait(lambda: logged(opened) or process.code(), opened, pause=0.01)
        self.assertFalse(process.code(), process.log())
        process.kill()
        harness.require(not logged("run finished", opened), "the kill comes in mid-run")

    def check_complete(self, found: dict[str, Json]) -> None:
        records = lab.records(self.study.results)
        self.assertCountEqual(found, self.study.arms)
        self.finish(self.start(*self.study.arms))
        self.assertEqual(lab.records(self.study.results), records)
        for count in range(1, len(records) + 1):  # The tables also show an unfinished study.
            report = self.study.reports(records[:count])[0]
        self.assertEqual([len(row) for row in report.rows], [len(report.header)] * len(records))
        self.assertTrue(all(report.panels[0].lines.values()))

    @harness.margins(1, 4, 16)
    def test_headline(self, scale: int) -> None:
        self.begin(ToyHeadline, scale)
        self.kill_in_round(headline.EIGHT, 5)
        found = self.finish(self.start(*self.study.arms[:3]), self.start(*self.study.arms[3:]))
        self.check_complete(found)
        for arm, record in found.items():
            self.assertLess(record["losses"]["valid"], math.log(VOCAB), arm)
            batch = record["run"]["workers"] * record["settings"]["train"]["batch_tokens"]
            planned = math.ceil(40 * scale * ToyHeadline.batch_tokens / batch)
            steps = record["tokens"] / batch
            self.assertAlmostEqual(steps, planned, delta=4 if record["killed"] else 0, msg=arm)
        # The toy's shape has fewer tensors than the usual number of fragments.
        self.assertEqual(daemons.changed_keys(found[headline.DEFAULT]), ["sync.fragments"])
        self.assertIn("train.optimizer.weight_decay", daemons.changed_keys(found[headline.EIGHT]))
        self.assertEqual(found[headline.BASELINE]["settings"]["train"]["schedule"]["min_lr"], 0)
        self.assertGreater(found["two"]["overlapped_steps"], 0)
        eight, second = headline.trials_of(lab.records(self.study.results), headline.EIGHT)
        fades = [r["settings"]["outer"]["schedule"]["fade_momentum"] for r in (eight, second)]
        self.assertEqual(fades, [False, True])
        harness.require(len(eight["killed"]) == 3, "the run lasts for all its kills")
        self.assertEqual(eight["starts"], 2)
        self.assertEqual(
            [who for _, who in eight["killed"]], ["worker-0", "worker-1", "coordinator"]
        )
        self.assertGreater(eight["up"], 8 * eight["rounds"] * eight["parameters"] / 2)
        self.assertEqual(float(eight["prometheus"]["folded_tokens"][-1][1]), eight["tokens"])

    @harness.margins(1, 4, 16)
    def test_pretrained(self, scale: int) -> None:
        self.begin(ToyPretrained, scale)
        undisturbed = self.finish(self.start("synchronous"))["synchronous"]
        self.begin(ToyPretrained, scale)
        self.kill_in_round("synchronous", 3)
        found = self.finish(self.start(*self.study.arms))
        self.check_complete(found)
        self.assertEqual(found["synchronous"]["starts"], 2)
        self.assertEqual(found["synchronous"]["losses"], undisturbed["losses"])
        before = found.pop("untrained")["losses"]["valid"]
        for arm, record in found.items():
            sync, outer = record["settings"]["sync"], record["settings"]["outer"]
            self.assertLess(record["losses"]["valid"], before, arm)
            self.assertEqual(record["tokens"], undisturbed["tokens"], arm)
            self.assertEqual(sync["flatten"], arm == "flattened")
            self.assertEqual(outer.get("momentum", 0) == 0, arm in ("synchronous", "averaging"))


if __name__ == "__main__":
    if sys.argv[1:] and sys.argv[1] in TOYS:
        TOYS[sys.argv.pop(1)].main(__doc__)
    else:
        harness.main()
