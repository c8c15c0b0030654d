"""Looks for the NaNs and infinities that must not get into a saved state."""

import torch

from ._tensors import has_values, local_part


def is_finite(value: object) -> bool:
    """Covers the tensors in nested dictionaries and lists, and copies none of them."""
    if isinstance(value, dict):
        return all(map(is_finite, value.values()))
    if isinstance(value, list | tuple):
        return all(map(is_finite, value))
    if not (isinstance(value, torch.Tensor) and has_values(values := local_part(value).detach())):
        return True
    if values.is_complex():
        return is_finite([values.real, values.imag])
    return not values.numel() or bool(torch.stack([values.min(), values.max()]).isfinite().all())
