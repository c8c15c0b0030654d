"""Checks the files of deploy/papers, and runs its README on a tiny model and a mock hub."""

import gzip
import json
import os
import re
import shutil
import sys
from pathlib import Path
from unittest import mock

import yaml

import guide
import harness
from mock_hub import NAME, Hub

PAPERS = Path(harness.ROOT, "deploy/papers")
PAGE = guide.page("deploy/papers/README.md")
RUNS = {path.stem: yaml.safe_load(path.read_text()) for path in PAPERS.glob("*diloco-*.yaml")}
TINY = {"layers": 1, "hidden": 16, "heads": 1, "head_dim": 16, "ffn": 32, "vocab": 400}
SEQ_LEN = 32


def trunk(name):
    """Returns the name of the DiLoCo run that a file belongs to."""
    return name.partition("-baseline")[0]


def steps(length):
    return int(length.removesuffix(" steps"))


def tokens(run):
    return steps(run["train"]["tokens"]) * run["train"]["batch_tokens"] * run["join"]["wait_for"]


def gpu_hours(name):
    run, model = RUNS[name], RUNS[trunk(name) + "-baseline"]["model"]
    head = model.get("head_dim", model["hidden"] // model["heads"])
    queries, keys = head * model["heads"], head * model.get("kv_heads", model["heads"])
    layer = model["hidden"] * (2 * queries + 2 * keys + 3 * model["ffn"])
    weights = model["layers"] * layer + model["hidden"] * model["vocab"]
    attention = model["layers"] * queries * run["data"]["seq_len"]
    return 6 * tokens(run) * (weights + attention) / 200e12 / 3600


def json_lines(texts):
    return gzip.compress("".join(json.dumps({"text": text}) + "\n" for text in texts).encode())


class Files(guide.Case):
    def test_the_table_describes_every_file(self):
        rows = re.findall(r"(?m)^\| `(\S+)\.yaml` \| (\d+) \| ([\d,]+) \| ([\d,]+) \|", PAGE)
        self.assertCountEqual([row[0] for row in rows], RUNS)
        for name, *cells in rows:
            with self.subTest(name):
                run = RUNS[name]
                self.assertEqual(
                    [int(cell.replace(",", "")) for cell in cells],
                    [
                        run["join"]["wait_for"],
                        steps(run["train"]["tokens"]),
                        float(f"{gpu_hours(name):.2g}"),
                    ],
                )
                self.assertEqual(steps(run["train"]["schedule"]["warmup_tokens"]), 1000)

    def test_every_file_names_a_papers_preset_and_what_that_leaves_open(self):
        for name, run in RUNS.items():
            with self.subTest(name):
                self.assertIn(run["sync"]["preset"], ("diloco", "fedavg"))
                self.assertEqual(run["data"]["plain_text"], "paragraphs")
                self.assertEqual(run["guard"], {"health": "warn"})
                self.assertEqual((run["train"]["precision"], run["eval"]["tokens"]), ("bf16", "2M"))

    def test_a_baseline_is_one_worker_with_the_same_model_and_optimiser(self):
        for name in (name for name in RUNS if name != trunk(name)):
            with self.subTest(name):
                baseline, run = RUNS[name], RUNS[trunk(name)]
                self.assertEqual(baseline["join"]["wait_for"], 1)
                self.assertEqual(baseline["sync"]["preset"], "fedavg")
                self.assertEqual(baseline["data"], run["data"])
                self.assertEqual(baseline["train"]["optimizer"], run["train"]["optimizer"])
                if name.endswith("x"):
                    self.assertEqual(tokens(baseline), tokens(run))
                if "keep" in baseline:
                    self.assertEqual(run["model"], {"from": f"./{trunk(name)}-pretrained"})
                    self.assertEqual(baseline["keep"]["every"], "48 rounds")
                    self.assertEqual(48 * baseline["sync"]["interval"], 24_000)
                else:
                    self.assertEqual(baseline["model"], run["model"])


class Page(guide.Case):
    def setUp(self):
        self.cluster = self.enterContext(harness.Cluster())
        self.dir = Path(shutil.copytree(PAPERS, self.cluster.path("papers")))
        self.address = f"127.0.0.1:{self.cluster.port}"
        guide.edit(self.dir / "worker.yaml", "{threads: 1}")
        corpus = guide.write_corpus(self.dir / "corpus.txt")
        self.shell("diloco-worker train-tokenizer --in corpus.txt --vocab 400 --out t", self.dir)
        self.verses = list(filter(None, corpus.read_text().splitlines()))[:1000]
        hub = Hub()
        self.addCleanup(hub.close)
        hub.publish({
            "tokenizer.model": (self.dir / "t").read_bytes(),
            "en/c4-train.00000-of-01024.json.gz": json_lines(self.verses[:400]),
            "en/c4-train.00001-of-01024.json.gz": json_lines(self.verses[400:800]),
            "en/c4-validation.00000-of-00008.json.gz": json_lines(self.verses[800:]),
        })
        foreign = ("HF_", "HUGGING", "TRANSFORMERS_")
        env = {key: value for key, value in os.environ.items() if not key.startswith(foreign)}
        env.update(HF_ENDPOINT=hub.url, HF_HOME=str(self.dir / "hub"), no_proxy="*")
        env.update(HF_HUB_DISABLE_TELEMETRY="1", CUDA_VISIBLE_DEVICES="")
        self.enterContext(mock.patch.dict(os.environ, env, clear=True))
        for name in RUNS:
            path = self.dir / f"{name}.yaml"
            mirrors = {"allenai/c4": NAME, "mistralai/Mistral-7B-v0.1": NAME}
            path.write_text(self.replaced(path.read_text(), mirrors))
        text = self.replaced(PAGE, {
            "allenai/c4": NAME,
            "--ranks 8": "--ranks 2",
            "round:48": "round:2",
            "seq 0 7": "seq 0 1",
            "cuda:N": "cpu",
            "--clusters 8": "--clusters 2",
            "dilococtl export": f"dilococtl --coordinator {self.address} export",
            "dilococtl invite": f"dilococtl --coordinator {self.address} invite",
            # These end with the test even when that is killed.
            "diloco-coordinator": "setpriv --pdeathsig KILL diloco-coordinator",
            "diloco-worker run": "setpriv --pdeathsig KILL diloco-worker run",
        })
        check, self.baseline, self.diloco, self.evaluate, self.kmeans = guide.blocks("sh", text)
        self.shell(check, self.dir)

    def pretrain(self, directory):
        self.shell(
            "diloco-worker tokenize --in corpus.txt --tokenizer t --out c4\n"
            "diloco-worker train-local --data c4/train-0.bin --layers 1 --hidden 16 --heads 1"
            " --ffn 32 --vocab 400 --batch 1 --seq-len 1024 --steps 1 --tokenizer c4"
            f" --out {directory}",
            self.dir,
        )

    def check(self, name):
        done = harness.run([harness.CTL, "config", "check", name], cwd=self.dir)
        # The stand-in for C4 is tiny, and C4's validation files are not trained on.
        usual = "reads its corpus|only 2 of 1024 shards|c4-validation.*not in the split train"
        warnings = [line for line in done.stderr.splitlines() if not re.search(usual, line)]
        self.assertEqual((done.returncode, warnings), (0, []), name)

    def shrink(self, name, workers, rounds, **more):
        batch = 2 * SEQ_LEN
        guide.edit(self.dir / name, "{}", more, {
            "data": {"seq_len": SEQ_LEN},
            "train": {
                "tokens": f"{rounds * 4} steps",
                "batch_tokens": batch,
                "optimizer": {"lr": 0.01},
                "schedule": {"warmup_tokens": "1 step"},
            },
            "sync": {"interval": 4, "deadline": "10m"},
            "join": {"wait_for": workers, "lease": "2m"},
            "listen": {"control": self.address, "metrics": "none"},
        })

    def run_to_end(self, script):
        process = guide.start(self.cluster, "papers", script)
        self.assertEqual(process.wait(), 0, process.log())

    def test_every_file_and_ablation_is_accepted(self):
        self.pretrain("diloco-150m-pretrained")
        for size in ("60m", "400m"):
            (self.dir / f"diloco-{size}-pretrained").symlink_to("diloco-150m-pretrained")
        for name in RUNS:
            self.check(name + ".yaml")
        table = PAGE.partition("| Interval")[2]
        ablations = re.findall(r"`(\w+: \{.*?\})`(?:, `(\w+: \{.*?\})`)?", table)
        self.assertEqual(len(ablations), 6)
        for lines in ablations:
            with self.subTest(lines):
                copy = shutil.copy(self.dir / "diloco-150m.yaml", self.dir / "copy.yaml")
                guide.edit(copy, "\n".join(lines))
                self.check(copy)

    def test_from_the_hub_to_the_perplexity(self):
        self.shrink("diloco-150m-baseline.yaml", 1, 3, model=TINY, keep={"every": "2 rounds"})
        self.shrink("diloco-150m.yaml", 2, 3)
        self.run_to_end(self.baseline)
        self.run_to_end(self.diloco)
        found = re.findall(r"perplexity ([\d.]+)", self.shell(self.evaluate, self.dir))
        alone, together = map(float, found)
        self.assertLess(together, alone)
        self.assertLess(alone, TINY["vocab"])

    def test_k_means_separates_two_kinds_of_text_for_the_workers(self):
        self.pretrain("diloco-150m-pretrained")
        kinds = [self.verses[:70], [" ".join(map(str, range(n, n + 20))) for n in range(60)]]
        (self.dir / "mixed.json.gz").write_bytes(json_lines(kinds[0] + kinds[1]))
        script = self.replaced(self.kmeans, {
            "python ": f"{sys.executable} ",
            # The mock hub lacks the calls with which `datasets` lists files.
            f"hf://datasets/{NAME}/en/c4-train.*.json.gz": "mixed.*.gz",
        })
        self.shell(script, self.dir)
        clusters = [
            [json.loads(line)["text"] for line in gzip.decompress(path.read_bytes()).splitlines()]
            for path in self.dir.glob("clusters/*")
        ]
        self.assertCountEqual(clusters, kinds)

        self.shrink("diloco-150m.yaml", 2, 1)
        flags = re.search(r"Add `(.*?)` to each worker's command", PAGE)[1]
        self.run_to_end(self.replaced(self.diloco, {"--name": f"{flags} --name"}))


if __name__ == "__main__":
    harness.main()
