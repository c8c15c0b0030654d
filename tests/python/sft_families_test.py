"""`diloco.sft` with hybrids and mixtures: their adapters and exports, and the base model's loss."""

import contextlib
import io
import json
import os
from pathlib import Path
from typing import Any
from unittest import mock

from support import Run

from diloco.sft import __main__ as sft  # isort: split

import sft_support
import torch
from safetensors.torch import load_file, save_file
from sft_support import Case, chat, start_run, tiny, train_sites
from transformers import AutoModelForCausalLM

EXPERTS = {"num_experts_per_tok": 2, "num_local_experts": 4}
ROUTED = {"num_experts_per_tok": 2, "n_routed_experts": 4, "moe_intermediate_size": 16}
MAMBA = {"mamba_n_heads": 4, "mamba_d_head": 16, "mamba_d_state": 8, "mamba_chunk_size": 8}
FAMILIES: dict[str, dict[str, Any]] = {
    "mixtral": EXPERTS,
    "gpt_oss": EXPERTS,
    "glm4_moe": ROUTED,
    "granitemoehybrid": EXPERTS | MAMBA | {"layer_types": ["mamba", "attention"]},
    "falcon_h1": MAMBA | {"mamba_d_ssm": 64},
    "nemotron_h": ROUTED
    | {"hybrid_override_pattern": "ME*", "mamba_num_heads": 4, "mamba_head_dim": 16}
    | {"ssm_state_size": 8, "n_groups": 1, "chunk_size": 8},
}
LORA = "--use_peft --lora_target_modules all-linear --lora_dropout 0 --lora_r 2"
STEPS = "--max_steps 4 --per_device_train_batch_size 2 --learning_rate 0.01 --disable_tqdm true"


class Families(Case):
    def setUp(self) -> None:
        super().setUp()
        self.enterContext(mock.patch.dict(sft_support.FAMILIES, FAMILIES))

    def test_all_linear_reaches_the_experts_and_spares_mambas_output(self) -> None:
        for family in FAMILIES:
            with self.subTest(family), Run() as run, contextlib.chdir(run.dir):
                flags = f"init --model_name_or_path {tiny('base', family)} {LORA} {STEPS}"
                with contextlib.redirect_stdout(io.StringIO()) as printed:
                    self.assertEqual(sft.main(flags.split()), 0)
                said, names = printed.getvalue(), " ".join(run.initial_tensors())
                self.assertNotIn("out_proj", names)
                self.assertEqual(".experts." in names, family != "falcon_h1")
                self.assertEqual("experts.down_proj (" in said, family != "falcon_h1", said)
                self.assertNotIn("no adapter", said)

    def test_a_hybrid_trains_its_experts_and_reports_the_base_models_loss(self) -> None:
        run = self.home
        flags = f"--model_name_or_path {tiny(run.path('base'), 'granitemoehybrid')} {LORA} {STEPS}"
        flags += " --test_split_size 0.3 --eval_strategy steps --eval_steps 2"
        train_sites(run, {"a": [chat(f"q{n}", "a") for n in range(20)]}, flags, "")
        losses = run.status()["workers"][0]["validation"]
        self.assertEqual(int(losses.get("first_version", 0)), 0)
        self.assertGreater(losses["first"], losses["newest"])
        run.export(out="adapter")
        exported, own = (
            AutoModelForCausalLM.from_pretrained(run.path(path)).state_dict()
            for path in ("adapter", "a/trainer_output")
        )
        torch.testing.assert_close(exported, own, rtol=0, atol=0)
        self.assertTrue(all(own[name].any() for name in own if "experts.lora_B" in name))

    def test_a_run_of_an_earlier_release_keeps_its_adapter(self) -> None:
        def earlier(model: Any, path: Path, files: dict[str, str], *rest: Any, **more: Any) -> None:
            plan = json.loads(files[sft.PLAN_FILE]) | {"fits_adapter": False}
            write(model, path, {sft.PLAN_FILE: json.dumps(plan)}, *rest, **more)

        run, write = self.home, sft.write_initial
        flags = f"--model_name_or_path {tiny(run.path('base'), 'gpt_oss')} {LORA} {STEPS}"
        with mock.patch.multiple(sft, write_initial=earlier, fitted_adapter=lambda *_: None):
            token = start_run(run, f"{flags} --sites 1")
        os.mkdir("a")
        sft_support.write_rows("a/chats.jsonl", [chat("q", "a")] * 8)
        run.fork(sft_support.command, run, "a", f"{flags} --dataset_name chats.jsonl", token)
        run.join_forks()
        self.assertNotIn(
            "experts", " ".join(load_file("a/trainer_output/adapter_model.safetensors"))
        )

    def test_an_export_and_a_sites_model_have_the_checkpoints_tensors(self) -> None:
        path = Path(tiny("base", "glm4_moe"), "model.safetensors")
        stored = {name: tensor.bfloat16() for name, tensor in load_file(path).items()}
        stored["model.layers.1.mlp.gate.e_score_correction_bias"] = torch.linspace(6.98, 7.02, 4)
        stored["model.layers.2.eh_proj.weight"] = torch.randn(32, 64).bfloat16()
        save_file(stored, path, {"format": "pt"})
        run, flags = self.home, f"--model_name_or_path {path.parent.resolve()} {STEPS}"
        token = start_run(run, f"{flags} --sites 1")
        torch.testing.assert_close(run.export("--dtype", "bf16"), stored, rtol=0, atol=0)
        os.mkdir("a")
        sft_support.write_rows("a/chats.jsonl", [chat("q", "a")] * 8)
        run.fork(sft_support.command, run, "a", f"{flags} --dataset_name chats.jsonl", token)
        run.join_forks()
        own, name = load_file("a/trainer_output/model.safetensors"), "model.layers.2.eh_proj.weight"
        self.assertEqual(own.keys(), stored.keys())
        self.assertTrue(own[name].equal(stored[name]))
