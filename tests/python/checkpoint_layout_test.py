"""An export of version 0 is the checkpoint that its run started from, tensor for tensor."""

import contextlib
import io
import json
import re
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import torch
import transformers
from families_test import shape_of
from mixtures_test import HASHED, INDEXED
from safetensors.torch import load_file, save_file
from support import Run, diloco
from transformers_run import LLAMA, SHAPES

from diloco._export import cuts
from diloco.train import initial

Tensors = dict[str, torch.Tensor]
REVERT = "transformers.core_model_loading.revert_weight_conversion"
TOKENS = {"pad_token_id": 0, "bos_token_id": 1, "eos_token_id": 2}
MIXTURE = LLAMA | TOKENS | {"num_experts_per_tok": 2, "moe_intermediate_size": 16}
ROUTED = MIXTURE | {
    "n_routed_experts": 4,
    "n_group": 1,
    "topk_group": 1,
    "first_k_dense_replace": 1,
}
LATENT = {"kv_lora_rank": 8, "q_lora_rank": 8, "qk_rope_head_dim": 16, "qk_nope_head_dim": 8}
LATENT |= {"v_head_dim": 8, "num_key_value_heads": 2}
MAMBA = {"mamba_num_heads": 4, "mamba_head_dim": 16, "ssm_state_size": 8, "n_groups": 1}
VISION = {"hidden_size": 16, "intermediate_size": 16, "patch_size": 4}
FAMILIES: dict[str, dict[str, Any]] = {
    "mixtral": MIXTURE | {"num_local_experts": 4},
    "glm4_moe": ROUTED,
    "deepseek_v3": ROUTED | LATENT,
    "qwen3_moe": SHAPES["qwen3-moe"],
    "gpt_oss": MIXTURE | {"num_local_experts": 4, "intermediate_size": 32},
    "granitemoe": MIXTURE | {"num_local_experts": 4},
    "nemotron_h": ROUTED | MAMBA | {"hybrid_override_pattern": "ME*", "chunk_size": 8},
    "minimax_m2": MIXTURE | {"num_local_experts": 4},
    "deepseek_v4": HASHED | TOKENS | {"index_n_heads": 2, "index_head_dim": 16},
    "glm_moe_dsa": INDEXED | TOKENS,
    "inkling2_text": shape_of("inkling2_text") | {"unpadded_vocab_size": 250},
    "inkling2_loop_text": shape_of("inkling2_loop_text") | {"unpadded_vocab_size": 250},
    "gpt2": SHAPES["gpt2"] | TOKENS,
    "gpt_neox": LLAMA,
    "gemma3": {
        "text_config": SHAPES["gemma3"],
        "vision_config": VISION
        | {"num_hidden_layers": 1, "num_attention_heads": 1, "image_size": 8},
    },
    "qwen3_5_moe": {
        "text_config": SHAPES["qwen3.5"]
        | MIXTURE
        | {
            "model_type": "qwen3_5_moe_text",
            "num_experts": 4,
            "shared_expert_intermediate_size": 8,
        },
        "vision_config": VISION | {"depth": 1, "num_heads": 1, "out_hidden_size": 32},
    },
}


def new_model(family: str) -> Any:
    config = transformers.AutoConfig.for_model(**FAMILIES[family] | {"model_type": family})
    auto: Any = transformers.AutoModelForCausalLM
    if "vision_config" in FAMILIES[family]:
        auto = transformers.AutoModelForImageTextToText
    model = auto.from_config(config, dtype=torch.bfloat16)
    for tensor in model.state_dict().values():  # Equal values would hide a confusion.
        tensor.normal_(std=0.05) if tensor.is_floating_point() else tensor.random_(4)
    return model


