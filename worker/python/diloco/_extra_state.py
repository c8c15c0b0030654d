"""Saves and restores what modules add to a state_dict() through get_extra_state()."""

import io
from typing import Any

import torch
from torch import nn

from ._tensors import Names


def extra_state_owners(names: Names) -> dict[str, nn.Module]:
    return {
        f"{prefix}_extra_state": module
        for prefix, module in names.modules()
        if type(module).get_extra_state is not nn.Module.get_extra_state
        and not type(module).__module__.startswith("torch.jit")
    }


class ExtraState:
    """A state may be any object, so each is serialised apart, where it can spoil no other."""

    def __init__(self, names: Names) -> None:
        self._owners = extra_state_owners(names)
        self._first = {name: _serialised(owner) for name, owner in self._owners.items()}

    def state(self) -> dict[str, torch.Tensor]:
        """Has only those that have changed."""
        return {
            name: torch.frombuffer(bytearray(now), dtype=torch.uint8)
            for name, owner in self._owners.items()
            if (now := _serialised(owner)) and now != self._first[name]
        }

    def restore(self, saved: dict[str, Any]) -> list[str]:
        """Returns a sentence on each state that was not restored."""
        problems = []
        for name in saved.keys() & self._owners.keys():
            try:
                file = io.BytesIO(saved[name].numpy().tobytes())
                self._owners[name].set_extra_state(torch.load(file, "cpu", weights_only=True))
            except Exception as error:
                problems.append(f"{name} is not restored, so the script must set it: {error}")
        return problems


def _serialised(owner: nn.Module) -> bytes:
    try:
        torch.save(owner.get_extra_state(), file := io.BytesIO())
    except Exception:  # No checkpoint could hold it either.
        return b""
    return file.getvalue()
