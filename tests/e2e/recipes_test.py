"""Runs the recipes of docs/operations.md, with a tiny model and a local text."""

import csv
import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import guide
import harness
from staged_run import SEQ_LEN, write_text

# A round of one worker is one step on two sequences.
ROUND = 2 * SEQ_LEN
TEXT = {"hf://datasets/HuggingFaceFW/fineweb/sample/10BT": "corpus.txt"}
SIZES = {
    **TEXT,
    "--at round:50 --cooldown 100M": f"--at round:4 --cooldown {4 * ROUND}",
    "train.tokens 8B": f"train.tokens {20 * ROUND}",
    "seq_len: 16384": f"seq_len: {ROUND}",
    "tokens: 10B": f"tokens: {16 * ROUND}",
    "--at round:150": "--at round:10",
    "--to round:100": "--to round:6",
}
TINY = {
    "model": {"layers": 1, "hidden": 16, "heads": 1, "ffn": 32},
    "data": {"seq_len": SEQ_LEN},
    "train": {"batch_tokens": ROUND, "schedule": {"warmup_tokens": 2 * ROUND}},
    "sync": {"interval": 1, "overlap": 0, "steps": "equal"},
    "eval": {"tokens": 4 * SEQ_LEN},
    "join": {"ramp_steps": 0},
    "keep": {"last": 100},
}
# This stands in for Slurm and the job script, which tests/deploy covers.
SBATCH = 'sbatch() { DILOCO_NAME=diloco-0 exec diloco-worker run "${@:3}"; }\n'


