"""Saves and sets the global random generators of PyTorch's CPU, Python and NumPy.

`Reader` needs their states to repeat a shuffled order. `Worker` restores them after a sync hook.
"""

import random
from typing import Any

import numpy as np
import torch

RandomState = tuple[torch.Tensor, Any, Any]


def random_state() -> RandomState:
    """Returns all three states, as values that `torch.load` accepts without unpickling classes."""
    return with_numpy(quick_random_state())


def quick_random_state() -> RandomState:
    """Leaves out NumPy, whose state takes too long to read at every step."""
    return torch.get_rng_state(), random.getstate(), None


def with_numpy(state: RandomState) -> RandomState:
    """Returns `state` with NumPy's current state added, if that is the usual generator."""
    numpy_state: Any = np.random.get_state(legacy=False)
    if numpy_state["bit_generator"] == "MT19937":
        key = numpy_state["state"]["key"]
        numpy_state["state"]["key"] = torch.from_numpy(key.view(np.int32))
    else:
        numpy_state = None
    return state[0], state[1], numpy_state


def set_random_state(state: RandomState) -> None:
    torch_state, python_state, numpy_state = state
    torch.set_rng_state(torch_state)
    random.setstate(python_state)
    if numpy_state:
        key = numpy_state["state"]["key"].numpy().view(np.uint32)
        np.random.set_state({**numpy_state, "state": {**numpy_state["state"], "key": key}})
