"""Saves and restores what modules add to a state_dict() through get_extra_state().

The run never synchronises such a state, so `Resume` keeps it in the worker's scratch directory.
"""

import functools
import io
import itertools
from typing import Any

import torch
from torch import nn

from .._base.ranks import Ranks
from .tensors import Names, listed_names


def extra_state_owners(names: Names) -> dict[str, nn.Module]:
    """Returns the modules that have an extra state, by that state's key in the state_dict()."""
    return {
        f"{prefix}_extra_state": module
        for prefix, module in names.modules()
        if type(module).get_extra_state is not nn.Module.get_extra_state
        and not type(module).__module__.startswith("torch.jit")
    }


class ExtraState:
    """The extra states of one model, which `Resume` saves with `states` and loads with `restore`.

    Only states that have changed since joining are saved. A state may be any object, so each one is
    serialised separately, where a failure cannot spoil the others.
    """

    def __init__(self, names: Names, ranks: Ranks, is_sharded: bool) -> None:
        """With `is_sharded`, each rank saves its own file. Otherwise one file holds all ranks."""
        self._model, self._ranks = names.model, ranks
        self._owners = extra_state_owners(names)
        self._first = {name: _serialised(owner) for name, owner in self._owners.items()}
        self._shares_file = not is_sharded and ranks.any(bool(self._owners))

    def states(self) -> list[dict[str, torch.Tensor]]:
        """Returns the changed states as tensors of bytes, with one dict for each rank in the file.

        Every rank must call this.
        """
        own = {}
        for name, owner in self._owners.items():
            now = _serialised(owner)
            if now and now != self._first[name]:
                own[name] = now
        states = self._ranks.collect(own) if self._shares_file else [own]
        # Equal states share one tensor, so the file stores them once.
        distinct = {data for state in states for data in state.values()}
        tensors = {data: torch.frombuffer(bytearray(data), dtype=torch.uint8) for data in distinct}
        return [{name: tensors[data] for name, data in state.items()} for state in states]

    def restore(self, saved: list[dict[str, torch.Tensor]]) -> list[str]:
        """Loads what `states` returned, and returns a sentence on each state that it could not."""
        if self._shares_file:
            if len(saved) == self._ranks.size:
                saved = [saved[self._ranks.rank]]
            elif names := [name for name in self._owners if any(name in each for each in saved)]:
                return [
                    f"the script must set {listed_names(names)}, because each rank has its own "
                    f"and the number of ranks changed from {len(saved)} to {self._ranks.size}"
                ]
        problems = []
        for name in saved[0].keys() & self._owners.keys():
            try:
                owner = self._owners[name]
                file = io.BytesIO(saved[0][name].numpy().tobytes())
                place = functools.partial(self._place, owner)
                owner.set_extra_state(torch.load(file, place, weights_only=True))
            except Exception as error:
                problems.append(f"{name} is not restored, so the script must set it: {error}")
        return problems

    def _place(self, owner: nn.Module, storage: Any, location: str) -> Any:
        """Moves a loaded storage to the saved kind of device, with the index that it has now."""
        kind = location.partition(":")[0]
        tensors = itertools.chain(owner.parameters(), owner.buffers(), self._model.parameters())
        device = next((str(each.device) for each in tensors if each.device.type == kind), kind)
        restore: Any = torch.serialization.default_restore_location
        return restore(storage, device)


def _serialised(owner: nn.Module) -> bytes:
    """Returns the module's extra state as bytes, or no bytes if PyTorch cannot save it."""
    file = io.BytesIO()
    try:
        torch.save(owner.get_extra_state(), file)
    except Exception:  # No checkpoint could hold it either.
        return b""
    return file.getvalue()
