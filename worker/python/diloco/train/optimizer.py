"""The inner optimiser of the trainer `transformers`, which trainer.py creates and steps.

Its AdamW and Muon have the arithmetic of worker/train/adamw.cc and muon.cc.
"""

import math
from dataclasses import dataclass, replace
from typing import Any

import torch
import torch.distributed as dist
from torch import nn
from torch.distributed.tensor import DTensor
from torch.optim.adamw import adamw

from .._base.ranks import Ranks
from .._model.parameters import Parameters
from .._model.shards import Shard
from .._model.tensors import Names, Selection, Slot, local_part
from .._worker.flatten import hidden_matrices
from .._worker.newton_schulz import newton_schulz
from .architecture import stacked_experts

_NEWTON_SCHULZ_STEPS = [(3.4445, -4.7750, 2.0315)] * 5
_SMALLEST_NORM = 1e-7
_TYPICAL_ADAMW_UPDATE = 0.2


@dataclass(frozen=True)
class Step:
    """The run's settings for one step. `number` counts from 1."""

    number: int
    lr: float
    beta1: float
    beta2: float
    eps: float
    weight_decay: float
    clip: float
    coupled_head: bool


class _Moments(Names):
    """Presents a buffer of the optimiser as if it were the model's tensors."""

    def __init__(self, model: nn.Module, values: dict[nn.Parameter, torch.Tensor]) -> None:
        super().__init__(model)
        self._values: dict[torch.Tensor, torch.Tensor] = dict(values.items())

    def shards(self, slot: Slot) -> list[Shard]:
        """A tensor without this buffer reads as zeros, which is all that is ever written to it."""
        nothing = local_part(slot.tensor).new_zeros(())
        return [
            replace(shard, values=self._values.get(slot.held, nothing.expand_as(shard.values)))
            for shard in super().shards(slot)
        ]