class Cuts(unittest.TestCase):
    def test_a_traced_cut_gives_the_functions_values_and_can_be_undone(self) -> None:
        def convert(given: Tensors) -> Tensors:
            a, b = given["a"], given["b"]
            return {
                "same": a,
                "slice": a[1].chunk(2)[1].T.contiguous(),
                "joined": torch.cat([a, b], 2),
                "interleaved": torch.stack([a, b], 2).flatten(1, 2),
                "swapped": torch.cat(a.chunk(2, 1)[::-1], 1),
                "rotary": b.view(3, 2, 2, 3, 5).transpose(2, 3).reshape(36, 5),
                "listed": a[:, [0, 3, -1]].flatten(0, 1),
                "scalar": b[2, 3, 4],
                "padded": torch.cat([a, a.new_zeros(2, 12, 5)]),
            }

        given = {name: torch.randn(3, 12, 5) for name in "ab"}
        traced = cuts.trace_cuts(convert, dict.fromkeys(given, (3, 12, 5)))
        for name, wanted in convert(given).items():
            self.assertTrue(cuts.assemble(traced[name], given).equal(wanted), name)
        self.assertEqual(len(traced["interleaved"]["parts"]), 2)
        back = torch.zeros(3, 12, 5)
        cuts.scatter(traced["rotary"], convert(given)["rotary"], "b", back)
        self.assertTrue(back.equal(given["b"]))
        with self.assertRaises(cuts.NotACutError):
            cuts.trace_cuts(lambda given: {"sum": given["a"] + 1}, {"a": (2,)})


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(mock.patch.object(initial, "avoid_gpu_kernels"))
        torch.manual_seed(0)

    def save(self, family: str) -> tuple[Path, Tensors]:
        source = self.home / family
        new_model(family).save_pretrained(source)
        stored = load_file(source / "model.safetensors")
        return source, {name: tensor.clone() for name, tensor in stored.items()}

    def export(self, source: Path, *flags: str, dtype: str = "bf16") -> tuple[Path, Tensors]:
        """Starts a run as `config init` does, and exports it at once."""
        out = source.with_name(f"{source.name}-{dtype}")
        with Run(data={"seq_len": 8}) as run:
            run.settings["model"]["trainer"] = "transformers"
            own = [f"--source={source}", f"--out={run.initial}", "--tokenizer=none", *flags]
            with contextlib.redirect_stderr(io.StringIO()) as printed:
                code = initial.main([*own, "--tokenizer-size=256"])
            self.assertEqual(code, 0, printed.getvalue())
            run.start_coordinator()
            return out, run.export("--dtype", dtype, out=str(out))

    def assert_returns(self, source: Path, stored: Tensors) -> Path:
        save_file(stored, source / "model.safetensors", {"format": "pt"})
        out, exported = self.export(source)
        torch.testing.assert_close(exported, stored, rtol=0, atol=0)
        return out


class Exports(Case):
    def test_a_mixture_keeps_its_experts_its_fp32_tensors_and_its_further_layer(self) -> None:
        source, stored = self.save("glm4_moe")
        stored["model.layers.1.mlp.gate.e_score_correction_bias"] = torch.linspace(6.98, 7.02, 4)
        stored["model.norm.weight"] = torch.randn(32)
        stored["model.layers.2.eh_proj.weight"] = torch.randn(32, 64).bfloat16()
        stored["model.layers.2.table"] = torch.arange(3)
        out = self.assert_returns(source, stored)
        wanted = transformers.AutoModelForCausalLM.from_pretrained(source, dtype=torch.float32)
        diloco.load_export(model := new_model("glm4_moe").float(), out)
        torch.testing.assert_close(model.state_dict(), wanted.state_dict(), rtol=0, atol=0)

    def test_a_routing_bias_that_transformers_rounds_keeps_its_digits(self) -> None:
        source, stored = self.save("minimax_m2")
        name = min(name for name in stored if name.endswith("correction_bias"))
        stored[name] = torch.linspace(6.98, 7.02, 4)
        self.assert_returns(source, stored)

    def test_a_new_model_is_saved_as_its_family_saves_it(self) -> None:
        source, stored = self.save("glm4_moe")
        _, exported = self.export(source, "--from-scratch")
        found, wanted = ({k: (v.shape, v.dtype) for k, v in t.items()} for t in (exported, stored))
        self.assertEqual(found, wanted)

    def test_a_layout_that_cannot_be_recorded_is_refused(self) -> None:
        def doubled(_model: Any, tensors: Tensors) -> Tensors:
            return {name: 2 * tensor for name, tensor in tensors.items()}

        source, _ = self.save("mixtral")
        model, out = new_model("mixtral"), self.home / "initial.safetensors"
        model.save_pretrained(self.home / "plain", save_original_format=False)
        self.enterContext(mock.patch(REVERT, doubled))
        for flags, advice in (([], "save_original_format"), (["--from-scratch"], "your own loop")):
            with self.assertRaisesRegex(AssertionError, f"computes new values.*{advice}"):
                self.export(source, *flags)
        self.assert_returns(self.home / "plain", model.state_dict())
        with self.assertLogs("diloco", "WARNING"):
            diloco.save_initial(model, out)


