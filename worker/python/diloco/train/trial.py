"""Judges a model by the outcome of a trial step, for `dilococtl config init`.

initial.py calls `examine`, which repairs or freezes the parts that would not learn, and refuses a
new model of which a part would stay random.
"""

import contextlib
import re
import sys
from collections.abc import Callable, Iterator
from typing import Any

import torch
from torch import nn
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_leaves
from torch.utils.weak import WeakIdKeyDictionary

from .._export.pretrained import _MOST_FROZEN_BYTES
from .._model.tensors import listed_names
from . import measure
from .architecture import Router, UsageError, set_roles
from .find_routers import candidates, fill_tables, find_routers, overridden_loss

# Some parts, such as those that compress the context, act only on longer sequences.
_TRIAL_LENGTHS = (64, 512)
_MAX_SPARE_ROWS = 1024  # A table may have some rows for padding or for prompts.
_VOCABULARY_KEYS = ("vocab_size", "unpadded_vocab_size")
_OWN_LOOP = "train it with your own loop (docs/python.md)"


def resize_vocabulary(config: Any, size: int) -> None:
    """Sets the size of every table of tokens in a new model's configuration."""
    old = config.vocab_size
    for key, value in config.to_dict().items():
        is_size = key.startswith(_VOCABULARY_KEYS) or (key.endswith("vocab_size") and value == old)
        if is_size and isinstance(value, int) and value > 0:
            setattr(config, key, size)
    config.vocab_size = size


def examine(
    model: Any, is_new: bool, build_another: Callable[[], Any]
) -> tuple[dict[str, Router], list[str]]:
    """Returns the routers and the names of the frozen parameters, and gives both their roles."""
    if is_new:
        fill_tables(model)
        _check_token_tables(model)
    with _without_layerdrop(model):
        idle = _idle_parameters(model, is_new)
        routers = find_routers(model, idle, is_new)
        frozen = sorted(idle - {router["bias"] for router in routers.values()})
        _check_balanced(model, routers, is_new)
        if is_new and frozen:
            _check_nothing_stays_random(model, frozen, build_another)
    if sum(model.get_parameter(name).nbytes for name in frozen) > _MOST_FROZEN_BYTES:
        raise UsageError(
            f"{_parts(frozen)} would be frozen, but a run carries at most "
            f"{_MOST_FROZEN_BYTES >> 30} GiB of such weights; {_OWN_LOOP}"
        )
    set_roles(model, routers, frozen)
    if frozen:
        model._keys_to_ignore_on_save = None  # The sites need even those that a checkpoint omits.
        print(f"The run freezes {_parts(frozen)}, which no gradient reaches.", file=sys.stderr)
    if routers:
        print(_balancing(routers), file=sys.stderr)
    if note := overridden_loss(model, routers, is_new):
        print(note, file=sys.stderr)
    return routers, frozen


def _idle_parameters(model: Any, is_new: bool) -> set[str]:
    """Names the parameters that get no gradient in a trial step."""
    names = {parameter: name for name, parameter in model.named_parameters() if parameter.numel()}
    idle = set(names.values()) - _separate_experts(model)

    def note(parameter: torch.Tensor) -> None:
        assert parameter.grad is not None
        # In a pretrained model, a saturated unit may give exactly 0 for these tokens.
        if not is_new or parameter.grad.any():
            idle.discard(names[parameter])
        parameter.grad = None  # The gradients would double the memory.

    with contextlib.ExitStack() as stack:
        for parameter in names:
            stack.enter_context(parameter.register_post_accumulate_grad_hook(note))
            if is_new and not parameter.any():  # It would hide the gradients of earlier layers.
                stack.callback(parameter.detach().normal_(std=0.02).zero_)
        for length in _TRIAL_LENGTHS:
            logits = model(input_ids=measure.some_ids(model, length), use_cache=False).logits
            logits = logits.flatten(0, 1).float()
            targets = torch.randint(logits.size(1), (len(logits),))
            nn.functional.cross_entropy(logits, targets).backward()  # type: ignore[no-untyped-call]
            if not idle:
                break
    return idle


def _separate_experts(model: nn.Module) -> set[str]:
    """Names the separate experts, which may have had no tokens, and get some once balanced."""
    lists = [getattr(block, "experts", None) for _, _, block in candidates(model)]
    separate = [each for each in lists if isinstance(each, nn.ModuleList | nn.ModuleDict)]
    parameters = {parameter for each in separate for parameter in each.parameters()}
    return {name for name, parameter in model.named_parameters() if parameter in parameters}


