"""What the initial file carries to the coordinator: frozen weights' checksums, and export files."""

import os
import unittest
from pathlib import Path
from unittest import mock
from warnings import catch_warnings

import peft
import torch
from examples_test import tiny_llama
from peft import LoraConfig, PeftModel, get_peft_model
from support import Net, Run, adam, data, diloco, harness, load_file, step
from transformers import AutoModelForCausalLM, AutoTokenizer, ResNetConfig, ResNetModel

IDS = torch.arange(8).view(1, -1)


def train(run, model):
    optimizer = adam(model)
    with run.worker(model, optimizer) as worker:
        for _ in worker.batches([0]):
            model(IDS, labels=IDS).loss.backward()
            optimizer.step()
            optimizer.zero_grad()


class Exports(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Run(rounds=1))
        self.base = tiny_llama(self.cluster.path("base"))
        self.out = self.cluster.path("export")

    def load(self, **options):
        return AutoModelForCausalLM.from_pretrained(self.base, **options)

    def start(self, model, **options):
        diloco.save_initial(model, self.cluster.initial, **options)
        self.cluster.start_coordinator()

    def assert_same(self, loaded, trained):
        torch.testing.assert_close(loaded(IDS).logits, trained(IDS).logits, rtol=0, atol=0)
        self.assertFalse(trained(IDS).logits.equal(self.load()(IDS).logits))

    def test_a_model_loads_with_its_tokenizer_even_after_the_initial_file_is_gone(self):
        model, tokenizer = self.load(), AutoTokenizer.from_pretrained(self.base)
        model.generation_config.max_new_tokens = 7
        tokenizer.chat_template = {"default": "{{ messages[0].content }}\u00e9", "tools": "!"}
        self.start(model, tokenizer=tokenizer)
        self.cluster.coordinator.terminate()
        os.remove(self.cluster.initial)
        self.cluster.start_coordinator()
        train(self.cluster, model)
        self.cluster.must("export", "--out", self.out, "--shard-size", "10kB")
        loaded = AutoModelForCausalLM.from_pretrained(self.out)
        self.assert_same(loaded, model)
        self.assertEqual(loaded.generation_config.max_new_tokens, 7)
        exported = AutoTokenizer.from_pretrained(self.out)
        self.assertEqual(exported.chat_template, tokenizer.chat_template)
        self.assertEqual(exported("a b"), tokenizer("a b"))

    def test_an_adapter_loads_and_has_the_tokenizer_of_its_base(self):
        config = LoraConfig(task_type="CAUSAL_LM", r=2, use_dora=True, modules_to_save=["lm_head"])
        model = get_peft_model(self.load(), config, "mine")
        self.start(model)
        train(self.cluster, model)
        self.cluster.export("--config", self.cluster.path("run.yaml"))
        self.assert_same(PeftModel.from_pretrained(self.load(), self.out), model)
        self.assertEqual(AutoTokenizer.from_pretrained(self.out)("a").input_ids, [97])

    def test_an_export_has_the_processor_of_its_base(self):
        Path(self.base, "preprocessor_config.json").write_text(text := '{"feature_size": 8}')
        self.start(self.load())
        self.cluster.export()
        self.assertEqual(Path(self.out, "preprocessor_config.json").read_text(), text)

    def test_a_partly_frozen_model_loads_whole_in_its_dtype(self):
        model = self.load(dtype=torch.bfloat16).float()
        model.lm_head.requires_grad_(False)
        model.model.norm.requires_grad_(False).weight.mul_(2)
        with mock.patch("diloco._export.initial._ATTACHMENT_BYTES", 5000):
            self.start(model)
        train(self.cluster, model)
        self.cluster.export()
        self.assert_same(AutoModelForCausalLM.from_pretrained(self.out), model)
        self.assertEqual([name for name in os.listdir(self.out) if "frozen" in name], [])

    def test_a_model_with_gaps_gets_no_configuration_that_would_hide_them(self):
        model = self.load()
        with self.assertLogs("diloco", "WARNING") as logs:
            self.start(model, exclude="lm_head")
            model.lm_head.requires_grad_(False)
            with mock.patch("diloco._export.pretrained._MOST_FROZEN_BYTES", 1):
                diloco.save_initial(model, self.cluster.path("large.safetensors"))
            prompts = peft.PromptEncoderConfig(task_type="CAUSAL_LM", num_virtual_tokens=2)
            diloco.save_initial(get_peft_model(model, prompts), self.cluster.path("p.safetensors"))
        for words, line in zip(("exclude=", "GiB", "PEFT computes"), logs.output, strict=True):
            self.assertRegex(line, f"from_pretrained will not load.*{words}")
        self.cluster.export()
        self.assertNotIn("config.json", os.listdir(self.out))

    def test_an_export_has_no_initial_values_of_local_statistics(self):
        model = ResNetModel(ResNetConfig(embedding_size=4, hidden_sizes=[4], depths=[1]))
        with self.assertLogs("diloco", "WARNING") as logs:
            self.start(model, exclude="*.running_*")
        self.assertRegex(logs.output[0], "from_pretrained will not load.*running_mean")
        self.assertEqual([name for name in self.cluster.export() if "running" in name], [])

    def test_adapters_load_as_those_of_save_pretrained(self):
        def base(tokens=0, tie=False):
            model = self.load()
            if tie:
                model.config.tie_word_embeddings = True
                model.lm_head.weight = model.get_input_embeddings().weight
            if tokens:
                model.resize_token_embeddings(model.config.vocab_size + tokens, None, False)
            return model

        def lora(**options):
            return LoraConfig(**{"r": 2, "target_modules": ["q_proj"], **options})

        def freeze_a(model):
            for name, parameter in model.named_parameters():
                parameter.requires_grad &= "lora_A" not in name

        def add_second(model):
            model.add_adapter("unused", lora())

        tied = {"tie": True}
        kept = lora(modules_to_save=["embed_tokens"], ensure_weight_tying=True)
        prompts = peft.PromptTuningConfig(task_type="CAUSAL_LM", num_virtual_tokens=2)
        setups = {
            "added tokens": (lora(), {"tokens": 4}, None),
            "tied copies": (kept, tied, None),
            "frozen factor": (lora(), {}, freeze_a),
            "added by transformers": (lora(), {}, None),
            "embeddings": (lora(target_modules=["embed_tokens"]), {}, None),
            "trainable tokens": (lora(trainable_token_indices=[1, 2]), tied, None),
            "second adapter": (lora(), {}, add_second),
            "prompt tuning": (prompts, {}, None),
            "ia3": (peft.IA3Config(), {}, None),
            "vera": (peft.VeraConfig(r=2, target_modules=["q_proj"]), {}, None),
        }
        for name, (config, options, change) in list(setups.items())[: None if harness.LONG else 4]:
            with self.subTest(name), Run(rounds=1) as run, catch_warnings(action="ignore"):
                if name == "added by transformers":
                    (model := base()).add_adapter(config)
                else:
                    model = get_peft_model(base(**options), config)
                if change:
                    change(model)
                diloco.save_initial(model, run.initial)
                run.start_coordinator()
                train(run, model)
                run.export()
                model.save_pretrained(run.path("own"))
                ours, own = (run.path(directory) for directory in ("export", "own"))
                keys = [set(load_file(f"{path}/adapter_model.safetensors")) for path in (ours, own)]
                self.assertEqual(*keys)
                loaded = [PeftModel.from_pretrained(base(**options), path) for path in (ours, own)]
                for other in (loaded[1], model.eval()):
                    torch.testing.assert_close(
                        loaded[0](IDS).logits, other(IDS).logits, rtol=0, atol=0
                    )
                if name == "frozen factor":  # It has no task_type.
                    self.assert_same(peft.AutoPeftModel.from_pretrained(ours), model)

    def test_frozen_weights_must_be_the_same_in_any_precision(self):
        def join(dtype, change=lambda weight: None, **options):
            model = get_peft_model(self.load(dtype=dtype), LoraConfig(r=2))
            change(model.get_input_embeddings().weight.data)
            with self.cluster.worker(model, adam(model), **options) as worker:
                self.assertTrue(worker.running)

        self.start(get_peft_model(self.load(), LoraConfig(r=2)))
        for dtype, change in (
            (torch.float32, lambda weight: weight[-1].zero_()),
            (torch.bfloat16, lambda weight: weight.copy_(weight.flip(0))),
            (torch.float16, lambda weight: weight.mul_(1.01)),
        ):
            with self.subTest(dtype):
                join(dtype)
                with self.assertRaisesRegex(diloco.DilocoError, r"frozen.*\n.*\(1\).*embed_tokens"):
                    join(dtype, change)
        join(torch.float32, torch.Tensor.zero_, exclude="*.embed_tokens")


class Losses(unittest.TestCase):
    def test_a_loss_that_was_never_logged_is_absent_and_a_logged_zero_is_not(self):
        def site(number):
            model = Net()
            optimizer = adam(model)
            losses = iter([None] * 6 + [3, 3, 0, 0, 0, 0] if number else [None] * 12)
            with run.worker(model, optimizer, number) as worker:
                for batch in worker.batches(data(number)):
                    step(model, optimizer, batch)
                    worker.log(loss=next(losses))

        with Run(Net(), workers=2, rounds=3) as run:
            run.fork(site, 0)
            site(1)
            run.join_forks()
            run.export()
            card = Path(run.path("export", "README.md")).read_text()
            self.assertIn("| 1 | 64 |  |  |\n| 2 | 128 | 3.0000 |  |\n| 3 | 192 | 0.0000 |", card)
            (row,) = (line for line in run.must("status").splitlines() if "site-0" in line)
            self.assertNotIn("0.0000", row)
