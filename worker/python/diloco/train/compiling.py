"""Compiles a model's blocks, and recomputes some of them in the backward pass.

Each `Trainer` has one `Compiler` and one `Blocks`. Whatever fails to compile runs as it is, and the
pass continues, so a rank never leaves the others alone in a collective.
"""

import functools
import importlib.util
from collections.abc import Callable, Hashable
from contextlib import nullcontext
from typing import Any

import torch
from torch.utils.checkpoint import checkpoint

from .._base.faults import is_out_of_memory, is_temporary
from .._base.log import logger
from .architecture import blocks_of

_MAX_GRAPHS = 64  # Each kind of block has one for each size of a pass.


def backend_for(device: torch.device) -> str | None:
    """Returns the backend of `torch.compile`, or None if the device's model is not compiled."""
    if device.type != "cuda" or torch._dynamo.config.disable:
        return None
    if not importlib.util.find_spec("triton"):
        logger.warning("the model trains without compiling, because Triton is not installed")
        return None
    return "inductor"


def first_line(error: Exception) -> str:
    """Returns the reason of a compiler's error, and raises any error that is the device's."""
    cause = getattr(error, "inner_exception", error)
    if is_out_of_memory(cause) or is_temporary(cause):
        raise cause
    return f"{type(cause).__name__}: {str(cause).strip().partition(chr(10))[0][:200]}"


def _call(function: Callable[..., Any], *inputs: Any) -> Any:
    return function(*inputs)


class Compiler:
    """Calls functions in their compiled form, unless one of the same kind has failed."""

    def __init__(self, backend: str | None) -> None:
        self.is_on = backend is not None
        self._backend = backend
        self._failed: set[Hashable] = set()
        self._compiled: dict[Callable[..., Any], Callable[..., Any]] = {}
        if backend:
            import torch._functorch.config

            torch._dynamo.config.recompile_limit = _MAX_GRAPHS
            # The backward pass could not recover from a failure to compile.
            torch._functorch.config.force_non_lazy_backward_lowering = True
            # It runs outside autocast, which would round the gradients of routers to bf16.
            torch._functorch.config.backward_pass_autocast = "off"

    def call(
        self, kind: Hashable, function: Callable[..., Any], *inputs: Any, run: Any = _call
    ) -> Any:
        """`run` gets the chosen form of the function, and the inputs."""
        if not self._backend or kind in self._failed:
            return run(function, *inputs)
        try:
            if function not in self._compiled:
                # With static shapes, a recomputation finds the same graph as its forward pass.
                self._compiled[function] = torch.compile(
                    function, backend=self._backend, fullgraph=True, dynamic=False
                )
            return run(self._compiled[function], *inputs)
        except Exception as error:  # An error of the model itself recurs below.
            reason = first_line(error)
        if not self._failed:
            logger.warning("a part of the model trains without compiling, after %s", reason)
        self._failed.add(kind)
        return run(function, *inputs)


class Blocks:
    """Takes over the forward pass of each block in training. FSDP2's hooks stay outside it."""

    def __init__(self, model: Any, compiler: Compiler, recomputing: Callable[[], Any]) -> None:
        """Each recomputation runs in a context that `recomputing` returns."""
        self.recomputed = 0  # So many blocks, from the first on, keep only their inputs.
        self._compiler = compiler
        self._checkpoint = functools.partial(
            checkpoint, use_reentrant=False, context_fn=lambda: (nullcontext(), recomputing())
        )
        for index, block in enumerate(blocks_of(model)):
            kind = tuple(type(module).__name__ for module in block.modules())
            own = functools.partial(_call_with_names, block.forward)
            block.forward = functools.partial(self._forward, index, kind, own)

    def _forward(self, index: int, kind: Hashable, own: Any, /, *inputs: Any, **named: Any) -> Any:
        if not torch.is_grad_enabled():
            return own(named, *inputs)
        run = self._checkpoint if index < self.recomputed else _call
        return self._compiler.call(kind, own, named, *inputs, run=run)


def _call_with_names(forward: Callable[..., Any], named: dict[str, Any], *inputs: Any) -> Any:
    return forward(*inputs, **named)
