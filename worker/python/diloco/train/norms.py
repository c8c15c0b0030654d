"""Finds the RMS norms that PyTorch's fused kernel can compute.

transformers writes them out, so that each keeps its input in fp32 and makes several passes over it.
"""

import functools
import inspect
from collections.abc import Callable
from typing import Any

import torch
from torch import nn


def fused_forwards(model: nn.Module) -> dict[nn.Module, Callable[[torch.Tensor], torch.Tensor]]:
    """Returns a replacement for the `forward` of each such norm."""
    found = {}
    for module in model.modules():
        eps = getattr(module, "variance_epsilon", getattr(module, "eps", None))
        if "RMSNorm" in type(module).__name__ and isinstance(eps, float) and _is_plain(module, eps):
            found[module] = functools.partial(_fused, module, eps)
    return dict(found)


def _fused(module: Any, eps: float, x: torch.Tensor) -> Any:
    if x.dtype != module.weight.dtype:
        return type(module).forward(module, x)
    with torch.autocast(x.device.type, enabled=False):
        return nn.functional.rms_norm(x, module.weight.shape, module.weight, eps)


def _is_plain(module: Any, eps: float) -> bool:
    """Families with a gate, groups or an offset give other values."""
    shapes = {name: each.shape for name, each in module.state_dict().items()}
    takes_one = len(inspect.signature(module.forward).parameters) == 1
    if not takes_one or list(shapes) != ["weight"] or len(shapes["weight"]) != 1:
        return False
    weight = torch.linspace(0.5, 2, *shapes["weight"])
    x = eps**0.5 * torch.stack([weight.square(), -weight])[None]
    try:
        own = torch.func.functional_call(module, {"weight": weight}, x)
        return torch.allclose(own, nn.functional.rms_norm(x, weight.shape, weight, eps), rtol=1e-4)
    except (RuntimeError, ValueError):  # It expects another shape or device.
        return False
