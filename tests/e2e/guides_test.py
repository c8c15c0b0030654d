"""Runs the commands of the guides on tiny models. readme_test.py has the README's own."""

import json
import re
from pathlib import Path

from pyarrow import parquet, table

import guide
import harness
import mock_hub
from guide import blocks
from mock_hub import NAME

MODEL = "HuggingFaceTB/SmolLM2-135M"


class Guides(guide.Case):
    def setUp(self):
        self.cluster = self.enterContext(harness.Cluster(workers=1, rounds=2))
        self.dir = Path(self.cluster.dir)

    def publish(self, name):
        """Serves a tiny model from a mock hub, and returns the change that selects it."""
        guide.write_corpus(self.dir / "corpus.txt")
        self.shell(
            "diloco-worker train-tokenizer --in corpus.txt --vocab 400 --out t.model\n"
            "diloco-worker tokenize --in corpus.txt --tokenizer t.model --out tokens\n"
            "diloco-worker train-local --data tokens/train-0.bin --layers 1 --hidden 16 --heads 1"
            " --ffn 32 --vocab 400 --steps 1 --tokenizer t.model --out base",
            self.dir,
        )
        hub = mock_hub.serve(self, self.dir / "hub")
        files = {file.name: file.read_bytes() for file in (self.dir / "base").iterdir()}
        documents = (self.dir / "corpus.txt").read_text().split("\n\n")
        parquet.write_table(table({"text": documents}), self.dir / "corpus.parquet")
        hub.publish(files | {"sample/10BT/000.parquet": (self.dir / "corpus.parquet").read_bytes()})
        return {name: NAME}

    def test_operations_and_monitoring(self):
        change, prune, salvage = blocks("sh", guide.page("docs/operations.md"))[:3]
        back_up = blocks("sh", guide.page("docs/recovery.md"))[0]
        # The page's other blocks start ssh and Docker.
        (reports,) = (b for b in blocks("sh", guide.page("docs/monitoring.md")) if "dilococtl" in b)
        self.cluster.settings["train"]["tokens"] = "1B"
        self.cluster.start_all()
        self.cluster.wait_version(2)
        self.assertEqual(self.cluster.workers[0].terminate(), 0)
        address = self.cluster.settings["listen"]["control"]
        remote = f'dilococtl() {{ command dilococtl --coordinator {address} "$@"; }}\n'

        self.shell(remote + reports, self.dir)
        self.assertGreater(len((self.dir / "rounds.csv").read_text().splitlines()), 2)
        self.assertIn("genesis", (self.dir / "run.html").read_text())
        self.assertTrue(list(self.dir.glob("logs/my-run/*tfevents*")))
        self.shell(remote + change, self.dir)
        settings = self.shell(remote + "dilococtl set --list", self.dir)
        self.assertRegex(settings, r"sync\.interval .*\b100 ")

        self.shell(prune, self.dir)
        copy, restore = back_up.split("dilococtl restore")
        self.shell(copy, self.dir)
        self.assertEqual(self.cluster.coordinator.terminate(), 0)
        self.shell(f"mv state state.old\ndilococtl restore{restore}{salvage}", self.dir)
        self.shell("dilococtl verify state\ndilococtl verify state-salvaged", self.dir)

    def test_simulation(self):
        (command,) = blocks("sh", guide.page("docs/planning.md"))
        guide.write_corpus(self.dir / "corpus.txt")
        self.cluster.settings["data"]["text"] = "corpus.txt"
        self.cluster.settings["eval"] = {"tokens": 1000}
        self.cluster.write_run_file()
        self.shell(command, self.dir)
        report = json.loads((self.dir / "sim-1/report.json").read_text())
        self.assertEqual(len(report["workers"]), 8)

    def test_several_machines_with_a_model_and_text_on_the_hub(self):
        changes = {**self.publish(MODEL), "HuggingFaceFW/fineweb": NAME, "4B": "20480"}
        changes[" --from-scratch"] = ""  # readme_test.py pretrains.
        page = guide.several_machines(guide.page("docs/quickstart.md"))
        home = self.follow_several_machines(self.cluster, page, changes, "--ranks 2")
        losses = [
            self.shell(f"diloco-worker eval --model {model} --data state/*/text/valid.npy", home)
            for model in (NAME, "model")
        ]
        before, after = (float(re.match(r"loss ([\d.]+)", line)[1]) for line in losses)
        self.assertLess(after, before)

    @harness.long
    def test_quickstart(self):
        starts, extend = blocks("sh", guide.one_machine(guide.page("docs/quickstart.md")))
        hub = self.publish(MODEL + "-Instruct")
        # The page's other starts are those of readme_test.py and quickstart_test.py.
        (start,) = (line for line in starts.splitlines() if "--hf" in line)
        place = f"--dir .quickstart --port {self.cluster.port}"
        quickstart = f"{harness.ROOT}/deploy/quickstart {place}"
        brief = {**hub, "deploy/quickstart": quickstart + " --rounds 1 --workers 1"}
        self.shell(self.replaced(start, brief), self.dir)

        (run,) = (file.parent for file in self.dir.glob(".quickstart/*/run.yaml"))
        run_file = (run / "run.yaml").read_text()
        tokens = int(re.search(r"(?m)^  tokens: (\d+)", run_file)[1])
        address = re.search(r"control: ([\d.:]+)", run_file)[1]
        serve, raise_budget, resume = self.replaced(extend, {
            "build/release/bin/": "",
            "dilococtl": f"dilococtl --coordinator {address}",
            "kjv-tiny-1": run.name,
            "5M": str(2 * tokens),
            "deploy/quickstart": quickstart,
        }).splitlines()
        coordinator = guide.start(self.cluster, ".", "exec " + serve)
        self.cluster.wait_log(coordinator, "serving run=")
        self.shell(raise_budget, self.dir)
        self.assertEqual(coordinator.terminate(), 0)
        self.shell(resume, self.dir)
        self.assertEqual(len((run / "rounds.json").read_text().splitlines()), 2)


if __name__ == "__main__":
    harness.main()
