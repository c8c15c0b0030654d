"""In every causal family of transformers, each parameter learns or is frozen, or init refuses.

The test prints each family's outcome, and the counts. FAMILIES=llama,gpt2 selects some.
"""

import contextlib
import json
import os
import re
import unittest
from collections import Counter
from typing import Any
from unittest import mock

import torch
import train_test
import transformers
from safetensors import safe_open
from transformers.models.auto.modeling_auto import MODEL_FOR_CAUSAL_LM_MAPPING_NAMES

from diloco.train import architecture, initial, trainer

LAYERS = 4
MAX_PARAMETERS = 8_000_000
DEPTH = r"(num_(hidden_|decoder_)?layers|n_layers?|(de|en)coder_layers|num_blocks)"
# The first pattern that matches a key of a default configuration gives its small value.
SIZES = {
    DEPTH: LAYERS,
    r"vocab_size": 256,
    r"(pad|bos|eos|sep|decoder_start)_token_id|pad_index": 1,
    r"n_shared_experts": 1,
    r"first_k_dense_replace|num_dense_layers|n_groups?|topk_group|mamba_n_groups": 1,
    r"num_kv_shared_layers|num_nextn_predict_layers": 0,
    r"num_experts_per_tok(en)?|top_k_experts|moe_(top_?)?k|zero_expert_num|o_groups": 2,
    r"(moe_)?num_(local_|routed_)?experts|n_routed_experts": 4,
    r"mamba_(n|num)_heads|n_mamba_heads": 4,
    r".*(heads|n_head|num_query_groups)": 2,
    r"qk_(rope|nope)_head_dim|rotary_dim|.*(state_size|d_state|chunk_size)|index_topk": 8,
    r".*(head_dim|d_head|head_size|kv_channels|_rank|per_layer_input)": 16,
    r".*(hidden_size|intermediate_size.*|ffn_dim|_inner|embed_dim|embedding_(size|dim))": 32,
    r"d_model|n_embd|d_ff|dff|emb_dim|lru_width|word_embed_proj_dim|d_embed": 32,
    r"adapter_(in_dim|out_dim|input_size)|hidden_size_global": 32,
    r"mamba_d_ssm": 64,
    r"ngram_vocab_size.*": 64,
}
# These families need more than the rule, or have an optional mixture.
_INDEXER = {"indexer_kv_heads": 1, "indexer_n_heads": 2, "indexer_head_dim": 16}
_INDEXER |= {"indexer_budget": 8, "indexer_compress_ratio": 2}
_GEMMA = {"enable_moe_block": True, "num_experts": 4, "top_k_experts": 2}
_ASSISTANT = {"hidden_size_per_layer_input": 0, "vocab_size_per_layer_input": 0}
_ASSISTANT |= {"num_hidden_layers": LAYERS, "num_kv_shared_layers": LAYERS}
CHANGES: dict[str, dict[str, Any]] = {
    "bailing_hybrid": {"num_expert_group": 1},
    "blt": {"encoder_hash_byte_group_vocab": 64},
    "cohere_compass_text": {"rope_parameters": {"full_attention": {"rope_theta": 1e4}}},
    "dbrx": {"attn_config": {"kv_n_heads": 1, "rope_theta": 1e4, "clip_qkv": 8}},
    "dory": {"n_input_layers": 2, "n_recurrent_layers": None, "n_output_layers": 0},
    "gemma4_text": _GEMMA | {"moe_intermediate_size": 16},
    "gemma4_assistant": _ASSISTANT,
    "gemma4_unified_assistant": _ASSISTANT,
    "kolibri1_1": {"index_layers": None, "index_num_heads": 1},
    "lfm2_moe": {"layer_types": ["conv", "full_attention"] * 2},
    "mamba2": {"num_heads": 4},
    "mimo_v2_flash": {"num_key_value_heads": 1},
    "reformer": {"axial_pos_embds": False, "attn_layers": ["local"]},
    "xlm": {"causal": True},
    "xmod": {"default_language": "en_XX"},
    "zamba": {"attention_hidden_size": 64, "attention_head_dim": 32},
    "zamba2": {
        "attention_hidden_size": 64,
        "mamba_headdim": 16,
        "layers_block_type": ["hybrid"] * LAYERS,
        "hybrid_layer_ids": list(range(LAYERS)),
    },
    "zaya": {"num_experts_per_tok": 1},
    **dict.fromkeys(("qwen4", "qwen4_exp", "qwen4_moe"), _INDEXER),
    **dict.fromkeys(("qwen4_text", "qwen4_exp_text", "qwen4_moe_text"), _INDEXER),
}
# A default configuration may leave these without a value.
REQUIRED = r"head_dim|num_key_value_heads|num_experts_per_tok|n_(routed|shared)_experts"


