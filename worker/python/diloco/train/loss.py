"""Computes the loss of a pass in chunks of tokens, so that its logits never exist all at once.

Inside `deferred_logits`, the model's head returns a stand-in that notes how the family scales or
caps its logits. `summed_loss` then applies the head and those steps to one chunk at a time.
"""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any

import torch
from torch import nn
from torch.nn import functional
from torch.utils._pytree import tree_leaves, tree_map_only

from .compiling import Compiler

NOT_COUNTED = -1  # A position with this target has no loss.
CHUNKS = 8  # Each chunk rounds the head's gradient once more, so they must be few.
_FEW_LOGITS = 1 << 22  # These need no chunks.
_ELEMENTWISE = ("mul", "div", "__mul__", "__rmul__", "__truediv__", "tanh", "float", "contiguous")
_OF_SHAPE = ("size", "dim", "__len__")
_OF_LAYOUT = tuple(getattr(torch.Tensor, name).__get__ for name in ("shape", "dtype", "device"))

Steps = tuple[Callable[[torch.Tensor], torch.Tensor], ...]


class _Logits(torch.Tensor):
    """Stands for the head's output. Any operation that is not elementwise gets the real values."""

    operands: tuple[torch.Tensor, torch.Tensor, torch.Tensor | None]  # `linear` takes these.
    steps: Steps
    whole: torch.Tensor | None

    def __new__(cls, operands: Any, steps: Steps = ()) -> "_Logits":
        hidden, weight, _ = operands
        dtype = _applied(steps, weight.new_empty(0)).dtype
        shape = (*hidden.shape[:-1], len(weight))
        made = cls._make_wrapper_subclass(cls, shape, dtype=dtype, device=hidden.device)
        made.operands, made.steps, made.whole = operands, steps, None
        return made

    def computed(self) -> torch.Tensor:
        if self.whole is None:
            self.whole = _applied(self.steps, functional.linear(*self.operands))
        return self.whole

    @classmethod
    def __torch_function__(
        cls, function: Any, _types: Any, arguments: Any = (), named: Any = None
    ) -> Any:
        named, name = named or {}, getattr(function, "__name__", "")
        if name in _OF_SHAPE or function in _OF_LAYOUT:
            with torch._C.DisableTorchFunctionSubclass():
                return function(*arguments, **named)
        first, *rest = tree_leaves((arguments, named))
        is_plain = all(isinstance(each, int | float) for each in rest)
        if name in _ELEMENTWISE and is_plain and first.whole is None:
            step = functools.partial(_call, function, arguments[1:], named)
            return cls(first.operands, (*first.steps, step))
        arguments, named = tree_map_only(cls, cls.computed, (arguments, named))
        return function(*arguments, **named)

    @classmethod
    def __torch_dispatch__(cls, function: Any, *_: Any) -> Any:
        raise NotImplementedError(f"{function} has bypassed the logits' stand-in")


def _call(function: Any, arguments: Any, named: Any, logits: torch.Tensor) -> Any:
    return function(logits, *arguments, **named)


def _applied(steps: Steps, logits: torch.Tensor) -> torch.Tensor:
    for step in steps:
        logits = step(logits)
    return logits


@contextlib.contextmanager
def deferred_logits(model: Any) -> Iterator[None]:
    """A head that is no plain linear layer computes all its logits as usual."""
    head = model.get_output_embeddings()

    def forward(hidden: torch.Tensor) -> torch.Tensor:
        bias = None if head.bias is None else head.bias.to(head.weight.dtype)
        return _Logits((hidden.to(head.weight.dtype), head.weight, bias))

    if type(head) is not nn.Linear:
        yield
        return
    head.forward = forward  # type: ignore[assignment]
    try:
        yield
    finally:
        del head.forward


