"""Finds out what the coordinator must know of a model, by running it on a few tokens.

initial.py stores the results in trainer.json. They serve to estimate memory, to choose the context
length, and to decide whether documents can be masked.
"""

import contextlib
import copy
import functools
from collections.abc import Collection
from typing import Any

import torch
from torch import nn
from torch.utils.checkpoint import checkpoint

from .architecture import blocks_of, skeleton, stacked_experts
from .attention import chunk_eager_attention
from .loss import deferred_logits
from .norms import fused_forwards
from .routers import take_over
from .weights import narrow_parameters, replaced

_TOKENS = 64
# No dimension of a model is likely to have this size, and recurrent layers pad it only a little.
_ODD_TOKENS = 250
_UNLIMITED_POSITIONS = 1 << 20
_CHOSEN_EXPERTS = (
    *("num_experts_per_tok", "num_experts_per_token", "experts_per_token", "top_k_experts"),
    *("moe_topk", "moe_top_k", "moe_k", "num_selected_experts"),
)


def positions(config: Any) -> int:
    """Returns the longest sequence that the configuration allows."""
    stated = (getattr(config, key, None) for key in ("max_position_embeddings", "max_seq_len"))
    return min(next((n for n in stated if n and n > 0), _UNLIMITED_POSITIONS), 1 << 24)