@contextlib.contextmanager
def _without_layerdrop(model: Any) -> Iterator[None]:
    rates = {each: each.layerdrop for each in model.modules() if getattr(each, "layerdrop", 0)}
    for module in rates:
        module.layerdrop = 0
    yield
    for module, rate in rates.items():
        module.layerdrop = rate


@torch.no_grad()
def _check_token_tables(model: Any) -> None:
    """Refuses a table that is indexed by tokens, but has many more rows than the vocabulary."""
    ids, vocab = measure.some_ids(model), model.config.vocab_size
    names = {module: name for name, module in model.named_modules()}
    large = [
        module
        for module in names
        if isinstance(module, nn.Embedding) and module.num_embeddings > vocab + _MAX_SPARE_ROWS
    ]

    def check(table: nn.Embedding, inputs: tuple[Any, ...]) -> None:
        if inputs and isinstance(inputs[0], torch.Tensor) and inputs[0].equal(ids):
            rows = table.num_embeddings
            keys = [key for key, value in model.config.to_dict().items() if value == rows]
            raise UsageError(
                f"{names[table]} has {rows} rows for {vocab} tokens, so the others would stay "
                f"random; set {' or '.join(keys) or 'its size'} to {vocab} in config.json"
            )

    with contextlib.ExitStack() as stack:
        for table in large:
            stack.enter_context(table.register_forward_pre_hook(check))
        if large:
            model(input_ids=ids, use_cache=False)


def _check_balanced(model: Any, routers: dict[str, Router], is_new: bool) -> None:
    """A pretrained router has learnt to spread its tokens, so only a new one is refused."""
    unread = [name for name, _, _ in candidates(model) if name not in routers]
    is_mixture = measure.active_parameters(model) < model.num_parameters()
    if not unread and (routers or not is_mixture):
        return
    reason = f"{_parts(unread) or 'their router'} returns no score for each"
    if is_new:
        raise UsageError(
            f"the experts cannot be balanced, because {reason}, so some would stay random; start "
            f"from a pretrained model, or {_OWN_LOOP}"
        )
    print(f"The run neither balances nor counts some experts, because {reason}.", file=sys.stderr)


class _Influence(TorchFunctionMode):
    """Follows some parameters through a forward pass, also where no gradient could.

    `sources` names those that each tensor was computed from. `deciding` names those that have led
    to integers, as an indexer's scores lead to the tokens that attention reads.
    """

    def __init__(self, parameters: dict[str, torch.Tensor]) -> None:
        super().__init__()
        self.sources: Any = WeakIdKeyDictionary({p: {name} for name, p in parameters.items()})
        self.deciding: set[str] = set()

    def __torch_function__(
        self, function: Any, _types: Any, arguments: Any = (), named: Any = None
    ) -> Any:
        result = function(*arguments, **named or {})
        names = {n for each in _tensors((arguments, named)) for n in self.sources.get(each, ())}
        written = arguments[0] if function is torch.Tensor.__setitem__ else result
        for tensor in _tensors(written) if names else ():
            self.sources[tensor] = names
            if not tensor.is_floating_point():
                self.deciding |= names
        return result


def _tensors(tree: Any) -> list[torch.Tensor]:
    return [each for each in tree_leaves(tree) if isinstance(each, torch.Tensor)]


@torch.no_grad()
def _check_nothing_stays_random(
    model: Any, frozen: list[str], build_another: Callable[[], Any]
) -> None:
    """A frozen parameter is harmless if it has no influence, or is the same in every new model."""
    with _Influence({name: model.get_parameter(name) for name in frozen}) as influence:
        logits = model(
            input_ids=measure.some_ids(model, _TRIAL_LENGTHS[-1]), use_cache=False
        ).logits
    if not (used := sorted(influence.deciding.union(influence.sources.get(logits, ())))):
        return
    other = build_another()
    random = [n for n in used if not model.get_parameter(n).equal(other.get_parameter(n))]
    if random:
        raise UsageError(
            f"the model computes with {_parts(random)}, which no gradient reaches, so a new model "
            "would keep random values there. Start from a pretrained model, without "
            f"--from-scratch; remove that part in config.json; or {_OWN_LOOP}"
        )


def _parts(names: list[str]) -> str:
    """Lists names, with one entry for all layers."""
    return listed_names(list(dict.fromkeys(re.sub(r"\.\d+\.", ".*.", name) for name in names)))


def _balancing(routers: dict[str, Router]) -> str:
    rate = max(router["bias_rate"] for router in routers.values())
    weight = max(router["loss_weight"] for router in routers.values())
    means = [f"a routing bias that moves by at least {rate:g} a step"] if rate else []
    means += [f"an auxiliary loss of weight {weight:.3g} in each layer"] if weight else []
    return f"The run balances the experts with {' and '.join(means) or 'fixed tables of tokens'}."
