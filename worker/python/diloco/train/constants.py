"""Gives a site the tensors that no round sends: frozen weights and tables of integers.

They are attachments of the run's initial file. site.py calls `load_constants` before the site
joins, and the coordinator then compares their checksums.
"""

import itertools
from collections.abc import Callable

import torch
from safetensors.torch import load
from torch import nn

from .._base.errors import DilocoError
from .._export.constants import CONSTANTS_FILE
from .._model.boxes import Box
from .._model.shards import overwrite
from .._model.tensors import Selection, listed_names


def load_constants(model: nn.Module, fetch: Callable[[str], bytes]) -> None:
    """Every rank must call this. `fetch` returns an attachment, or no bytes if there is none."""
    selection = Selection(model)
    tables = [slot for slot in selection.integers if slot.held.numel() > 1]
    if tables and (data := fetch(CONSTANTS_FILE)):
        saved = load(data)
        for slot in tables:
            slot.tensor.copy_(saved[slot.name])
    slots = {slot.name: slot for slot in selection.frozen}
    # A tied parameter is stored under its first name, and a large one in several files.
    pieces: dict[str, list[torch.Tensor]] = {
        name: [] for name, parameter in model.named_parameters() if not parameter.requires_grad
    }
    for number in itertools.count():
        if not pieces:
            return
        data = fetch(f"frozen-{number}.safetensors")
        if not data:
            raise DilocoError(
                f"the coordinator lacks the frozen weights {listed_names(list(pieces))}; restore "
                "inputs/model/files in its state directory"
            )
        saved = load(data)
        for name in saved.keys() & pieces.keys():
            pieces[name].append(saved[name].flatten())
            shape = selection.whole_shape(slots[name])
            if sum(map(len, pieces[name])) < slots[name].held.numel():
                continue
            values, whole = torch.cat(pieces.pop(name)).view(shape), Box((0,) * len(shape), shape)
            for shard in selection.shards(slots[name]):
                if shard.values.numel():
                    overwrite(shard.values, values[shard.box.within(whole) or ...])
