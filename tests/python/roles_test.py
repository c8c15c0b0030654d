"""Which matrices of a model count as hidden, and so are flattened."""

import unittest
from unittest import mock

import torch
import transformers
from support import harness
from torch import nn
from torch.nn.utils import parametrizations, prune

from diloco._model.tensors import Selection
from diloco._worker.flatten import hidden_matrices

SMALL = {
    "hidden_size": 16,
    "intermediate_size": 32,
    "num_hidden_layers": 1,
    "num_attention_heads": 4,
    "vocab_size": 32,
    "pad_token_id": 0,
}


def hidden(model: nn.Module) -> set[str]:
    return {slot.name.removesuffix(".weight") for slot in hidden_matrices(Selection(model))}


def hidden_layers(model: nn.Module) -> set[str]:
    return {name.rpartition(".")[2] for name in hidden(model)}


def parts(**modules: nn.Module) -> nn.ModuleDict:
    return nn.ModuleDict(modules)


def body() -> nn.Sequential:
    return nn.Sequential(nn.Linear(6, 16), nn.GELU(), nn.Linear(16, 16))


class Product(nn.Module):
    def __init__(self, inputs: int, outputs: int) -> None:
        super().__init__()
        self.matrix = nn.Parameter(torch.zeros(inputs, outputs))

    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        return inputs @ self.matrix


class Offset(Product):
    def forward(self, inputs: torch.Tensor) -> torch.Tensor:
        return inputs + self.matrix


class Roles(unittest.TestCase):
    def test_heads_are_found_under_any_name_and_in_any_order(self) -> None:
        first = nn.Sequential(nn.Linear(16, 16), nn.Tanh(), nn.Linear(16, 5))
        model = parts(a=first, b=nn.Linear(16, 50), embedder=body(), c=nn.Linear(16, 2))
        self.assertEqual(hidden(model), {"a.0", "embedder.0", "embedder.2"})
        self.assertEqual(hidden(nn.DataParallel(model)), hidden(model))

    def test_a_sequential_shows_which_layer_comes_last(self) -> None:
        model = nn.Sequential(nn.Linear(4, 10), nn.GLU(), nn.Linear(5, 4))
        self.assertEqual(hidden(model), {"0"})

    def test_a_head_may_be_as_wide_as_a_hidden_layer(self) -> None:
        block = nn.Sequential(nn.Linear(6, 16), nn.GELU(), nn.Linear(16, 6))
        model = parts(out=nn.Linear(6, 16), table=nn.Embedding(16, 6), body=block)
        self.assertEqual(hidden(model), {"body.0", "body.2"})

    def test_a_matrix_that_is_tied_to_a_table_is_one(self) -> None:
        model = nn.Sequential(nn.Linear(8, 8), nn.Linear(8, 3), nn.Embedding(8, 8))
        model[2].weight = model[0].weight
        self.assertEqual(hidden(model), set())

    def test_a_router_has_an_output_for_each_expert(self) -> None:
        experts = nn.ModuleList(nn.Linear(4, 4) for _ in range(4))
        model = nn.Sequential(parts(pick=nn.Linear(4, 4), experts=experts), nn.Linear(4, 2))
        self.assertEqual(hidden(model), {f"0.experts.{number}" for number in range(4)})

    def test_low_rank_factors_bypass_a_frozen_layer(self) -> None:
        layer = parts(base=nn.Linear(8, 8), down=nn.Linear(8, 2), up=nn.Linear(2, 8))
        self.assertEqual(hidden(layer), {"base", "down", "up"})
        layer.base.requires_grad_(False)
        self.assertEqual(hidden(layer), set())

    def test_a_custom_module_counts_if_it_multiplies(self) -> None:
        model = nn.Sequential(Offset(8, 8), Product(8, 12), Product(12, 3))
        self.assertEqual(hidden(model), {"1.matrix"})

    def test_torch_s_own_layers(self) -> None:
        model = parts(rnn=nn.GRU(4, 8), mix=nn.MultiheadAttention(8, 2), out=nn.Linear(8, 3))
        expected = {"weight_ih_l0", "weight_hh_l0", "in_proj_weight", "out_proj"}
        self.assertEqual(hidden_layers(model), expected)
        model = nn.Sequential(*body(), nn.Linear(16, 2))
        prune.identity(model[0], "weight")
        parametrizations.weight_norm(model[2])
        self.assertEqual(hidden(model), {"0.weight_orig", "2.parametrizations.weight.original1"})

    def test_a_layer_is_not_inspected_again_for_each_of_its_siblings(self) -> None:
        def inspections(layers: int) -> int:
            model = nn.Sequential(*(nn.Linear(4, 4) for _ in range(layers)))
            with mock.patch.object(model[0], "parameters", wraps=model[0].parameters) as asked:
                self.assertEqual(len(hidden(model)), layers - 1)
            return asked.call_count

        self.assertEqual(inspections(40), inspections(4))

    def test_transformers_models(self) -> None:
        attention = {"q_proj", "k_proj", "v_proj", "o_proj"}
        grouped = {"num_key_value_heads": 2}
        cases = {
            "llama": (grouped, attention | {"gate_proj", "up_proj", "down_proj"}),
            "phi3": (grouped, {"qkv_proj", "o_proj", "gate_up_proj", "down_proj"}),
            "gpt2": ({}, {"c_attn", "c_proj", "c_fc"}),
            "gpt_oss": (grouped | {"num_local_experts": 16, "head_dim": 4}, attention),
            "bert": ({"tie_word_embeddings": False}, {"query", "key", "value", "dense"}),
        }
        for family, (more, expected) in cases.items():
            with self.subTest(family):
                config = transformers.AutoConfig.for_model(family, **SMALL, **more)
                model = transformers.AutoModelForCausalLM.from_config(config)
                self.assertEqual(hidden_layers(parts(embedder=model)), expected)


if __name__ == "__main__":
    harness.main()
