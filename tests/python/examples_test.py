"""The examples, each with two workers. DILOCO_LORA_MODEL names a real model for lora.py."""

import contextlib
import os
import runpy
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import torch
from safetensors.torch import load_file
from support import ROOT, Run
from tokenizers import Tokenizer, models
from transformers import LlamaConfig, LlamaForCausalLM, MixtralForCausalLM, PreTrainedTokenizerFast


def run_example(run, name, *flags):
    """Returns the words that site-0 printed."""
    main = runpy.run_path(f"{ROOT}/worker/python/examples/{name}")["main"]

    def start(site, *more):
        os.makedirs(run.path(str(site)), exist_ok=True)
        os.chdir(run.path(str(site)))
        torch.manual_seed(site)
        sys.argv = [name, *flags, *more]
        with open("output", "w") as out, contextlib.redirect_stdout(out):
            main()

    run.fork(start, 0, "--save-initial", run.initial)
    run.join_forks()
    run.start_coordinator()
    for site in range(2):
        run.fork(start, site, "--coordinator", run.address, "--name", f"site-{site}")
    run.join_forks()
    return Path(run.path("0", "output")).read_text().split()


def short_run(steps):
    return Run(workers=2, train={"batch_tokens": 512, "tokens": 2 * 512 * steps})


def tiny_llama(path):
    config = LlamaConfig(
        vocab_size=128,
        hidden_size=16,
        intermediate_size=16,
        num_hidden_layers=2,
        num_attention_heads=2,
    )
    LlamaForCausalLM(config).save_pretrained(path)
    ascii_only = Tokenizer(models.BPE({chr(code): code for code in range(128)}, []))
    PreTrainedTokenizerFast(tokenizer_object=ascii_only).save_pretrained(path)
    return path


class Examples(unittest.TestCase):
    def test_gpt2(self):
        with short_run(16) as run:
            words = run_example(run, "gpt2.py")
            self.assertLess(float(words[-1]), float(words[2]) - 1)
            self.assertNotIn("lm_head.weight", run.export())

    def test_the_export_of_a_mixture_of_experts_loads(self):
        with short_run(8) as run:
            words = run_example(run, "moe.py")
            self.assertLess(float(words[-1]), float(words[2]) - 1)
            tensors = run.export()
            loaded = MixtralForCausalLM.from_pretrained(run.path("export"))
            loaded.save_pretrained(run.path("again"))
            again = load_file(run.path("again/model.safetensors"))
            torch.testing.assert_close(again, tensors, rtol=0, atol=0)

    def test_cnn(self):
        with short_run(40) as run:
            self.assertGreater(float(run_example(run, "cnn.py")[-1]), 0.9)
            self.assertIn("1.running_var", run.export())

    def test_lora_takes_kernels_from_the_hub_only_on_request(self):
        home = self.enterContext(tempfile.TemporaryDirectory())
        main = runpy.run_path(f"{ROOT}/worker/python/examples/lora.py")["main"]
        flags = ["--model", tiny_llama(f"{home}/base"), "--save-initial", f"{home}/i.safetensors"]
        self.enterContext(mock.patch.object(sys, "argv", ["lora.py", *flags]))
        use = self.enterContext(mock.patch.object(LlamaForCausalLM, "set_use_kernels"))
        for variables, wanted in (({}, False), ({"USE_HUB_KERNELS": "1"}, True)):
            with mock.patch.dict(os.environ):
                os.environ.pop("USE_HUB_KERNELS", None)
                os.environ.update(variables)
                main()
            self.assertIs(use.call_args.args[0], wanted)

    def test_lora_sends_only_adapters(self):
        with short_run(5) as run:
            model = os.environ.get("DILOCO_LORA_MODEL") or tiny_llama(run.path("base"))
            run_example(run, "lora.py", "--model", model)
            found = {name.replace(".default", ""): t for name, t in run.export().items()}
            self.assertTrue(all("lora_" in name and t.any() for name, t in found.items()))
            saved = load_file(run.path("1", "adapter", "adapter_model.safetensors"))
            torch.testing.assert_close(saved, found, rtol=0, atol=0)
            self.assertGreater(run.status()["workers"][0]["progress"]["loss"], 0)