def summed_loss(
    logits: torch.Tensor, targets: torch.Tensor, z_loss: float, scale: float, compiler: Compiler
) -> tuple[torch.Tensor, torch.Tensor]:
    """Returns the summed cross-entropy, and `scale` times its sum with the z-loss."""
    targets = targets.flatten()
    with torch.autocast(targets.device.type, enabled=False):
        if isinstance(logits, _Logits) and logits.whole is None:
            # Tensors, unlike numbers, may change without another compilation.
            factors = torch.tensor([scale, z_loss]).to(targets.device, non_blocking=True)
            score = functools.partial(compiler.call, "the loss", _score, factors)
            hidden, weight, bias = logits.operands
            operands = (hidden.flatten(0, -2), weight, bias)
            learns = torch.is_grad_enabled()
            return _ChunkedLoss.apply(*operands, targets, logits.steps, score, learns)  # type: ignore
        logits = logits.flatten(0, -2).float()
        total = loss = functional.cross_entropy(
            logits, targets, ignore_index=NOT_COUNTED, reduction="sum"
        )
        if z_loss:
            total = loss + z_loss * (logits.logsumexp(-1).square() * (targets != NOT_COUNTED)).sum()
        return loss.detach(), scale * total


def _score(
    factors: torch.Tensor, logits: torch.Tensor, targets: torch.Tensor
) -> tuple[torch.Tensor, torch.Tensor]:
    """Returns a chunk's two sums, and the gradient of the second. It computes in fp32."""
    scale, z_loss = factors
    is_counted, targets = (targets != NOT_COUNTED)[:, None], targets.clamp_min(0)[:, None]
    largest = logits.amax(1, keepdim=True).float()
    powers = (logits - largest).exp_()
    total = powers.sum(1, keepdim=True)
    log_total = total.log() + largest
    loss = ((log_total - logits.gather(1, targets)) * is_counted).sum()
    objective = scale * (loss + z_loss * (log_total.square() * is_counted).sum())
    weights = scale * is_counted
    of_powers = weights * (1 + 2 * z_loss * log_total) / total
    if torch.compiler.is_compiling():  # A scatter would end the fusion.
        is_target = torch.arange(logits.size(1), device=logits.device) == targets
        slopes = (powers * of_powers - weights * is_target).to(logits.dtype)
    else:
        at_targets = (powers.gather(1, targets) * of_powers - weights).to(logits.dtype)
        slopes = powers if logits.dtype == powers.dtype else torch.empty_like(logits)
        torch.mul(powers, of_powers, out=slopes).scatter_(1, targets, at_targets)
    return torch.stack([loss, objective]), slopes


class _ChunkedLoss(torch.autograd.Function):
    """Computes the gradients along with the loss, so that no product is repeated."""

    @staticmethod
    def forward(context: Any, *inputs: Any) -> tuple[torch.Tensor, torch.Tensor]:
        hidden, weight, bias, targets, steps, score, learns = inputs
        chunks = CHUNKS if len(hidden) * len(weight) > _FEW_LOGITS else 1
        sums = hidden.new_zeros(2, dtype=torch.float64)
        of_hidden, of_weight, of_bias = [], None, None
        for rows, wanted in zip(hidden.chunk(chunks), targets.chunk(chunks), strict=True):
            raw = functional.linear(rows, weight, bias).requires_grad_(learns and bool(steps))
            with torch.enable_grad():
                logits = _applied(steps, raw)
            own, slopes = score(logits.detach(), wanted)
            sums += own
            if learns:
                if steps:
                    (slopes,) = torch.autograd.grad(logits, raw, slopes)
                of_hidden.append(slopes @ weight)
                if of_weight is None:
                    of_weight = slopes.T @ rows
                else:
                    of_weight.addmm_(slopes.T, rows)
                if bias is not None:
                    of_bias = slopes.sum(0).float() + (0 if of_bias is None else of_bias)
            del raw, logits, slopes
        context.gradients = [torch.cat(of_hidden), of_weight, of_bias] if learns else []
        loss, objective = sums[0].clone(), sums[1].float()
        context.mark_non_differentiable(loss)
        return loss, objective

    @staticmethod
    def backward(context: Any, *outer: torch.Tensor) -> Any:
        gradients = vars(context).pop("gradients")
        return *(each if each is None else each.mul_(outer[1]) for each in gradients), *[None] * 4
