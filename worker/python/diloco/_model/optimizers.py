"""One view of the user's optimisers, through any wrappers and containers.

`Worker` and `scheduler` turn their argument into `Optimizers`, and other modules see only that.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Any

import torch
from torch.optim import Optimizer

from .._base.errors import UnusableOptimizerError

OneOrMore = Optimizer | Sequence[Optimizer]

# A group's rate, its peak, and the rate that diloco.scheduler has last written.
RATE_KEYS = ("lr", "initial_lr", "diloco_lr")

# The wrappers of these packages pass a step on, and keep no weights of their own.
_FRAMEWORKS = ("torch", "accelerate", "lightning", "lightning_fabric", "pytorch_lightning")


class Optimizers:
    """One or several optimisers, with their parameter groups and their state.

    A step of `last` is the inner step, which the worker hooks. `members` are the plain optimisers
    that hold the groups and the state.
    """

    def __init__(self, given: OneOrMore) -> None:
        outer = list(given) if isinstance(given, list | tuple) and given else [given]
        chains = [_chain(each) for each in outer]
        # Accelerate's wrapper has no hooks, and skips steps while it accumulates.
        self.last = chains[-1][-1]
        self.members = [member for chain in chains for member in _members(chain[-1])]
        # The class of the first optimiser that might write anything to the weights.
        self.custom = next(
            (
                type(each).__name__
                for each in (*self.members, *(link for chain in chains for link in chain[:-1]))
                if type(each).__module__.partition(".")[0] not in _FRAMEWORKS
            ),
            None,
        )
        self._sizes: list[int] = []

    def groups(self) -> list[dict[str, Any]]:
        return [group for member in self.members for group in member.param_groups]

    def tensors(self) -> Iterator[torch.Tensor]:
        return (tensor for group in self.groups() for tensor in group["params"])

    def last_tensors(self) -> Iterator[torch.Tensor]:
        groups = (group for member in _members(self.last) for group in member.param_groups)
        return (tensor for group in groups for tensor in group["params"])

    def state_of(self, tensor: torch.Tensor) -> dict[str, Any]:
        states = (member.state.get(tensor) for member in self.members)
        return next(filter(None, states), {})

    def learning_rate(self) -> float:
        """Returns one rate for all groups: the root mean square over the trained elements.

        The norm of Adam's step follows that mean.
        """
        groups = self.groups()
        rates = [float(group.get("lr") or 0) for group in groups]
        if min(rates) == max(rates):
            return rates[0]
        if len(self._sizes) != len(groups):
            self._sizes = [sum(map(_trained_elements, group["params"])) for group in groups]
        squares = sum(size * rate**2 for size, rate in zip(self._sizes, rates, strict=True))
        return math.sqrt(squares / max(1, sum(self._sizes)))


def _trained_elements(tensor: torch.Tensor) -> int:
    """Counts what a step changes. Master weights are trained even without requires_grad."""
    is_frozen = isinstance(tensor, torch.nn.Parameter) and not tensor.requires_grad
    return 0 if is_frozen else tensor.numel()


def _chain(optimizer: object) -> list[Optimizer]:
    """Returns the wrappers from the outside in, and then the optimiser."""
    if not isinstance(optimizer, Optimizer):
        package = type(optimizer).__module__.partition(".")[0]
        advice = f"; use diloco.{package}.Worker" if package in ("deepspeed", "megatron") else ""
        raise UnusableOptimizerError(
            f"optimizer must be a torch Optimizer, not {type(optimizer).__name__}{advice}"
        )
    inner = getattr(optimizer, "optimizer", None)
    wraps = isinstance(inner, Optimizer) and inner is not optimizer
    if not (wraps or hasattr(optimizer, "_optimizer_step_post_hooks")):
        raise UnusableOptimizerError(
            f"the steps of {type(optimizer).__name__} cannot be hooked, because it has not called "
            "Optimizer.__init__; pass the optimiser that it wraps"
        )
    return [optimizer, *_chain(inner)] if wraps else [optimizer]


def _members(optimizer: Optimizer) -> list[Optimizer]:
    """Opens a container, such as torchtitan's."""
    inner = getattr(optimizer, "optimizers", None)
    if isinstance(inner, list | tuple) and inner and all(isinstance(o, Optimizer) for o in inner):
        return list(inner)
    return [optimizer]
