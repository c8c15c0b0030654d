"""`config init` sizes a run, which then reports its losses and exports a usable model."""

import json
import re
import shutil
import struct
from pathlib import Path

import config_print
import guide
import harness
import yaml
from text_run import documents
from tokenizers import Tokenizer

SMALLER = "{model: {layers: 1, hidden: 16, heads: 1, ffn: 32}, sync: {deadline: 10m, overlap: 0}}"


class Init(guide.Case):
    def setUp(self):
        self.cluster = self.enterContext(harness.Cluster())
        self.home = Path(self.cluster.path("coordinator"))
        self.home.mkdir()
        (self.home / "text.txt").write_text("".join(f"{n:09}\n\n" for n in range(10_000)))

    def ctl(self, command, code=0):
        done = harness.run([harness.CTL, *command.split()], cwd=self.home)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def init(self, flags, name="run.yaml"):
        """Returns what the command prints, and all settings."""
        (self.home / name).unlink(missing_ok=True)
        printed = self.ctl(f"config init {name} {flags}")
        self.assertLessEqual(len(printed.splitlines()), 8)
        self.assertNotRegex(printed, r"\de[+-]\d")
        checked = harness.run([harness.CTL, "config", "check", name], cwd=self.home, check=True)
        for warning in checked.stderr.splitlines():
            self.assertIn(warning, printed)
        return printed, config_print.values(self.home / name)

    def test_flags_set_the_sizes(self):
        printed, run = self.init("--text text.txt --workers 8 --epochs 2 --seq-len 100")
        self.assertIn("2.0 passes", printed)
        self.assertRegex(printed, "A GPU needs .* of memory and .* of disk")
        self.assertEqual((run["join"]["expected"], run["data"]["seq_len"]), (8, 100))
        self.assertIn("reads its corpus", self.init("--text text.txt --tokens 1B")[0])
        (self.home / "splits").mkdir()
        (self.home / "splits/train.txt").write_text("too short")
        shutil.copy(self.home / "text.txt", self.home / "splits/test.txt")
        self.assertIn("3.0 passes", self.init("--text splits --split test")[0])

    def test_a_name_and_several_hosts(self):
        _, run = self.init("--text text.txt")
        self.assertEqual(run["run"]["name"], "mine")
        printed, run = self.init("--text text.txt --name 2024 --host a.example --host ::1")
        self.assertNotIn("ignoring", printed)
        self.assertEqual(str(run["run"]["name"]), "2024")
        self.assertEqual(run["security"]["hosts"], ["a.example", "::1"])

    def test_several_texts_get_names_for_a_mixture(self):
        paths = ["text.txt", "more/text.txt", "Web Pages/", "more/*.txt"]
        for folder in ("more", "Web Pages"):
            (self.home / folder).mkdir()
            (self.home / folder / "text.txt").write_text(f"{folder} has words.\n" * 5000)
        self.shell("dilococtl config init one.yaml --text text.txt --epochs 1", self.home)
        flags = " ".join(f"--text '{path}'" for path in paths)
        self.shell(f"dilococtl config init run.yaml {flags} --epochs 1", self.home)
        one, run = (yaml.safe_load((self.home / f).read_text()) for f in ("one.yaml", "run.yaml"))
        names = ["text", "text-2", "webpages", "more"]
        self.assertEqual([text["name"] for text in run["data"]["text"]], names)
        self.assertEqual([text["path"] for text in run["data"]["text"]], paths)
        self.assertGreater(run["train"]["tokens"], 3 * one["train"]["tokens"])
        mixture = {"data": {"mixture": dict.fromkeys(names, 1)}}
        guide.edit(self.home / "run.yaml", "{}", mixture)
        self.ctl("config check run.yaml")

    def test_a_tokenizer_sizes_the_vocabulary_of_a_new_model(self):
        (self.home / "shape").mkdir()
        tokenizer = Path(harness.ROOT, "tests/golden/tokenizers/gpt2.json")
        shutil.copy(tokenizer, self.home / "shape/tokenizer.json")
        size = Tokenizer.from_file(str(tokenizer)).get_vocab_size()
        shape = {"model_type": "llama", "num_hidden_layers": 1, "num_attention_heads": 1}
        shape |= {"hidden_size": 16, "intermediate_size": 32}
        for vocab, flag, expected in (
            (50_000, f"--tokenizer {tokenizer}", size),
            (size - 1, f"--tokenizer {tokenizer}", size),
            (50_000, "--tokenizer bytes", 256),
            (size + 8, "", size + 8),  # The shape's own tokenizer keeps its padding.
        ):
            (self.home / "shape/config.json").write_text(json.dumps(shape | {"vocab_size": vocab}))
            _, run = self.init(f"--model ./shape --from-scratch --text text.txt {flag}")
            self.assertEqual(run["model"]["vocab"], expected, flag)

    def test_a_narrow_sample_gets_a_warning(self):
        (self.home / "corpus").mkdir()
        # A CSV file of one megabyte is a single piece.
        (self.home / "part.csv").write_text("\n".join(["text", *documents("a", 5000, 100)]))
        for number in range(100):
            (self.home / f"corpus/{number}.csv").hardlink_to(self.home / "part.csv")
        printed, _ = self.init("--text corpus --tokens 10M")
        self.assertRegex(printed, r"will read about 1?\d of the text's 100 files.*data.mixture")
        self.assertNotIn("will read", self.init("--text corpus --tokens 80M")[0])
        self.assertNotIn("will read", self.init("--text corpus/1.csv --tokens 10k")[0])

    def test_bad_flags_write_nothing(self):
        (self.home / "short.txt").write_text("too short")
        for flags, advice in {
            "--host 0.0.0.0": "cannot connect",
            "--host ::": "cannot connect",
            "--host a.example --host 0.0.0.0": "cannot connect",
            "--name a/b": "--name",
            "--eval-text text.txt --eval-text short.txt": "one --eval-text",
            "--workers 0": "--workers 0: expected",
            "--epochs 2": "give --tokens",
            "--text text.txt --epochs nan": "--epochs nan: expected",
            "--text text.txt --epochs 1 --tokens 1M": "choose one",
            "--split test": "needs --text",
            "--eval-text short.txt": "eval.text",
            "--model a.safetensors --text text.txt": "reads its own data",
        }.items():
            self.assertIn(advice, self.ctl(f"config init run.yaml {flags}", 2))
            self.assertFalse((self.home / "run.yaml").exists())

    def test_the_initial_file_of_a_python_model(self):
        header = json.dumps({"w": {"dtype": "F32", "shape": [4, 4], "data_offsets": [0, 64]}})
        content = struct.pack("<Q", len(header)) + header.encode() + bytes(64)
        (self.home / "initial.safetensors").write_bytes(content)
        printed, run = self.init("--model initial.safetensors --tokens 1M --batch-tokens 32")
        self.assertEqual(len(printed.splitlines()), 4, printed)
        written = yaml.safe_load((self.home / "run.yaml").read_text())
        self.assertEqual(written["train"], {"tokens": 1_000_000, "batch_tokens": 32})
        self.assertIs(run["sync"]["flatten"], False)

    def test_a_private_run(self):
        # Training on numbers raises the loss on letters that follow digits.
        (self.home / "valid.txt").write_text("1a2b3c4d5e6f7g8h" * 100)
        _, run = self.init("--eval-text valid.txt --tokens 20k --batch-tokens 256")
        self.assertEqual((run["join"]["wait_for"], run["sync"]["min_updates"]), (2, 2))
        faster = {"train": {"optimizer": {"lr": 0.02}}, "sync": {"interval": 20}}
        guide.edit(self.home / "run.yaml", SMALLER, faster, guide.on_loopback(self.cluster))
        self.serve(self.cluster, "diloco-coordinator --config run.yaml")
        for site in "ab":
            Path(self.cluster.path(site)).mkdir()
            text = "".join(f"{ord(site) * n}\n\n" for n in range(5000))
            Path(self.cluster.path(site, "own.txt")).write_text(text)
        self.assertIn("diloco-worker run --text ", self.ctl("invite spare"))
        work = "DILOCO_JOIN_TOKEN=... diloco-worker run --text own.txt"
        self.train(self.cluster, "dilococtl invite site-a", {"a": work, "b": work})
        start = self.check_losses()
        self.check_run_from_export()

        self.assertEqual(self.cluster.coordinator.terminate(), 0)
        (self.home / "valid.txt").unlink()
        self.assertIn("--config RUN_FILE", self.ctl("export --out offline", 75))
        self.assertIn("-best --config run.yaml", self.ctl("export --config run.yaml --out offline"))
        self.ctl("rollback state --to round:1")
        self.serve(self.cluster, "diloco-coordinator --config run.yaml")
        self.train(self.cluster, "dilococtl invite site-a", {"a": work, "b": work})
        self.assertAlmostEqual(json.loads(self.ctl("status --json"))["losses"]["start"], start)
        self.check_exports_of_sites()
        self.ctl("fork run.yaml --continue --config branch.yaml --at round:1")
        self.ctl("config check branch.yaml")
        guide.edit(self.home / "branch.yaml", "eval: {text: {path: text.txt}}")
        self.assertIn("--accept", self.ctl("config check branch.yaml"))

    def check_losses(self):
        losses = json.loads(self.ctl("report --json"))["losses"]
        self.assertLess(max(losses["start"], losses["best"]), losses["newest"])
        line = "first {start:.4f}, best {best:.4f} (version {best_version}), newest {newest:.4f}"
        exported = self.ctl("export --out model")
        card = (self.home / "model/README.md").read_text()
        for text in (self.ctl("status"), self.ctl("report"), exported, card):
            self.assertIn(line.format(**losses), text)
        self.assertIn("worse than the best", card)
        best = self.ctl(re.search("dilococtl (export .*)", exported)[1])
        self.assertRegex(best, rf"-best: .*version {losses['best_version']}\b")
        self.assertNotIn("worse", best)
        return losses["start"]

    def check_exports_of_sites(self):
        site = "--credentials ../a/scratch/credentials"
        self.assertRegex(self.ctl(f"{site} export --out own"), "worse than the best.*operator")
        self.ctl("export --out last")
        weights = {(self.home / out / "model.safetensors").read_bytes() for out in ("own", "last")}
        self.assertEqual(len(weights), 1)
        self.assertNotRegex((self.home / "own/README.md").read_text(), "workers|Settings")
        self.assertIn("only the newest", self.ctl(f"{site} export --version 0 --out no", 3))
        self.assertIn("may not call", self.ctl(f"{site} status", 3))
        for command, refusal in (("evict", "evicted"), ("revoke", "revoked")):
            self.ctl(f"{command} a")
            self.assertIn(refusal, self.ctl(f"{site} export --out no", 3))
        audit = map(json.loads, (self.home / "state/security/audit.log").read_text().splitlines())
        granted = [entry["name"] for entry in audit if entry["method"] == "DescribeExport"]
        self.assertEqual(granted.count("a"), 1)
        self.assertIn("operator", granted)

    def check_run_from_export(self):
        vocab = json.loads((self.home / "model/tokenizer.json").read_text())["model"]["vocab"]
        self.assertEqual((len(vocab), vocab["A"], vocab["\u0120"]), (256, ord("A"), ord(" ")))
        flags = "--model model --text text.txt"
        self.assertIn("another run", self.ctl(f"config init again.yaml {flags}", 1))
        (self.home / "next").mkdir()
        printed, run = self.init(flags, "next/run.yaml")
        self.assertIn("2.0 passes", printed)
        self.assertIs(run["sync"]["flatten"], False)
        guide.edit(self.home / "next/run.yaml", f"eval: {{shard: {harness.data_dir()}/valid.bin}}")
        self.ctl("config check next/run.yaml")
        self.check_rates(flags)
        (self.home / "model/model.safetensors").unlink()
        self.assertNotIn("--config", self.ctl(f"config init next/broken.yaml {flags}"))

    def check_rates(self, flags):
        """A fine-tune's rate makes up for the outer step's gain."""
        for workers, tokens, least_gain in ((1, "5k", 1), (2, "8M", 1.2), (8, "4B", 10)):
            sizes = f"--workers {workers} --tokens {tokens} --batch-tokens 1024"
            printed, run = self.init(f"{flags} {sizes}", "next/run.yaml")
            self.assertNotIn("outer.", printed)
            self.assertNotRegex(self.ctl("plan next/run.yaml --step 1s --link 1"), "change +outer")
            outer = run["outer"]
            gain = max(1, outer["lr"] / (1 - outer["momentum"]))
            self.assertGreaterEqual(gain, least_gain)
            rate = float(run["train"]["optimizer"]["lr"])
            self.assertAlmostEqual(rate * gain, 2e-4, delta=1e-5)  # The rate has two digits.


if __name__ == "__main__":
    harness.main()