class Optimizer:
    """Updates the hidden matrices with Muon if `orthogonalizes`, and all else with AdamW.

    After the backward passes, `Trainer` calls `squared_norm`, `step` and `zero_grad`. The
    bridge saves and restores the buffers through `moments`. Every rank makes the same calls. The
    parameters are whole, or FSDP2's shards.
    """

    def __init__(self, selection: Selection, ranks: Ranks, orthogonalizes: bool) -> None:
        model: Any = selection.model
        named: dict[str, nn.Parameter] = {
            name: p for name, p in model.named_parameters() if p.requires_grad
        }
        self._parameters = list(named.values())
        first = self._parameters[0]
        self._is_sharded = isinstance(first, DTensor)
        # The ranks of this group hold one copy of a sharded model. None stands for all ranks.
        mesh = first.device_mesh if isinstance(first, DTensor) else None
        self._group = mesh.get_group(mesh.ndim - 1) if mesh else None
        self._size = mesh.size(mesh.ndim - 1) if mesh else ranks.size
        self._rank = ranks.rank % self._size
        self._copies = ranks.size // self._size if mesh else ranks.size
        self._head = (model.get_output_embeddings() or model.get_input_embeddings()).weight
        hidden = {slot.held for slot in hidden_matrices(selection, ranks)}
        hidden |= {getattr(module, name) for module, name in stacked_experts(model)}
        matrices = [p for p in self._parameters if p in hidden and min(p.shape) > 1]
        # Matrices of one size are neighbours, so that the ranks of a wave take equally long.
        self._matrices = sorted(matrices, key=torch.Tensor.numel) if orthogonalizes else []
        # A stack of biases has two dimensions, and so do the time constants of a recurrent layer.
        self._decayed = {
            p for name, p in named.items() if p.ndim > 1 and not name.endswith(("bias", "A_log"))
        }
        self._first = {p: torch.zeros_like(_values(p)) for p in self._parameters}
        others = set(self._parameters) - set(self._matrices)
        self._second = {p: torch.zeros_like(_values(p)) for p in self._parameters if p in others}
        self.spared_bytes = sum(_values(p).nbytes for p in self._matrices)  # Muon has one moment.
        self.moments = {
            name: Parameters(_Moments(model, values), selection.synced, ranks)
            for name, values in (("exp_avg", self._first), ("exp_avg_sq", self._second))
        }

    def zero_grad(self) -> None:
        for parameter in self._parameters:
            parameter.grad = None

    def squared_norm(self) -> torch.Tensor:
        """Returns this rank's share of the squared norm of the summed gradients."""
        for parameter in self._parameters:
            if parameter.grad is None:  # No token has visited this expert on this rank.
                parameter.grad = torch.zeros_like(parameter)
        gradients = [_gradient(each) for each in self._parameters]
        norms = torch.stack(torch._foreach_norm([each for each in gradients if each.numel()]))
        return norms.double().square().sum() / self._copies

    @torch.no_grad()
    def step(self, step: Step, norm: float, products: torch.dtype) -> None:
        """Clips the gradients, whose norm is `norm`, and updates. Muon multiplies in `products`."""
        if step.clip and norm + 1e-6 > step.clip:
            torch._foreach_div_(list(map(_gradient, self._parameters)), (norm + 1e-6) / step.clip)
        if step.coupled_head:
            total = self._second[self._head].sum()
            if self._is_sharded:
                dist.all_reduce(total, group=self._group)
            self._second[self._head].copy_(total / self._head.numel())
        for is_decayed in (True, False):
            group = [p for p in self._second if (p in self._decayed) == is_decayed]
            self._adamw([p for p in group if _values(p).numel()], step, is_decayed)
        for start in range(0, len(self._matrices), self._size):
            self._muon(self._matrices[start : start + self._size], step, products)

    def _adamw(self, group: list[nn.Parameter], step: Step, is_decayed: bool) -> None:
        before = torch.full((len(group),), step.number - 1.0, device=self._head.device)
        adamw(
            [_values(each) for each in group],
            [_gradient(each) for each in group],
            [self._first[each] for each in group],
            [self._second[each] for each in group],
            [],
            list(before.unbind()),
            fused=True,
            amsgrad=False,
            beta1=step.beta1,
            beta2=step.beta2,
            lr=step.lr,
            weight_decay=step.weight_decay if is_decayed else 0.0,
            eps=step.eps,
            maximize=False,
        )

    def _muon(self, wave: list[nn.Parameter], step: Step, products: torch.dtype) -> None:
        """Each rank orthogonalises one matrix of the wave, or its own experts of a stack."""
        updates, shared = [], []
        for root, matrix in enumerate(wave):
            momentum, gradient = self._first[matrix], _gradient(matrix)
            momentum.lerp_(gradient, 1 - step.beta1)
            gradient.lerp_(momentum, step.beta1)
            whole: Any = matrix.grad
            if self._is_sharded and matrix.ndim == 3:
                updates.append(gradient.to(products))
                continue
            whole = whole.to(products)
            updates.append(whole.full_tensor() if self._is_sharded else whole)
            shared.append(root)
        for root, update in enumerate(updates):
            if update.numel() and (root == self._rank or root not in shared):
                update.copy_(_orthogonalized(update))
        for root, (matrix, update) in enumerate(zip(wave, updates, strict=True)):
            values = _values(matrix)
            if root in shared and self._size > 1:
                update = update.contiguous()
                dist.broadcast(update, group=self._group, group_src=root)
            if root in shared and self._is_sharded:
                first = self._rank * math.ceil(len(update) / self._size)
                update = update[first : first + len(values)]
            size = _TYPICAL_ADAMW_UPDATE * math.sqrt(max(matrix.shape[-2:]))
            values.mul_(1 - step.lr * step.weight_decay).add_(update, alpha=-step.lr * size)


def _values(parameter: torch.Tensor) -> torch.Tensor:
    return local_part(parameter).detach()


def _gradient(parameter: torch.Tensor) -> torch.Tensor:
    assert parameter.grad is not None
    return local_part(parameter.grad)


def _orthogonalized(x: torch.Tensor) -> torch.Tensor:
    """Brings the singular values of a matrix, or of each in a stack, close to 1."""
    if x.size(-2) > x.size(-1):
        return _orthogonalized(x.mT).mT
    norm = torch.linalg.matrix_norm(x, keepdim=True).clamp_min(_SMALLEST_NORM)
    return newton_schulz(x / norm, _NEWTON_SCHULZ_STEPS)
