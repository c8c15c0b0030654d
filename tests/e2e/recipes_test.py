"""Runs the commands of docs/recipes.md on a tiny model. Only sizes and addresses change."""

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
from staged_run import SEQ_LEN, VOCAB, write_text

# A round of one worker is one step on two sequences.
ROUND = 2 * SEQ_LEN
SIZES = {
    "--at round:50 --cooldown 500k": f"--at round:4 --cooldown {4 * ROUND}",
    "train.tokens 8M": f"train.tokens {20 * ROUND}",
    "seq_len: 1024": f"seq_len: {ROUND}",
    "tokens: 10M": f"tokens: {16 * ROUND}",
    "--at round:150": "--at round:10",
    "--to round:100": "--to round:6",
}
TINY = {
    "model": {"layers": 1, "hidden": 16, "heads": 1, "ffn": 32},
    "data": {"seq_len": SEQ_LEN},
    "train": {"batch_tokens": ROUND, "schedule": {"warmup_tokens": 2 * ROUND}},
    "sync": {"interval": 1},
    "eval": {"tokens": "all"},
    "join": {"ramp_steps": 0},
    "keep": {"last": 100},
}
# This stands in for Slurm and the job script, which tests/deploy covers.
SBATCH = 'sbatch() { DILOCO_NAME=diloco-0 exec diloco-worker run "${@:3}"; }\n'
SHARD = "--shard data/train-0.bin"


class Recipes(guide.Case):
    def setUp(self) -> None:
        self.cluster = self.enterContext(harness.Cluster())
        self.enterContext(mock.patch.dict(os.environ, DILOCO_CREDENTIALS="state/operator"))
        self.home = Path(self.cluster.path("coordinator"))
        self.tokens: dict[str, str] = {}
        for name, language in (("valid", 5), ("valid-a", 5), ("valid-b", 7), ("sample", 5)):
            self.write("coordinator", name, 4, language)
        self.write("site-a", "train-0", 100)
        self.operate(f"dilococtl data index data --vocab {VOCAB} --valid 'valid*'")
        self.operate("dilococtl config init run.yaml")

    def recipe(self, title: str, language: str = "sh") -> list[str]:
        page = self.replaced(guide.page("docs/recipes.md"), SIZES)
        (section,) = (text for text in page.split("\n## ") if text.startswith(title))
        return guide.blocks(language, section)

    def write(self, machine: str, name: str, sequences: int, language: int = 5) -> None:
        os.makedirs(self.cluster.path(machine, "data"), exist_ok=True)
        write_text(self.cluster.path(machine, "data", f"{name}.bin"), sequences, language)

    def operate(self, script: str) -> str:
        return self.shell(script, self.home)

    def ask(self, command: str) -> Any:
        return json.loads(self.operate(f"dilococtl {command} --json"))

    def begin(self, rounds: int) -> None:
        (edits,) = self.recipe("Two batch queues", "yaml")
        length = {"train": {"tokens": rounds * ROUND}}
        guide.edit(self.home / "run.yaml", edits, TINY, length, guide.on_loopback(self.cluster))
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

    def finish(self, data: str = SHARD) -> None:
        job = self.submit("site-a", {SHARD: data})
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

    def drawn(self, state: str) -> list[int]:
        return [source["drawn"] for source in self.ask(f"ledger {state}")["sources"]]

    def test_two_batch_queues(self) -> None:
        # The number of rounds depends on the machine, so the model must not have time to overfit.
        guide.edit(self.home / "run.yaml", "train: {optimizer: {lr: 1.0e-9}}")
        self.begin(rounds=10**7)
        first = self.submit("site-a", {})
        self.wait_for(lambda: "absent_site" in self.findings(), "site-b is missed")
        self.assertEqual(first.terminate(), 0, first.log())
        self.operate(self.recipe("Two batch queues")[2])
        alone = self.submit("site-a", {"30m": "1s"})
        self.assertEqual(alone.wait(), 75, alone.log())

        self.write("site-b", "train-0", 100, language=7)
        for site in ("site-a", "site-b"):
            self.submit(site, {})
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
        self.assertEqual(self.drawn("state-cool"), [16])
        self.operate(export)
        self.assertTrue((self.home / "cooled/model.safetensors").exists())

        self.switch(back)
        self.operate(*self.recipe("Extending"))
        self.write("site-a", "code", 100)
        worker_file = Path(self.cluster.path("site-a", "worker.yaml"))
        worker_file.write_text(*self.recipe("Extending", "yaml"))
        self.finish("--config worker.yaml")
        self.assertEqual(self.rates("state")[10:], self.rates("state")[:10])
        drawn = self.drawn("state")
        self.assertEqual((sum(drawn), list(map(bool, drawn))), (40, [True, True]))

    def test_a_longer_context(self) -> None:
        self.begin(rounds=10)
        self.finish()
        self.write("site-a", "books", 100)
        self.operate("dilococtl export --out base")
        config = self.home / "base/config.json"
        longer = {"rope_theta": 500000, "max_position_embeddings": ROUND}
        nested = {"rope_parameters": {"rope_theta": longer["rope_theta"]}}
        raised = harness.merged(json.loads(config.read_text()), longer | nested)
        config.write_text(json.dumps(raised))
        (edits,) = self.recipe("A longer context", "yaml")
        from_export = {"model": {"from": "base"}, "state": {"dir": "state-hub"}}
        for state, change in (("state-long", {}), ("state-hub", from_export)):
            shutil.copy(self.home / "run.yaml", self.home / "long.yaml")
            guide.edit(self.home / "long.yaml", edits, change)
            self.switch(*self.recipe("A longer context"))
            self.finish("--shard data/books.bin")
            self.assertEqual(self.column(state, "tokens"), [n * ROUND for n in range(11, 17)])
            self.assertEqual(self.drawn(state), [6])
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
        self.assertEqual(self.drawn("state"), [28])


if __name__ == "__main__":
    harness.main()
