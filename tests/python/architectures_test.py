"""Tiny models of many families make two fast rounds, and their exports are the worker's model."""

import unittest
from typing import Any

import timm
import torch
import transformers
from support import Run, diloco

LAYERS = {"hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 2}
LAYERS |= {"num_attention_heads": 2}
WORDS = {"vocab_size": 64, "pad_token_id": 0, "bos_token_id": 1, "eos_token_id": 2}
DECODER = LAYERS | WORDS | {"num_key_value_heads": 2, "head_dim": 16}
EXPERTS = DECODER | {"num_experts_per_tok": 2, "moe_intermediate_size": 16}
BOTH = WORDS | {"d_model": 32, "decoder_start_token_id": 1}
for side in ("encoder", "decoder"):
    BOTH |= {f"{side}_layers": 1, f"{side}_attention_heads": 2, f"{side}_ffn_dim": 32}
WAVES = LAYERS | {"conv_dim": (8, 8), "conv_stride": (4, 4), "conv_kernel": (8, 8)}
PATCHES = LAYERS | {"image_size": 32, "patch_size": 8}
STAGES = {"hidden_sizes": [8, 8], "depths": [1, 1]}
TRANSFORMERS: dict[str, dict[str, Any]] = {
    **dict.fromkeys(("llama", "mistral", "qwen2", "qwen3", "gemma2", "phi3", "olmo2"), DECODER),
    **dict.fromkeys(("gpt2", "gpt_neox", "bert", "roberta"), LAYERS | WORDS),
    **dict.fromkeys(("mixtral", "gpt_oss"), EXPERTS | {"num_local_experts": 4}),
    **dict.fromkeys(("qwen3_moe", "olmoe", "afmoe"), EXPERTS | {"num_experts": 4}),
    **dict.fromkeys(("wav2vec2", "hubert"), WAVES),
    **dict.fromkeys(("vit", "dinov2"), PATCHES),
    "mamba": WORDS | {"hidden_size": 16, "num_hidden_layers": 1},
    "bart": BOTH,
    "whisper": BOTH | {"num_mel_bins": 8, "max_source_positions": 8},
    "convnext": STAGES | {"num_stages": 2},
}
TIMM = {
    "test_resnet": {},
    "test_efficientnet": {},
    "test_nfnet": {},
    "test_vit": {"img_size": 32},
}


def output(model: Any, seed: int) -> torch.Tensor:
    torch.manual_seed(seed)
    ids, pixels = torch.randint(3, 64, (2, 8)), torch.randn(2, 3, 32, 32)
    if not isinstance(model, transformers.PreTrainedModel):
        return model(pixels)
    inputs = {"input_ids": ids, "pixel_values": pixels, "input_values": torch.randn(2, 800)}
    inputs["input_features"] = torch.randn(2, 8, 16)
    more = {"decoder_input_ids": ids} if model.config.is_encoder_decoder else {}
    return model(inputs[model.main_input_name], **more)[0]


class Architectures(unittest.TestCase):
    def train(self, run: Run, model: Any) -> torch.Tensor:
        """Returns the final model's output."""
        diloco.save_initial(model, run.initial)
        run.start_coordinator()
        before, optimizer = output(model.eval(), 0), torch.optim.AdamW(model.parameters())
        with run.worker(model.train(), optimizer) as worker:
            for seed in worker.batches(range(100)):
                found = output(model, seed)
                (found - torch.randn_like(found)).square().mean().backward()
                optimizer.step()
                optimizer.zero_grad()
        self.assertTrue(worker.finished)
        self.assertEqual(worker.entries.keys(), model.state_dict().keys())
        self.assertFalse((after := output(model.eval(), 0)).equal(before))
        return after

    def new_run(self) -> Run:
        return Run(rounds=2, sync={"transfer": "fast"})

    def test_transformers(self) -> None:
        for name, sizes in TRANSFORMERS.items():
            with self.subTest(name), self.new_run() as run:
                config = transformers.AutoConfig.for_model(name, **sizes)
                auto = "AutoModelForCausalLM" if "head_dim" in sizes else "AutoModel"
                model = getattr(transformers, auto).from_config(config)
                wanted = self.train(run, model)
                run.export()
                loaded, report = model.from_pretrained(run.path("export"), output_loading_info=True)
                self.assertFalse(any(report.values()), report)
                torch.testing.assert_close(output(loaded, 0), wanted)

    def test_a_routing_table_of_integers(self) -> None:
        sizes = EXPERTS | {"num_key_value_heads": 1, "n_routed_experts": 4, "o_groups": 2}
        sizes |= {"q_lora_rank": 8, "o_lora_rank": 8}
        model = transformers.DeepseekV4ForCausalLM(transformers.DeepseekV4Config(**sizes))
        for layer in model.model.layers:
            layer.mlp.gate.tid2eid.random_(4)
        with self.new_run() as run:
            wanted = self.train(run, model)
            run.export()
            loaded, report = model.from_pretrained(run.path("export"), output_loading_info=True)
            self.assertFalse(any(report.values()), report)
            torch.testing.assert_close(output(loaded, 0), wanted)

    def test_timm(self) -> None:
        for name, sizes in TIMM.items():
            with self.subTest(name), self.new_run() as run:
                model, loaded = (timm.create_model(name, num_classes=4, **sizes) for _ in range(2))
                wanted = self.train(run, model)
                loaded.load_state_dict(run.export())
                torch.testing.assert_close(output(loaded.eval(), 0), wanted)
