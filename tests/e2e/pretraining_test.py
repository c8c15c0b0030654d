"""`config init --from-scratch` pretrains a model's shape on plain text as it is written."""

import json
import math
import shutil
from pathlib import Path

import yaml

import guide
import harness
import mock_hub
from text_run import TextRun, documents

LLAMA = {"model_type": "llama", "hidden_act": "silu", "max_position_embeddings": 8192}
# MuLoCo's files have no run with two workers, so that gain is compared with both neighbours.
MULOCO_GAINS = {2: (0.7 / (1 - 0.6), 0.9 / (1 - 0.8)), 8: (0.9 / (1 - 0.8),)}
# Shapes of about 150 M, 1 B and 8 B parameters, each with a recipe's global batch and its rate of
# Muon in our scale. coordinator/config/README.md gives the sources, and the recipes for AdamW.
RECIPES = {
    (12, 1024, 2048, 16_000): ("Moonlight, 399 M", 786_432, 9.5e-4),
    (16, 2048, 6144, 32_000): ("Moonlight, 822 M", 1_310_720, 8.8e-4),
    (32, 4096, 12_288, 128_256): ("MuLoCo, 3.1 B", 4_194_304, 1.5e-3),
}


def shape(layers, hidden, ffn, vocab, heads=16):
    keys = ("num_hidden_layers", "hidden_size", "intermediate_size", "vocab_size")
    sizes = dict(zip(keys, (layers, hidden, ffn, vocab), strict=True))
    return LLAMA | sizes | {"num_attention_heads": heads}


class Pretraining(guide.Case):
    def setUp(self):
        self.site = self.enterContext(TextRun("book.txt", workers=1))
        self.home = Path(self.site.dir)
        self.book = "\n\n".join(documents("a", 2000)) + "\n"
        self.site.write("book.txt", self.book.encode())
        self.tokenizer = Path(harness.ROOT, "tests/golden/tokenizers/gpt2.json")

    def init(self, flags):
        """Returns what the command prints, and all settings."""
        (self.home / "new.yaml").unlink(missing_ok=True)
        printed = self.shell(f"dilococtl config init new.yaml {flags} 2>&1", self.home)
        return printed, yaml.safe_load(self.shell("dilococtl config print new.yaml", self.home))

    def test_large_models_get_sizes_near_published_recipes(self):
        # A --tokenizer would shrink the vocabulary, and with it the model.
        shutil.copy(self.tokenizer, self.home / "tokenizer.json")
        for sizes, (name, batch, rate) in RECIPES.items():
            self.site.write("shape.json", json.dumps(shape(*sizes)).encode())
            for workers, gains in MULOCO_GAINS.items():
                with self.subTest(name, workers=workers):
                    _, run = self.init(f"--model shape.json --workers {workers}")
                    train, outer = run["train"], run["outer"]
                    step = workers * train["batch_tokens"]
                    ratios = [step / batch, float(train["optimizer"]["lr"]) / rate]
                    ratios += [outer["lr"] / (1 - outer["momentum"]) / gain for gain in gains]
                    self.assertLessEqual(max(abs(math.log2(r)) for r in ratios), 1, ratios)
                    self.assertEqual(train["optimizer"]["name"], "muon")
                    self.assertEqual(train["schedule"]["warmup_tokens"], 500 * step)
                    self.assertEqual(run["data"]["seq_len"], 2048)
                    plan = self.shell("dilococtl plan new.yaml --step 1s", self.home)
                    self.assertNotRegex(plan, r"outer.momentum (to| +\d)")
        slow = self.shell("dilococtl plan new.yaml --step 1s --link 10 --details", self.home)
        self.assertRegex(slow, "keep.every.*keeps more models")
        self.assertRegex(slow, r"(?s)sync.up to int2.*allow \d+ rounds instead of \d+")
        _, run = self.init("--model shape.json --workers 8 --bits 2")
        self.assertEqual((run["sync"]["up"], run["sync"]["down"]), ("int2", "int2"))
        slow = self.shell("dilococtl plan new.yaml --step 1s --link 10 --details", self.home)
        self.assertNotIn("sync.up to", slow)

    def test_a_model_on_the_hub_gives_its_shape_but_no_context_or_weights(self):
        hub = mock_hub.serve(self, self.site.path("hub"))
        scaling = {"rope_type": "llama3", "factor": 8.0, "original_max_position_embeddings": 512}
        scaling |= {"low_freq_factor": 1.0, "high_freq_factor": 4.0}
        for family in (
            {"rope_scaling": scaling, "rope_theta": 500000.0, "tie_word_embeddings": True},
            {"model_type": "qwen2", "rms_norm_eps": 1e-6},
            {"model_type": "qwen3", "head_dim": 32},
        ):
            config = shape(1, 16, 32, 2048, heads=2) | {"num_key_value_heads": 1} | family
            files = {"config.json": json.dumps(config).encode(), "model.safetensors": bytes(9)}
            hub.publish(files | {"tokenizer.json": self.tokenizer.read_bytes()})
            flags = f"--model {mock_hub.NAME} --text book.txt --tokens 1k"
            self.assertIn("fine-tunes", self.init(flags)[0])
            printed, run = self.init(flags + " --from-scratch")
            self.assertRegex(printed, "(?s)pretrains.*blank lines")
            self.simulate()
            exported = json.loads((self.home / "model/config.json").read_text())
            config |= {"max_position_embeddings": run["data"]["seq_len"], "rope_scaling": None}
            self.assertEqual({key: exported.get(key) for key in config}, config)
        self.assertEqual(hub.weight_requests(), [])

    def simulate(self):
        return self.shell(
            "rm -rf sim; diloco-worker simulate --config new.yaml --out sim 2>&1\n"
            "dilococtl export --config new.yaml --state sim/state --out next\n"
            "rm -rf model; mv next model",
            self.home,
        )

    def test_a_fine_tune_of_untrained_weights_warns(self):
        self.site.write("shape.json", json.dumps(shape(1, 16, 32, 256, heads=1)).encode())
        for tokens, untrained in (("1k", True), ("200k", False)):
            self.init(f"--model shape.json --text book.txt --tokens {tokens} --batch-tokens 256")
            self.assertNotIn("--from-scratch", self.simulate())
            self.init("--model ./model --text book.txt --tokens 2k")
            self.assertEqual("--from-scratch" in self.simulate(), untrained)
        self.shell("dilococtl fork sim/state --at 0 --continue --config new.yaml", self.home)

    def test_private_text_is_read_as_the_run_says(self):
        for form, tokens in ((None, 1), ("paragraphs", -1999)):
            change = {"eval": {"every": "never"}, "data": {"plain_text": form}}
            with self.subTest(form), TextRun("book.txt", 1, change=change) as run:
                shutil.copy(self.home / "book.txt", run.dir)
                self.assertNotIn("every blank line", run.check().stderr)
                run.start_coordinator()
                # A copy of the run's own text would be refused.
                run.write("own.txt", (self.home / "book.txt").read_bytes().swapcase())
                worker = run.start_worker(0, change={"text": "own.txt"})
                run.wait_log(worker, " joined ")
                self.assertIn(f"{len(self.book) + tokens} tokens", worker.log())
                self.assertEqual("every blank line" in worker.log(), form == "paragraphs")


if __name__ == "__main__":
    harness.main()
