"""Finds the routers of a mixture of experts, and decides how each is balanced.

trial.py calls `find_routers` once for a run. A module's place makes it a candidate, and what it
returns for some tokens confirms it, so no family is named here.
"""

import math
from collections.abc import Iterator
from typing import Any

import torch
from torch import nn

from . import measure
from .architecture import Router, router_loss_factor, stacked_experts
from .routers import count_visits, read_choice

_ROUTER_NAMES = ("gate", "router")
# A new model has the rate of torchtitan, and at least the weight of Switch Transformers. A
# pretrained one learns at about a tenth of that speed, and must keep its specialists.
_NEW_BIAS_RATE = 1e-3
_PRETRAINED_BIAS_RATE = 1e-4
_MIN_NEW_LOSS_WEIGHT = 0.01
_PRETRAINED_LOSS_FACTOR = 0.001  # This is the default of transformers.
_LOSS_KEYS = ("router_aux_loss_coef", "aux_loss_coef")
_DECISIVE_BIAS = 1e4


def candidates(model: nn.Module) -> Iterator[tuple[str, nn.Module, nn.Module]]:
    """Yields the name and the module of each likely router, and the block that has its experts."""
    for name, module in model.named_modules():
        parent, _, own = name.rpartition(".")
        block = model.get_submodule(parent)
        if own in _ROUTER_NAMES and (hasattr(block, "experts") or any(stacked_experts(block))):
            yield name, module, block


def fill_tables(model: nn.Module) -> None:
    """Spreads the tokens over the experts wherever a new router looks them up in a table."""
    for _, module, block in candidates(model):
        for table in _tables(module):
            experts, (tokens, chosen) = _expert_count(module, block), table.shape
            # Neighbouring ids are about equally frequent, so they share out all experts.
            neighbours = experts // chosen
            orders = torch.rand(tokens // neighbours + 1, experts).argsort()
            table.copy_(orders[:, : neighbours * chosen].reshape(-1, chosen)[:tokens])


def find_routers(model: Any, idle: set[str], is_new: bool) -> dict[str, Router]:
    """Describes the routers by name. `idle` names the parameters that get no gradient."""
    found = {name: (module, block) for name, module, block in candidates(model)}
    biases = {name: _bias(model, name, idle) for name in found}
    outputs = _outputs_with_biases(model, biases) if found else {}
    routers = {}
    for name, output in outputs.items():
        experts, bias = _expert_count(*found[name]), biases[name]
        router = Router(
            experts=experts,
            choices=_tensor(model, bias).numel() if bias else experts,
            chosen=measure.chosen_experts(model.config) or 1,
            gives_probabilities=False,
            bias="",
            bias_rate=0,
            loss_weight=0,
        )
        try:
            scores, chosen = read_choice(output, router)
        except LookupError:
            continue
        router["chosen"] = chosen.size(1)
        is_normalised = (scores.float().sum(1) - 1).abs().max() < 0.02
        router["gives_probabilities"] = bool(is_normalised and scores.min() >= 0)
        if bias and count_visits(chosen, experts)[0, 0] == len(chosen):
            router["bias"] = bias
            router["bias_rate"] = _NEW_BIAS_RATE if is_new else _PRETRAINED_BIAS_RATE
        if not _tables(found[name][0]):
            router["loss_weight"] = _loss_weight(model, router, len(outputs), is_new)
        routers[name] = router
    return routers


def _loss_weight(model: Any, router: Router, layers: int, is_new: bool) -> float:
    # transformers averages over the layers, and its loss grows with a token's experts.
    scale = router["chosen"] / layers
    if router["bias"]:
        return router_loss_factor(model) * scale
    stated = _stated_loss(model)[1] or 0
    if is_new:
        return max(stated * scale, _MIN_NEW_LOSS_WEIGHT)
    return (stated or _PRETRAINED_LOSS_FACTOR) * scale


def _stated_loss(model: Any) -> tuple[str, float | None]:
    """Returns the configuration's key for the weight of the auxiliary loss, and its value."""
    values = {key: getattr(model.config, key, None) for key in _LOSS_KEYS}
    key = max(values, key=lambda each: -1 if values[each] is None else values[each] or 0)
    return key, values[key]


def overridden_loss(model: Any, routers: dict[str, Router], is_new: bool) -> str:
    """Says so if the run raises the weight that the configuration states, or returns ""."""
    key, stated = _stated_loss(model)
    by_loss = [each for each in routers.values() if each["loss_weight"] and not each["bias"]]
    used = max((each["loss_weight"] * len(routers) / each["chosen"] for each in by_loss), default=0)
    if stated is None or used <= stated or math.isclose(used, stated):
        return ""
    return (
        f"The model's {key} of {stated:g} would not balance its experts, so the run uses "
        f"{used:.3g}. To choose the weight yourself, set {key} in config.json to a value above "
        f"{used if is_new else 0:.3g}."
    )


def _tables(router: nn.Module) -> list[torch.Tensor]:
    return [each for each in router.buffers() if each.ndim == 2 and not each.is_floating_point()]


def _expert_count(router: nn.Module, block: nn.Module) -> int:
    experts = getattr(block, "experts", nn.Identity())
    if isinstance(experts, nn.ModuleList | nn.ModuleDict):
        return len(experts)
    stacks = [len(getattr(module, name)) for module, name in stacked_experts(experts)]
    return min(stacks or [len(each) for each in router.parameters() if each.ndim == 2] or [0])


def _tensor(model: nn.Module, name: str) -> torch.Tensor:
    owner, _, attribute = name.rpartition(".")
    tensor: torch.Tensor = getattr(model.get_submodule(owner), attribute)
    return tensor.detach()


def _bias(model: nn.Module, router: str, idle: set[str]) -> str:
    """Returns the name of a bias in or beside a router that no gradient trains, or ""."""
    parent = router.rpartition(".")[0]
    block = model.get_submodule(parent)
    untrained = idle | {name for name, _ in block.named_buffers(parent)}
    for name in block.state_dict(prefix=f"{parent}."):
        owner, _, attribute = name.rpartition(".")
        is_near = owner == parent or name.startswith(f"{router}.")
        if is_near and "bias" in attribute and name in untrained:
            return name
    return ""


@torch.no_grad()
def _outputs_with_biases(model: Any, biases: dict[str, str]) -> dict[str, Any]:
    """Returns each router's output while its bias, if that works, sends all tokens to expert 0."""
    outputs: dict[str, Any] = {}
    names = {model.get_submodule(name): name for name in biases}
    firsts = [_tensor(model, name).view(-1)[:1] for name in biases.values() if name]
    before = [first.clone() for first in firsts]

    def note(module: nn.Module, _inputs: object, output: Any) -> None:
        outputs[names[module]] = output

    hooks = [module.register_forward_hook(note) for module in names]
    for first in firsts:
        first.fill_(_DECISIVE_BIAS)
    model(input_ids=measure.some_ids(model), use_cache=False)
    for first, value in zip(firsts, before, strict=True):
        first.copy_(value)
    for hook in hooks:
        hook.remove()
    return outputs
