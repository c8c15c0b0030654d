"""Balances the experts of a mixture, and measures their load.

trial.py finds the routers once, and trainer.json describes each as a `Router`. On every rank, the
`Trainer` has one `Balancer`, which watches them.
"""

import contextlib
import types
from collections.abc import Iterator
from typing import Any

import torch
import torch.distributed as dist
from torch import nn

from .._base.bridge import Message
from .architecture import Router

_LOAD_DECAY = 0.9  # The reported load covers about ten steps.
_IDLE_LOAD = 0.1  # An expert is idle if it gets less than this part of an even share.
_COLLAPSED_STEPS = 100  # A new model's routers are uneven at first, and then recover.


def read_choice(output: Any, router: Router) -> tuple[torch.Tensor, torch.Tensor]:
    """Returns each token's scores and the experts that it visits, from a router's output.

    Families order their outputs differently, so the shapes tell them apart. A visit to no expert,
    such as one that skips the layer, has the number `router["experts"]`.

    Raises:
        LookupError: The output has no score for each expert.
    """
    tensors = [
        each.flatten(0, -2)
        for each in (output if isinstance(output, tuple) else [output])
        if isinstance(each, torch.Tensor) and each.ndim > 1
    ]
    floats = [each for each in tensors if each.is_floating_point()]
    scores = [each for each in floats if each.size(1) == router["choices"]][-1]
    chosen = next((each for each in tensors if not each.is_floating_point()), None)
    if chosen is None:
        chosen = scores.detach().topk(router["chosen"]).indices
    elif router["choices"] > router["experts"]:  # A family may name expert 0 with no weight.
        weights = next(each for each in floats if each.shape == chosen.shape)
        chosen = chosen.masked_fill(weights == 0, router["experts"])
    return scores, chosen.long().clamp_max(router["experts"])


def count_visits(chosen: torch.Tensor, experts: int, sequences: int = 1) -> torch.Tensor:
    """Returns the visits of each sequence to each expert."""
    visits = chosen.reshape(sequences, -1)
    counts = visits.new_zeros(sequences, experts + 1)
    return counts.scatter_add_(1, visits, torch.ones_like(visits))[:, :experts]


def bias_change(counts: torch.Tensor, rate: float) -> torch.Tensor:
    """Returns torchtitan's update of a routing bias, which keeps the mean of the bias."""
    loads = counts.float()
    change = rate * torch.sign(loads.mean() - loads)
    return change - change.mean()