class Recipes(guide.Case):
    def setUp(self) -> None:
        self.cluster = self.enterContext(harness.Cluster())
        self.enterContext(mock.patch.dict(os.environ, DILOCO_CREDENTIALS="state/operator"))
        self.home = Path(self.cluster.path("coordinator"))
        self.tokens: dict[str, str] = {}
        for machine in ("coordinator", "site-a", "site-b"):
            os.mkdir(self.cluster.path(machine))
        self.write("coordinator/corpus.txt", "Ge1:1-Ge9:29")
        init = guide.blocks("sh", guide.several_machines(guide.page("docs/quickstart.md")))[-1]
        small = {**TEXT, "HuggingFaceTB/SmolLM2-135M": "tiny", "4B": "20480"}
        self.operate(self.replaced(init, small))

    def recipe(self, title: str, language: str = "sh") -> list[str]:
        page = self.replaced(guide.page("docs/operations.md").partition("\n## Recipes")[2], SIZES)
        (section,) = (text for text in page.split("\n### ") if text.startswith(title))
        return guide.blocks(language, section)

    def write(self, name: str, verses: str) -> None:
        text = harness.run(["bible", "-f", verses]).stdout
        Path(self.cluster.path(name)).write_text(text.replace("\n", "\n\n"))

    def operate(self, script: str) -> str:
        return self.shell(script, self.home)

    def ask(self, command: str) -> Any:
        return json.loads(self.operate(f"dilococtl {command} --json"))

    def begin(self, rounds: int) -> None:
        length = f"train: {{tokens: {rounds * ROUND}}}"
        guide.edit(self.home / "run.yaml", length, TINY, guide.on_loopback(self.cluster))
        self.serve(self.cluster, "diloco-coordinator --config run.yaml")

    def switch(self, script: str) -> None:
        """Stops the coordinator, and runs a block whose last line starts another."""
        self.assertEqual(self.cluster.coordinator.terminate(), 0)
        *commands, serve = script.splitlines()
        self.operate("\n".join(commands))
        self.serve(self.cluster, serve)

    def submit(self, site: str, changes: dict[str, str]) -> harness.Process:
        invite, submit, _ = self.recipe("Two batch queues")
        if site not in self.tokens:
            self.tokens[site] = self.operate(self.replaced(invite, {"site-a": site})).strip()
        script = self.replaced(submit, {**changes, "...": self.tokens[site]})
        self.cluster.workers[site] = guide.start(self.cluster, site, SBATCH + script)
        return self.cluster.workers[site]

    def wait_for(self, condition: Callable[[], bool], what: str) -> None:
        def holds() -> bool:
            for job in self.cluster.workers.values():
                self.assertIsNone(job.code(), job.log())
            return condition()

        self.cluster.wait(holds, what, pause=0.3)

    def finish(self) -> None:
        job = self.submit("site-a", {})
        self.assertEqual(job.wait(), 0, job.log())
        self.assertNotIn("repeating_data", self.findings())

    def findings(self) -> list[str]:
        return [found["kind"] for found in self.ask("status")["health"]]

    def column(self, state: str, name: str) -> list[float]:
        rows = csv.DictReader(self.operate(f"dilococtl history {state} --csv").splitlines())
        return [float(row[name]) for row in rows]

    def rates(self, state: str) -> list[float]:
        """Returns each round's learning rate, as a share of the highest."""
        lines = self.operate(f"dilococtl inspect {state} --records --json").splitlines()
        updates = (json.loads(line)["record"].get("update_committed") for line in lines)
        rates = [each["value"]["lr_sum"] for each in updates if each and each["fragment"] == 0]
        return [round(rate / max(rates), 3) for rate in rates]

    def sequences(self, state: str) -> int:
        """Counts the sequences that this run has aggregated, without its trunk's."""
        return self.ask(f"ledger {state}")["data"]["folded"]

    def test_two_batch_queues(self) -> None:
        # The number of rounds depends on the machine, so the model must not have time to overfit.
        guide.edit(self.home / "run.yaml", "train: {optimizer: {lr: 1.0e-9}}")
        guide.edit(self.home / "run.yaml", *self.recipe("Two batch queues", "yaml"))
        write_text(self.home / "valid-a.bin", 4)
        write_text(self.home / "valid-b.bin", 4, language=7)
        self.write("site-a/own.txt", "Ps1:1-Ps20:9")
        self.write("site-b/own.txt", "Ex1:1-Ex5:23")
        own_text = {"--idle-timeout": "--text own.txt --idle-timeout"}
        self.begin(rounds=10**7)
        first = self.submit("site-a", own_text)
        self.wait_for(lambda: "absent_site" in self.findings(), "site-b is missed")
        self.assertEqual(first.terminate(), 0, first.log())
        self.operate(self.recipe("Two batch queues")[2])
        alone = self.submit("site-a", own_text | {"30m": "1s"})
        self.assertEqual(alone.wait(), 75, alone.log())

        for site in ("site-a", "site-b"):
            self.submit(site, own_text)
        self.wait_for(lambda: "absent_site" not in self.findings(), "both sites train")
        self.wait_for(lambda: self.column("state", "updates")[-1] == 2, "a round has both")
        self.wait_for(lambda: "eval" in self.ask("status"), "an evaluation is complete")
        sets = self.ask("status")["eval"]["sets"]
        self.assertEqual([each["name"] for each in sets], ["site-a", "site-b"])

    def test_a_cooldown_and_an_extension_of_the_trunk(self) -> None:
        self.begin(rounds=10)
        self.finish()
        branch, export, back = self.recipe("A cooldown")
        self.switch(branch)
        self.finish()
        self.assertEqual(self.column("state-cool", "tokens"), [n * ROUND for n in range(5, 9)])
        rates = self.rates("state-cool")
        self.assertEqual(rates, sorted(set(rates), reverse=True))
        self.assertEqual(self.sequences("state-cool"), 8)
        self.operate(export)
        self.assertTrue((self.home / "cooled/model.safetensors").exists())

        self.switch(back)
        self.operate(self.recipe("Extending")[0])
        self.finish()
        # The new warm-up is short, and ends within its first round.
        self.assertEqual(self.rates("state")[10:], [1, *self.rates("state")[1:10]])
        self.assertEqual(self.sequences("state"), 40)

    def test_adding_a_text(self) -> None:
        self.begin(rounds=10)
        self.finish()
        self.write("coordinator/code.txt", "Ps1:1-Ps20:9")
        shutil.copy(self.home / "run.yaml", self.home / "more.yaml")
        guide.edit(self.home / "more.yaml", *self.recipe("Extending", "yaml"))
        self.switch(self.recipe("Extending")[1])
        self.finish()
        mixture = self.ask("ledger state-more")["mixture"]
        self.assertEqual((sorted(mixture), sum(mixture.values())), (["code", "text"], 16 * ROUND))

    def test_a_longer_context(self) -> None:
        self.begin(rounds=10)
        self.finish()
        self.write("coordinator/books.txt", "Ps1:1-Ps20:9")
        self.operate("dilococtl export --out base")
        config = self.home / "base/config.json"
        longer = {"rope_theta": 500000, "max_position_embeddings": ROUND}
        nested = {"rope_parameters": {"rope_theta": longer["rope_theta"]}}
        raised = harness.merged(json.loads(config.read_text()), longer | nested)
        config.write_text(json.dumps(raised))
        (edits,) = self.recipe("A longer context", "yaml")
        by_shape = self.replaced(edits, {"from: base": "rope_theta: 500000", "-long": "-shape"})
        for state, change in (("state-long", edits), ("state-shape", by_shape)):
            shutil.copy(self.home / "run.yaml", self.home / "long.yaml")
            guide.edit(self.home / "long.yaml", change)
            self.switch(*self.recipe("A longer context"))
            self.finish()
            self.assertEqual(self.column(state, "tokens"), [n * ROUND for n in range(11, 17)])
            self.assertEqual(self.sequences(state), 6)
            self.operate(f"dilococtl export --out model-{state}")
            exported = json.loads((self.home / f"model-{state}/config.json").read_text())
            self.assertEqual({key: exported[key] for key in longer}, longer)

    def test_skipping_bad_data(self) -> None:
        self.begin(rounds=10)
        self.finish()
        self.switch(*self.recipe("Skipping"))
        self.finish()
        ledgers = self.ask("ledger state")["fragments"]
        self.assertEqual({(each["discarded"], each["again"]) for each in ledgers}, {(4 * ROUND, 0)})
        self.assertEqual(self.sequences("state"), 28)


if __name__ == "__main__":
    harness.main()
