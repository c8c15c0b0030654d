"""From the same weights and shards, the built-in trainer and transformers train alike."""

import csv
import functools
import io
import json
import os
import sys
import tempfile
import unittest
from pathlib import Path

import harness
from transformers_run import ENV, LLAMA, SITE

ROUNDS, INTERVAL = 20, 4
SHARDS = ("--ranks=2", "--island-shard=gradients")
MUON = {"train": {"optimizer": {"name": "muon", "coupled_head": True}}}
MASKED = {"data": {"packing": "masked", "eos_id": 10}, "model": {"z_loss": 0.01}}
# Three sequences leave the ranks unequal parts.
UNEVEN = {"train": {"batch_tokens": 3 * harness.SEQ_LEN}}
_models = tempfile.TemporaryDirectory()


@functools.cache
def model_sections():
    """Returns the section `model` of each trainer for one Llama."""
    script = (
        "import sys, torch, transformers; torch.manual_seed(0);"
        "config = transformers.AutoConfig.from_pretrained(sys.argv[1]);"
        "transformers.AutoModelForCausalLM.from_config(config).save_pretrained(sys.argv[1])"
    )
    home, env = Path(_models.name), os.environ | ENV
    (home / "llama").mkdir()
    (home / "llama/config.json").write_text(json.dumps(LLAMA | {"attention_dropout": 0.0}))
    init = [harness.CTL, "config", "init", "run.yaml", "--model=./llama", "--trainer=transformers"]
    for command in ([sys.executable, "-c", script, "llama"], init):
        done = harness.run(command, cwd=home, env=env)
        assert done.returncode == 0, done.stderr
    return {
        "built-in": {"from": home / "llama"},
        "transformers": {"from": home / "run.initial.safetensors", "trainer": "transformers"},
    }


class Run(harness.Cluster):
    def __init__(self, trainer, *changes):
        super().__init__(workers=1)
        self.program = [harness.WORKER, "run"] if trainer == "built-in" else SITE
        self.settings["model"] = model_sections()[trainer]
        own = {
            "sync": {"interval": INTERVAL, "up": "fp32", "down": "fp32"},
            "eval": {"every": "1 round", "shard": f"{harness.data_dir()}/valid.bin", "tokens": 512},
            "train": {"tokens": f"{ROUNDS * INTERVAL} steps"},
        }
        self.settings = functools.reduce(harness.merged, (own, *changes), self.settings)

    def start_site(self, *flags, **change):
        command = [*self.program, "--config", self.write_worker_file(0, change), *flags]
        self.workers[0] = self.start_program(command, "site", ENV)
        return self.workers[0]

    def losses(self):
        """Returns the training and the validation loss of every round, once the run has ended."""
        self.finish()
        table = harness.run([harness.CTL, "history", self.path("state"), "--csv"]).stdout
        rows = list(csv.DictReader(io.StringIO(table)))
        assert len(rows) == ROUNDS, table
        return [float(row[key]) for row in rows for key in ("train_loss", "eval_loss")]


def train(trainer, changes, *flags, **worker):
    with Run(trainer, *changes) as run:
        run.start_coordinator()
        run.start_site(*flags, **worker)
        return run.losses()


class Agreement(unittest.TestCase):
    def compare(self, changes, limit, *layouts, **worker):
        wanted = train("built-in", changes)
        self.assertLess(wanted[-1], 0.7 * wanted[0])
        for flags in layouts:
            with self.subTest(flags):
                losses = train("transformers", changes, *flags, **worker)
                worst = max(abs(a - b) / limit(a) for a, b in zip(wanted, losses, strict=True))
                print(f"{flags}: {worst:.3g} of the limit", file=sys.stderr)
                self.assertLessEqual(worst, 1)

    def test_adamw(self):
        self.compare([], lambda _: 1e-4, (), *[("--ranks=2",), SHARDS] * harness.LONG)

    def test_muon_in_shards_with_uneven_passes(self):
        layouts = (SHARDS, *[(), ("--ranks=2",)] * harness.LONG)
        self.compare([MUON, UNEVEN], lambda loss: 0.005 * loss, *layouts, micro_batch=1)

    @harness.long
    def test_masked_documents_and_the_z_loss_with_recomputation(self):
        self.compare([MASKED], lambda _: 1e-4, (), recompute="full")

    @harness.long
    def test_a_site_resumes_from_its_checkpoint_on_other_ranks(self):
        """Each site ends with the run, which is then extended."""
        constant = [MUON, {"train": {"schedule": {"shape": "constant"}}}]
        wanted = train("transformers", constant)
        with Run("transformers", *constant) as run:
            for part, flags in enumerate(((), SHARDS, ("--ranks=2",), ()), 1):
                run.settings["train"]["tokens"] = f"{ROUNDS * INTERVAL * part // 4} steps"
                run.start_coordinator(flags=["--accept"])
                run.start_site(*flags)
                run.finish()
                if part < 4:
                    self.assertEqual(run.coordinator.terminate(), 0)
            for ours, theirs in zip(run.losses(), wanted, strict=True):
                self.assertAlmostEqual(ours, theirs, delta=1e-4)

    @harness.long
    def test_the_scratch_directory_of_another_run_is_refused(self):
        with Run("transformers") as first, Run("transformers", {"run": {"name": "other"}}) as other:
            first.start_coordinator()
            first.wait_log(first.start_site(), "joined ")
            first.workers[0].terminate()
            other.start_coordinator()
            site = other.start_site(scratch=first.path("scratch-0"))
            self.assertEqual(site.wait(), 4, site.log())


if __name__ == "__main__":
    harness.main()