class Families(Case):
    def test_each_family_returns_as_it_came(self) -> None:
        for family in FAMILIES:
            with self.subTest(family):
                source, stored = self.save(family)
                out = self.assert_returns(source, stored)
                kind = getattr(transformers, _config(source)["architectures"][0])
                self.assertEqual(_config(out)["architectures"], [kind.__name__])
                _, report = kind.from_pretrained(out, output_loading_info=True)
                self.assertFalse(any(report.values()), report)

    def test_names_without_the_models_prefix_and_a_tied_head(self) -> None:
        source, stored = self.save("gpt2")
        stored = {name.removeprefix("transformer."): tensor for name, tensor in stored.items()}
        self.assert_returns(source, stored | {"lm_head.weight": stored["wte.weight"].clone()})

    def test_experts_that_the_checkpoint_stacks_stay_stacked(self) -> None:
        source, _ = self.save("mixtral")
        self.assert_returns(source, new_model("mixtral").state_dict())

    def test_fp8_is_dequantised(self) -> None:
        source, plain = self.save("glm4_moe")
        plain["model.layers.2.eh_proj.weight"] = torch.randn(32, 64).bfloat16()
        stored = dict(plain)
        for name in [name for name in plain if name.endswith("_proj.weight")]:
            stored[name] = (plain[name] * 4).to(torch.float8_e4m3fn)
            stored[f"{name}_scale_inv"] = torch.full([n // 16 for n in plain[name].shape], 0.25)
            plain[name] = stored[name].bfloat16() / 4
        settings = {"quant_method": "fp8", "weight_block_size": [16, 16], "fmt": "e4m3"}
        self.assert_dequantises(source, stored, settings, plain)

    def test_mxfp4_is_dequantised(self) -> None:
        source, plain = self.save("gpt_oss")
        stored = dict(plain)
        for name in [name for name in plain if name.endswith(("up_proj", "down_proj"))]:
            experts, _, rows = stored.pop(name).shape
            # Each byte holds 1 and 2, and the exponent halves them.
            stored[f"{name}_blocks"] = torch.full((experts, rows, 1, 16), 0x42, dtype=torch.uint8)
            stored[f"{name}_scales"] = torch.full((experts, rows, 1), 126, dtype=torch.uint8)
            plain[name][:, 0::2], plain[name][:, 1::2] = 0.5, 1
        self.assert_dequantises(source, stored, {"quant_method": "mxfp4"}, plain)

    def test_experts_that_a_family_dequantises_by_itself(self) -> None:
        source, plain = self.save("inkling2_loop_text")
        stored = dict(plain)
        for name in [name for name in plain if re.search(r"\.experts\.w\d+_weight$", name)]:
            stored[name] = (plain[name] * 4).to(torch.float8_e4m3fn)
            stored[f"{name}_scale"] = torch.full_like(plain[name][..., ::32], 125).byte()
            plain[name] = stored[name].bfloat16() / 4
        self.assertGreater(len(stored), len(plain))
        save_file(stored, source / "model.safetensors", {"format": "pt"})
        torch.testing.assert_close(self.export(source)[1], plain, rtol=0, atol=0)

    def assert_dequantises(
        self, source: Path, stored: Tensors, settings: dict[str, Any], plain: Tensors
    ) -> None:
        save_file(stored, source / "model.safetensors", {"format": "pt"})
        config = _config(source) | {"quantization_config": settings}
        (source / "config.json").write_text(json.dumps(config))
        out, exported = self.export(source)
        torch.testing.assert_close(exported, plain, rtol=0, atol=0)
        self.assertNotIn("quantization_config", _config(out))


def _config(directory: Path) -> Any:
    return json.loads((directory / "config.json").read_text())
