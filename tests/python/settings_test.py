"""Joining compares the settings of a model and its adapter with the run's."""

import shutil
import unittest
from typing import Any
from unittest import mock

from examples_test import tiny_llama
from peft import LoraConfig, get_peft_model
from support import Run, adam, diloco
from transformers import AutoTokenizer, GenerationConfig, LlamaForCausalLM
from transformers.trainer_utils import align_special_tokens


class Settings(unittest.TestCase):
    def setUp(self) -> None:
        self.base = tiny_llama(self.enterContext(Run()).path("base"))

    def adapted(self, adapter: dict[str, Any], **config: Any) -> Any:
        model = LlamaForCausalLM.from_pretrained(self.base, **config)
        return get_peft_model(model, LoraConfig(**adapter))

    def join(self, run: Run, model: Any) -> None:
        with run.worker(model, adam(model)) as worker:
            self.assertTrue(worker.running)

    def test_a_difference_in_the_outputs_is_refused_by_name(self) -> None:
        rope = {"rope_type": "default", "rope_theta": 500}
        (other_end := self.adapted({})).generation_config.eos_token_id = [7, 8]
        with Run(self.adapted({})) as run:
            for words, model in {
                "lora_alpha is 32": self.adapted({"lora_alpha": 32}),
                "use_rslora is true": self.adapted({"use_rslora": True}),
                "alpha_pattern": self.adapted({"alpha_pattern": {"q_proj": 1}}),
                "rope_theta is 500": self.adapted({}, rope_parameters=rope),
                "hidden_act": self.adapted({}, hidden_act="relu"),
                "eos_token_id": other_end,
            }.items():
                with self.subTest(words), self.assertRaisesRegex(diloco.DilocoError, words):
                    self.join(run, model)

    def test_paths_versions_kernels_and_dropout_may_differ(self) -> None:
        with Run(self.adapted({})) as run:
            self.base = shutil.copytree(self.base, run.path("copy"))
            adapter = {"lora_alpha": 8.0, "lora_dropout": 0.1, "target_modules": ".*[qv]_proj"}
            model = self.adapted(adapter, attn_implementation="eager", dtype="bfloat16")
            model.config.update({"use_cache": False, "pad_token_id": 0, "of_a_later_release": 1})
            model.peft_config["default"].peft_version = "0.1.0"
            with mock.patch("transformers.configuration_utils.__version__", "9.0.0"):
                self.join(run, model)

    def test_the_end_token_that_a_trainer_adds_is_admitted_and_exported(self) -> None:
        model = LlamaForCausalLM.from_pretrained(self.base)
        tokenizer = AutoTokenizer.from_pretrained(self.base, eos_token="\x07")
        with Run() as run:
            diloco.save_initial(model, run.initial, tokenizer=tokenizer)
            run.start_coordinator()
            self.join(run, model)
            align_special_tokens(model, tokenizer)
            self.join(run, model)
            run.export()
            exported = GenerationConfig.from_pretrained(run.path("export"))
        self.assertEqual(exported.eos_token_id, [7, 2])

    def test_end_tokens_that_a_trainer_adds_after_save_initial_get_a_warning(self) -> None:
        with Run(model := LlamaForCausalLM.from_pretrained(self.base)) as run:
            for ends in ([2], [2, 9]):  # TRL appends the token that ends a turn.
                model.generation_config.eos_token_id = ends
                tokenizer = AutoTokenizer.from_pretrained(self.base, eos_token="\x07")
                align_special_tokens(model, tokenizer)
                with self.assertLogs("diloco", "WARNING") as logs:
                    self.join(run, model)
                self.assertIn(f"eos_token_id={sorted([7, *ends])}", "".join(logs.output))

    def test_an_initial_file_without_settings_admits_sites(self) -> None:
        with mock.patch("diloco._export.initial.model_settings", return_value={}):
            self.join(self.enterContext(Run(self.adapted({}))), self.adapted({}))