class Balancer:
    """Counts the visits to each expert during a step, and evens them out.

    `Trainer` calls `reset` before the passes of a step, runs each forward pass of training inside
    `watching`, and calls `step` once the optimiser has stepped. The outcome depends neither on the
    size of the passes nor on the number of ranks. The routers compute in fp32 from its creation on.
    """

    def __init__(self, model: nn.Module, routers: dict[str, Router], is_new: bool) -> None:
        self._model = model
        self._routers = routers
        self._is_new = is_new
        self._sizes = [router["experts"] for router in routers.values()]
        device = next(model.parameters()).device
        self._all_counts = torch.zeros(sum(self._sizes), dtype=torch.int64, device=device)
        self._counts = dict(zip(routers, torch.split(self._all_counts, self._sizes), strict=True))
        self._recent = torch.zeros(sum(self._sizes))
        self._collapsed_steps = dict.fromkeys(routers, 0)
        # A router keeps its own outputs, so that one compiled block can serve all layers.
        self._modules: dict[str, Any] = {name: model.get_submodule(name) for name in routers}
        for module in self._modules.values():
            take_over(module, device)

    def reset(self) -> None:
        self._all_counts.zero_()
        self._take_outputs()

    @contextlib.contextmanager
    def watching(self, sequences: int) -> Iterator[list[torch.Tensor]]:
        """Counts a forward pass of so many sequences, but not its later recomputation.

        When the block ends, the list has each layer's weighted auxiliary loss, summed over the
        sequences. With 0 sequences nothing is counted.
        """
        losses: list[torch.Tensor] = []
        self._take_outputs()
        yield losses
        outputs = self._take_outputs()
        for name, output in outputs if sequences else ():
            router = self._routers[name]
            scores, chosen = read_choice(output, router)
            counts = count_visits(chosen, router["experts"], sequences)
            self._counts[name] += counts.sum(0)
            if router["loss_weight"]:
                losses.append(router["loss_weight"] * _auxiliary_loss(scores, counts, router))

    @contextlib.contextmanager
    def recomputing(self) -> Iterator[None]:
        """Drops a recomputed router's output, which would keep its block's activations alive."""
        try:
            yield
        finally:
            self._take_outputs()

    @torch.no_grad()
    def step(self, lr: float) -> Message:
        """Updates the biases from the counts of all ranks, and returns the load for the bridge.

        A site times its first steps with an `lr` of 0, and those must leave the model as it is.
        """
        if not self._routers:
            return {}
        self._take_outputs()
        if dist.is_initialized():
            dist.all_reduce(self._all_counts)
        for name, router in self._routers.items():
            if router["bias"] and lr:
                bias = self._model.get_buffer(router["bias"]).view(-1)
                # A new router with a higher rate than its bias would outrun it, and collapse.
                rate = max(router["bias_rate"], lr) if self._is_new else router["bias_rate"]
                bias[: router["experts"]] += bias_change(self._counts[name], rate)
        self._recent.mul_(_LOAD_DECAY).add_(self._all_counts.cpu())
        busiest = 0.0
        recent = torch.split(self._recent, self._sizes)
        for name, counts in zip(self._routers, recent, strict=True):
            loads = (counts / counts.mean()).nan_to_num()
            busiest = max(busiest, float(loads.max()))
            is_collapsed = self._is_collapsed(loads, self._routers[name])
            self._collapsed_steps[name] = self._collapsed_steps[name] + 1 if is_collapsed else 0
        collapsed = [n for n in self._collapsed_steps.values() if n >= _COLLAPSED_STEPS]
        return {"expert_load": busiest, "collapsed_layers": len(collapsed)}

    def _is_collapsed(self, loads: torch.Tensor, router: Router) -> bool:
        """A pretrained model has specialists, many of which a narrow text rightly leaves idle."""
        experts = router["experts"]
        threshold = experts / 2 if self._is_new else 0.9 * (experts - router["chosen"])
        return int((loads < _IDLE_LOAD).sum()) >= max(1, threshold)

    def _take_outputs(self) -> list[tuple[str, Any]]:
        taken = [(name, each) for name, module in self._modules.items() for each in module.routed]
        for module in self._modules.values():
            module.routed = ()
        return taken


def take_over(router: Any, device: torch.device) -> None:
    """Makes a router compute in fp32, and keep its outputs in `routed`."""
    router.forward = types.MethodType(_route, router)
    router.routes_on, router.routed = device.type, ()


def _route(module: Any, /, *inputs: Any, **named: Any) -> Any:
    """Runs a router without autocast, which would undo the fp32 that its family asks for."""
    inputs, named = tuple(map(_widened, inputs)), {k: _widened(v) for k, v in named.items()}
    with torch.autocast(module.routes_on, enabled=False):
        output = type(module).forward(module, *inputs, **named)
    module.routed = (*module.routed, output)
    return output


def _widened(value: Any) -> Any:
    is_float = isinstance(value, torch.Tensor) and value.is_floating_point()
    return value.float() if is_float else value


def _auxiliary_loss(scores: torch.Tensor, counts: torch.Tensor, router: Router) -> torch.Tensor:
    """Sums the loss of Switch Transformers over the sequences. Perfect balance gives 1 for each."""
    probabilities = scores if router["gives_probabilities"] else scores.float().softmax(-1)
    means = probabilities.reshape(len(counts), -1, router["choices"]).mean(1)
    shares = counts / counts.sum(1, keepdim=True).clamp_min(1)
    return router["experts"] * (shares * means[:, : router["experts"]]).sum()
