"""Two sites pretrain small mixtures, and no expert gets over twice its share of held-out tokens.

The test prints the figures beside those of a run without balancing. FAMILIES=mixtral selects some.
"""

import contextlib
import functools
import json
import multiprocessing
import os
import shutil
import sys
import unittest
from typing import Any
from unittest import mock

import torch
import transformers
from families_test import shape_of
from safetensors import safe_open
from transformers_run import ENV, TransformersRun

from diloco.train import __main__ as command
from diloco.train import routers

FAMILIES = "deepseek_v3,glm4_moe,afmoe,mixtral,qwen3_moe,llama4_text"
FLAGS = ("--from-scratch", "--tokens=200k", "--seq-len=32", "--batch-tokens=256", "--bits=2")


def small_mixture(family: str) -> dict[str, Any]:
    shape = shape_of(family) | {"num_hidden_layers": 2, "first_k_dense_replace": 0}
    shape |= {key: 8 for key in shape if key.endswith("experts") and shape[key] == 4}
    shape |= {key: value[:2] for key, value in shape.items() if isinstance(value, list)}
    return shape | {"num_dense_layers": 0}


def run_site(directory: str, token: str, balances: bool) -> None:
    os.mkdir(directory)
    os.chdir(directory)
    os.environ.update(ENV, DILOCO_JOIN_TOKEN=token, DILOCO_DEVICE="cpu")
    os.dup2(os.open("site.log", os.O_WRONLY | os.O_CREAT), 2)
    with contextlib.ExitStack() as stack:
        if not balances:
            stack.enter_context(mock.patch.object(routers, "bias_change", return_value=0))
            nothing = torch.zeros(())
            stack.enter_context(mock.patch.object(routers, "_auxiliary_loss", return_value=nothing))
        sys.exit(command.main([]))


def busiest_load(run: TransformersRun) -> float:
    """Returns the export's largest load on the validation text, as a multiple of an even share."""
    attached = safe_open(run.path("run.initial.safetensors"), "pt").metadata()
    model = transformers.AutoModelForCausalLM.from_pretrained(run.export(), dtype=torch.float32)
    loads = []

    def note(router: Any, _module: object, _inputs: object, output: Any) -> None:
        chosen = routers.read_choice(output, router)[1]
        loads.append(float(chosen.flatten().bincount().max() * router["experts"] / chosen.numel()))

    for name, router in json.loads(attached["diloco.file.trainer.json"])["routers"].items():
        model.get_submodule(name).register_forward_hook(functools.partial(note, router))
    with torch.no_grad():
        model(torch.tensor(run.validation_sequences()), use_cache=False)
    return max(loads)


class Balance(unittest.TestCase):
    def train(self, run: TransformersRun, balances: bool) -> tuple[float, float]:
        """Returns the busiest expert's load and the validation loss."""
        run.start_coordinator()
        fork, sites = multiprocessing.get_context("fork"), []
        for name in ("site-0", "site-1"):
            arguments = (run.path(name), run.must("invite", name).strip(), balances)
            sites.append(fork.Process(target=run_site, args=arguments))
            sites[-1].start()
            self.addCleanup(sites[-1].kill)
        for site in sites:
            site.join()
            self.assertEqual(site.exitcode, 0)
        run.finish()
        return busiest_load(run), run.status()["losses"]["newest"]

    def test_six_mixtures(self) -> None:
        for family in os.environ.get("FAMILIES", FAMILIES).split(","):
            with self.subTest(family), TransformersRun(small_mixture(family)) as run:
                run.init(*FLAGS, "--workers=2")
                load, loss = self.train(run, balances=True)
                run.coordinator.kill()
                for name in ("state", "model", "site-0", "site-1"):
                    shutil.rmtree(run.path(name))
                other_load, other_loss = self.train(run, balances=False)
                print(
                    f"{family}: load {load:.2f} and loss {loss:.3f}; "
                    f"without balancing, {other_load:.2f} and {other_loss:.3f}",
                    flush=True,
                )
                self.assertLessEqual(load, 2)


if __name__ == "__main__":
    unittest.main()
