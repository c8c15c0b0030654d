"""Asks PEFT which tensors it would save of a model, under which names, and with which files.

pretrained.py calls `adapter_files` for a model with an adapter, so that the coordinator can write
exports that PEFT loads.
"""

import copy
import json
import tempfile
from collections.abc import Callable, Hashable
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import load_file

from .._model.tensors import Selection, Slot, has_values, identity, listed, local_part

_FIRST_TAG = 1 << 20  # No weight has such a value, and fp32 holds the tags exactly.
_PREFIX = "base_model.model."  # A PeftModel has the base model under this name.
Tensors = dict[str, torch.Tensor]


class NotExportableError(Exception):
    """A library could not load the run's exports. The message gives the reason."""


def adapter_files(model: Any, selection: Selection) -> tuple[dict[str, str], list[Slot]]:
    """Returns the text files, and the tensors that PEFT saves although the run lacks them.

    The library saves stand-ins, each filled with a tag that says which tensor it stands for.
    """
    slots = list(selection.slots())
    stand_ins = {
        slot.name: torch.tensor(float(_FIRST_TAG + tag), dtype=torch.float32, device="cpu").expand(
            selection.whole_shape(slot)
        )
        for tag, slot in enumerate(slots)
    }
    is_wrapped = hasattr(type(model), "get_base_model")
    save: Callable[[Any, Tensors, Path], Tensors] = _save_wrapped if is_wrapped else _save_added
    with tempfile.TemporaryDirectory() as directory:
        saved = save(model, stand_ins, Path(directory))
        config = next(Path(directory).rglob("adapter_config.json")).read_text("utf-8")

    owners: dict[Hashable, Slot] = {identity(slot.held): slot for slot in selection.synced}
    keys: dict[str, list[str]] = {}
    frozen = []
    for key, values in saved.items():
        slot = _source(key, values, slots, selection)
        if id(slot.held) in selection.excluded_ids:
            raise NotExportableError(f"exclude= keeps {slot.name} of the adapter out of the run")
        if identity(slot.held) not in owners:
            if not has_values(slot.held) or slot.held.is_complex():
                raise NotExportableError(f"PEFT saves {slot.name}, which holds no plain floats")
            owners[identity(slot.held)] = slot
            frozen.append(slot)
        keys.setdefault(owners[identity(slot.held)].name, []).append(key)
    others = [slot for slot in selection.synced if slot.name not in keys]
    if foreign := [slot for slot in others if _is_of_an_adapter(slot, model)]:
        raise NotExportableError(f"the run also trains {listed(foreign)}, of another adapter")
    if prompts := [slot for slot in others if slot.name.startswith("prompt_encoder.")]:
        raise NotExportableError(f"PEFT computes a prompt from {listed(prompts)} when it saves")
    # PEFT would lose what else the run trains, but it does load such tensors.
    keys |= {slot.name: [slot.name if is_wrapped else _PREFIX + slot.name] for slot in others}
    names = {name: each[0] if len(each) == 1 else each for name, each in keys.items()}
    return {"adapter_config.json": config, "adapter_names.json": json.dumps(names)}, frozen


def _active_adapter(model: Any) -> str:
    names = model.active_adapters() if callable(model.active_adapters) else model.active_adapters
    if len(names) != 1:
        raise NotExportableError(f"{len(names)} adapters are active, and an export holds one")
    return str(names[0])


def _is_of_an_adapter(slot: Slot, model: Any) -> bool:
    inactive = set(model.peft_config) - {_active_adapter(model)}
    return bool(inactive & set(slot.name.split(".")))


def _save_wrapped(model: Any, stand_ins: Tensors, directory: Path) -> Tensors:
    model.save_pretrained(
        str(directory), selected_adapters=[_active_adapter(model)], state_dict=stand_ins
    )
    return load_file(next(directory.rglob("adapter_model.safetensors")))


def _save_added(model: Any, stand_ins: Tensors, directory: Path) -> Tensors:
    """Saves an adapter from transformers' add_adapter.

    The model's save_pretrained would wait for the other ranks, so this avoids it.
    """
    name = _active_adapter(model)
    copy.deepcopy(model.peft_config[name]).save_pretrained(str(directory))
    saved = model.get_adapter_state_dict(name, state_dict=stand_ins)
    return {_PREFIX + key: values for key, values in saved.items()}


def _source(key: str, values: torch.Tensor, slots: list[Slot], selection: Selection) -> Slot:
    """Returns the slot that was saved under `key`. Prompt tuning saves a copy of the tensor."""
    first = values.flatten()[:1].tolist()
    tag = first[0] - _FIRST_TAG if first else -1
    if 0 <= tag < len(slots) and values.shape == selection.whole_shape(slots[int(tag)]):
        return slots[int(tag)]
    for slot in slots:
        tensor = local_part(slot.tensor)
        is_like = tensor.shape == values.shape and tensor.dtype == values.dtype
        if is_like and not tensor.is_meta and tensor.cpu().equal(values):
            return slot
    raise NotExportableError(f"PEFT computes {key} when it saves")
