"""Looks for NaNs and infinities, so that `Resume` neither saves nor restores a diverged state."""

import torch

from .tensors import has_finite_sum, has_values, local_part

_MOMENTA = ("exp_avg", "momentum_buffer")


def is_finite(value: object, allow_infinity: bool = False) -> bool:
    """Whether all tensors in nested dictionaries and lists are finite. It copies none of them."""
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, (list, tuple)):
        return all(is_finite(each, allow_infinity) for each in value)
    if not isinstance(value, torch.Tensor):
        return True
    values = local_part(value).detach()
    if not has_values(values) or has_finite_sum(values):
        return True
    if values.is_complex():
        return is_finite([values.real, values.imag], allow_infinity)
    if not values.numel():
        return True
    extremes = torch.stack([values.min(), values.max()])
    return not extremes.isnan().any() if allow_infinity else bool(extremes.isfinite().all())


def is_poisoned(state: object) -> bool:
    """Whether an optimiser's state has a NaN, or an infinity that a step adds to the weights."""
    if isinstance(state, dict):
        momenta = [state.get(key) for key in _MOMENTA]
        return not is_finite(momenta) or any(map(is_poisoned, state.values()))
    if isinstance(state, list | tuple):
        return any(map(is_poisoned, state))
    return not is_finite(state, allow_infinity=True)
