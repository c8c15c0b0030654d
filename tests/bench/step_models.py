"""Full-size shapes for the benchmarks of the trainer transformers, and a site without a run."""

import contextlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import torch
from torch._guards import active_fake_mode
from torch._subclasses.fake_tensor import FakeTensorMode
from transformers import masking_utils

sys.path.append(str(Path(__file__).resolve().parents[2] / "worker/python"))
from diloco._model.tensors import Selection
from diloco.train import architecture, find_routers, measure, placement, site, trainer


def _shape(family: str, *sizes: int, **more: Any) -> dict[str, Any]:
    keys = ("vocab_size", "hidden_size", "num_hidden_layers", "num_attention_heads")
    keys += ("num_key_value_heads", "head_dim", "intermediate_size")
    usual = {"model_type": family, "max_position_embeddings": 8192, "tie_word_embeddings": False}
    return usual | dict(zip(keys, sizes, strict=True)) | more


_EXPERTS = {"num_experts": 128, "num_experts_per_tok": 8, "moe_intermediate_size": 768}
SHAPES = {
    "small": _shape("llama", 128000, 128, 2, 4, 2, 32, 512),
    "1b": _shape("llama", 128256, 2048, 16, 32, 8, 64, 8192, tie_word_embeddings=True),
    "8b": _shape("llama", 128256, 4096, 32, 32, 8, 128, 14336),
    "24b": _shape("llama", 131072, 5120, 40, 32, 8, 128, 32768),
    "30b-a3b": _shape("qwen3_moe", 151936, 2048, 48, 32, 4, 128, 6144, **_EXPERTS),
    "gpt-oss": _shape("gpt_oss", 201088, 2880, 24, 64, 8, 64, 2880, num_local_experts=32),
}
_STEP = {"lr": 1e-4, "beta1": 0.9, "beta2": 0.95, "eps": 1e-8, "weight_decay": 0.1, "clip": 1}


@contextlib.contextmanager
def without_values() -> Iterator[None]:
    """Makes all new tensors fake, and the model behave as with one document in each sequence."""
    with (
        active_fake_mode() or FakeTensorMode(allow_non_fake_inputs=True),
        mock.patch.object(masking_utils, "find_packed_sequence_indices", lambda _: None),
        mock.patch.object(masking_utils, "is_tracing", lambda *_: False),
        mock.patch("diloco.train.norms._is_plain", return_value=True),
        mock.patch("torch.utils.swap_tensors", lambda *_: None),
        mock.patch.object(torch.nn.Module, "_apply", _replace_tensors),
    ):
        yield


def _replace_tensors(root: Any, change: Any, recurse: bool = True) -> Any:
    """`Module._apply` swaps tensors, which the weak references to fake ones forbid."""
    new: dict[Any, Any] = {}
    for module in root.modules():
        for key, old in module._parameters.items():
            if old is not None and old.is_meta:
                with torch.no_grad():
                    module._parameters[key] = new.setdefault(old, torch.nn.Parameter(change(old)))
        for key, old in module._buffers.items():
            module._buffers[key] = None if old is None else change(old)
    return root


def describe(shape: dict[str, Any]) -> Any:
    """Returns what `config init` would write, without building any weights."""
    description = {"config": json.dumps(shape), "vocab": shape["vocab_size"], "positions": 8192}
    with without_values():
        model = site.build_model(description, None).to_empty(device="cpu")
        routers = {}
        for name, _, block in find_routers.candidates(model):
            experts, chosen = block.experts.num_experts, shape.get("num_experts_per_tok", 4)
            routers[name] = architecture.Router(
                experts=experts,
                choices=experts,
                chosen=chosen,
                gives_probabilities=False,
                bias="",
                bias_rate=0,
                loss_weight=0.01,
            )
        description |= measure.activations(model, routers)
    active = measure.active_parameters(model)
    return description | {"is_new": True, "routers": routers, "active_parameters": active}


def machine(micro_batch: int = 0, shard: str = "auto") -> placement.Machine:
    return placement.Machine("auto", 1, 1, 16 << 30, micro_batch, False, shard, False, False, "")


def started(model: Any, description: Any, own: Any, placed: Any, ranks: Any) -> trainer.Trainer:
    made = trainer.Trainer(model, description, own, placed)
    made.attach(Selection(model), ranks)
    made.run({"op": "start", "seed": "1", "orthogonalizes": False}, bytearray())
    return made


def request(rows: torch.Tensor, is_narrow: bool, number: int = 1) -> dict[str, Any]:
    step = _STEP | {"number": number, "coupled_head": False}
    sizes = {"shape": rows.shape, "tokens": rows[0].numel(), "position": number}
    return sizes | {"op": "train", "bf16": is_narrow, "z_loss": 0, "step": step}