def context_key(model: Any, runs_code: bool) -> str:
    """Returns the key that states the context, unless a tensor's shape depends on that."""
    config = copy.deepcopy(model.config)
    key: str = config.attribute_map.get("max_position_embeddings", "max_position_embeddings")
    if not config.to_dict().get(key):
        return ""
    setattr(config, key, positions(config) // 2)
    before, after = (
        {name: tensor.shape for name, tensor in each.state_dict().items()}
        for each in (model, skeleton(config, runs_code))
    )
    return key if before == after else ""


def chosen_experts(config: Any) -> int:
    """Returns the number of experts that a token visits in a layer, or 0 if none is stated."""
    owners = (config, getattr(config, "ffn_config", None))
    counts = (getattr(owner, key, None) for owner in owners for key in _CHOSEN_EXPERTS)
    return next((n for n in counts if isinstance(n, int)), 0)


def active_parameters(model: Any) -> int:
    """Counts the parameters without those of the experts that a token does not visit."""
    total = sum(each.numel() for each in model.parameters())
    if not (chosen := chosen_experts(model.config)):
        return int(total)
    stacks = [getattr(module, name) for module, name in stacked_experts(model)]
    groups = [(len(stack), stack.numel()) for stack in stacks] + [
        (len(module), sum(each.numel() for each in module.parameters()))
        for name, module in model.named_modules()
        if isinstance(module, nn.ModuleList) and name.endswith(".experts")
    ]
    return int(total - sum(size * max(0, count - chosen) // count for count, size in groups))


def activations(model: Any, routers: Collection[str]) -> dict[str, int]:
    """Returns the entries of trainer.json for what a token keeps for the backward pass in bf16.

    `activation_bytes` is 0 for a family that fails with its layers' weights in bf16.
    """
    # Some families need a multiple of their chunk's length.
    for length in (min(_ODD_TOKENS, positions(model.config) - 2), _TOKENS):
        with contextlib.suppress(RuntimeError, ValueError):
            return _kept(model, routers, length, with_layers=True)
        with contextlib.suppress(RuntimeError, ValueError):
            return _kept(model, routers, length, with_layers=False) | {"activation_bytes": 0}
    return _kept(model, routers, _TOKENS, None) | {"activation_bytes": 0}


def _kept(
    model: Any, routers: Collection[str], tokens: int, with_layers: bool | None
) -> dict[str, int]:
    """Runs the model as a site does, or in fp32 for None. All its weights share a few zeros."""
    is_narrow = with_layers is not None
    narrow = narrow_parameters(model, routers, bool(with_layers)) if is_narrow else set()
    copies: dict[nn.Parameter, nn.Parameter] = {}
    wide = set(model.parameters()) - narrow
    for dtype, group in ((torch.bfloat16, narrow), (torch.float32, wide)):
        zeros = torch.zeros(max((each.numel() for each in group), default=0), dtype=dtype)
        copies |= {each: nn.Parameter(zeros[: each.numel()].view(each.shape)) for each in group}
    weights = {each.untyped_storage()._cdata for each in copies.values()}
    shapes = [sorted(shape) for shape in {each.shape for each in copies}]
    ids = some_ids(model, tokens)
    length = ids.numel()
    saved: dict[int, tuple[torch.Tensor, bool]] = {}

    def note(tensor: torch.Tensor) -> None:
        whole = tensor if tensor._base is None else tensor._base
        lengths = max(sum(n in (length, length + 1) for n in t.shape) for t in (tensor, whole))
        is_cast_weight = not with_layers and not lengths and sorted(tensor.shape) in shapes
        if (address := tensor.untyped_storage()._cdata) not in weights and not is_cast_weight:
            saved[address] = (tensor.detach(), lengths > 1)

    chunk_eager_attention(model)
    with (
        contextlib.ExitStack() as stack,
        replaced(model, copies),
        deferred_logits(model),
        torch.autocast("cpu", torch.bfloat16, is_narrow),
        torch.autograd.graph.saved_tensors_hooks(note, lambda nothing: nothing),
    ):
        for norm, forward in fused_forwards(model).items():  # A GPU's kernel keeps only the input.
            vars(norm)["forward"] = functools.partial(checkpoint, forward, use_reentrant=False)
            stack.callback(delattr, norm, "forward")
        for router in map(model.get_submodule, routers):
            take_over(router, ids.device)
            stack.callback(delattr, router, "forward")
            stack.callback(delattr, router, "routed")
        model(input_ids=ids, use_cache=False)
    sizes = [(t.untyped_storage().nbytes(), t.itemsize, square) for t, square in saved.values()]
    values = sum(size // item for size, item, square in sizes if not square) // length
    blocks = len(blocks_of(model)) if model.supports_gradient_checkpointing else 0
    inputs = blocks * model.get_input_embeddings().weight.shape[1]
    return {
        "activations": values,
        "recomputed_activations": min(values, values // max(1, blocks) + inputs),
        "activation_bytes": sum(size for size, _, square in sizes if not square) // length,
        "score_bytes": sum(size for size, _, square in sizes if square) // length**2,
    }


def is_causal(model: Any) -> bool:
    """Whether no prediction depends on a later token."""
    return not _halves_meet(model, of_second=False)


def separates_documents(model: Any) -> bool:
    """Whether a document is blind to the one before it, if its positions begin anew."""
    half = some_ids(model).numel() // 2
    restarted = torch.arange(half).repeat(1, 2)
    try:
        is_blind = not _halves_meet(model, of_second=True, position_ids=restarted)
    except (TypeError, ValueError):  # The model takes no positions.
        return False
    # A layer that begins at zero would hide a dependence.
    return is_blind and _halves_meet(model, of_second=True)


def some_ids(model: Any, max_length: int = _TOKENS) -> torch.Tensor:
    length = min(max_length, positions(model.config)) // 2 * 2
    return torch.randint(len(model.get_input_embeddings().weight), (1, length))


def _halves_meet(model: Any, of_second: bool, **inputs: torch.Tensor) -> bool:
    """Whether the logits of one half of a sequence have a gradient in the other half's tokens."""
    leaves: list[torch.Tensor] = []

    def cut(_module: nn.Module, _inputs: object, output: torch.Tensor) -> torch.Tensor:
        leaves.append(output.detach().requires_grad_())
        return leaves[-1].clone()

    with model.get_input_embeddings().register_forward_hook(cut):
        logits = model(input_ids=some_ids(model), use_cache=False, **inputs).logits
    half, other_half = (1, 0) if of_second else (0, 1)
    own = logits[0].chunk(2)[half]
    (gradient,) = torch.autograd.grad(own.float().logsumexp(-1).sum(), leaves[:1])
    return bool(gradient.flatten(0, -2).chunk(2)[other_half].any())