def shrunk(values: dict[str, Any]) -> dict[str, Any]:
    """Returns a tiny shape with each kind of layer that a default configuration has."""
    depth = next((n for key, n in values.items() if re.fullmatch(DEPTH, key)), None)
    small: dict[str, Any] = {}
    for key, value in values.items():
        size = next((n for pattern, n in SIZES.items() if re.fullmatch(pattern, key)), None)
        if key == "per_layer_config" and value:
            value = {layer: shrunk(own) for layer, own in value.items() if int(layer) < LAYERS}
        elif value is None and re.fullmatch(REQUIRED, key):
            value = size
        elif isinstance(value, dict):
            value = shrunk(value)
        elif isinstance(value, list) and len(value) == depth:
            kinds = [each for i, each in enumerate(value) if each not in value[:i]]
            value = (kinds + kinds[-1:] * LAYERS)[:LAYERS]
            value = value if size is None else [size] * LAYERS
        elif size is not None and type(value) is int and value > 0:
            value = size
        small[key] = value
    if "is_decoder" in small:
        small |= {"is_decoder": True}
    if small.get("qk_rope_head_dim"):
        small |= {key: 8 for key in ("head_dim",) if values.get(key) == values["qk_rope_head_dim"]}
    return small


def shape_of(family: str) -> dict[str, Any]:
    # The defaults of Gemma's assistant fail its own checks.
    given = {"text_config": dict(_ASSISTANT)} if family == "gemma4_assistant" else {}
    config = transformers.AutoConfig.for_model(family, **given)
    shape = shrunk(json.loads(config.to_json_string(use_diff=False)))
    (shape.get("text_config") or shape).update(CHANGES.get(family, {}))
    return shape


class Sweep(train_test.TrainerCase):
    def outcome(self, family: str) -> tuple[str, str]:
        shape = shape_of(family)
        with (
            contextlib.suppress(architecture.UsageError),
            architecture.configuration(shape) as config,
            torch.device("meta"),
        ):
            model = architecture.build(initial._language_model(config, self.source), False)
            self.assertLessEqual(model.num_parameters(), MAX_PARAMETERS)
        code, printed = self.init("--from-scratch", "--tokenizer=own", shape=shape)
        if code:
            reason = printed.splitlines()[-1].replace(str(self.source), "")
            self.assertNotIn("cannot build or run", reason)  # An invalid shape judges nothing.
            return "refused", reason
        file = safe_open(self.home / "initial.safetensors", "pt")
        description = json.loads(file.metadata()["diloco.file.trainer.json"])
        weights = {name: file.get_tensor(name).clone() for name in file.keys()}
        made, model = self.site(description, weights, recompute=True)
        routers = description["routers"].values()
        biases = {each["bias"]: model.get_buffer(each["bias"]) for each in routers if each["bias"]}
        tensors = dict(model.named_parameters()) | biases
        before = {name: values.detach().clone() for name, values in tensors.items()}
        same = [name for name, values in tensors.items() if values.numel()]
        for number in (1, 2, 3):
            step = {"number": number, "position": number, "lr": 1e-2, "weight_decay": 0}
            reply = self.step(made, bf16=number == 3, **step)
            self.assertIsNotNone(reply["loss_sum"])
            # A routing bias moves by signs, so later steps may cancel the first exactly.
            same = [name for name in same if tensors[name].equal(before[name])]
        self.assertEqual(sorted(same), description["frozen"])
        self.assertTrue(all(each["bias"] or each["loss_weight"] for each in routers))
        kind = "learns, balanced by " + ("bias" if biases else "loss") if routers else "learns"
        return kind, f"frozen: {', '.join(same)}" if same else ""

    def test_every_family(self) -> None:
        self.enterContext(mock.patch.object(trainer, "has_bf16", return_value=True))
        chosen = os.environ.get("FAMILIES")
        counts: Counter[str] = Counter()
        for family in chosen.split(",") if chosen else MODEL_FOR_CAUSAL_LM_MAPPING_NAMES:
            with self.subTest(family):
                kind, detail = self.outcome(family)
                counts[kind] += 1
                print(f"{family}: {kind}. {' '.join(detail.split())[:230]}", flush=True)
        print(dict(counts))


if __name__ == "__main__":
    unittest.main()
