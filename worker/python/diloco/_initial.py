"""Writes the file that a run starts from, and loads what the run exports."""

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
from safetensors import safe_open
from safetensors.torch import save, save_file
from torch.distributed.tensor import DTensor

from ._bridge import logger
from ._errors import DilocoError
from ._frozen import frozen_checksums
from ._pretrained import pretrained_files
from ._tensors import (
    Exclude,
    Names,
    Selection,
    Slot,
    as_real,
    check_finite,
    gathered,
    identity,
    listed,
    store,
)

_ATTACHMENT_BYTES = 64 << 20  # An export reads no attachment above 256 MiB.


def save_initial(
    model: torch.nn.Module,
    path: str | os.PathLike[str],
    *,
    tokenizer: Any = None,
    exclude: Exclude = (),
) -> None:
    """Saves the trainable parameters and float buffers for the run file's `model.from`.

    The file also carries checksums of the frozen weights, and what the exports of a transformers
    or PEFT model need. Only rank 0 writes. If the model is sharded, every rank must call this.

    Args:
        tokenizer: A transformers tokenizer for the exports. Defaults to that of the directory or
            cached repository that the model was loaded from.
        exclude: Tensors that stay local, as for Worker.
    """
    target = Path(path)
    if target.suffix != ".safetensors":
        raise ValueError(f"{target}: the name must end in .safetensors")
    writes = not dist.is_initialized() or dist.get_rank() == 0
    selection = Selection(model, exclude)
    values, metadata = {}, {"format": "pt"}
    for slot in selection.synced:
        tensor = as_real(gathered(slot.tensor))
        check_finite(slot.name, tensor)
        if writes:
            dtype = torch.float32 if tensor.dtype == torch.float64 else tensor.dtype
            # safetensors refuses views of a shared storage.
            is_view = tensor._base is not None or tensor.untyped_storage().nbytes() != tensor.nbytes
            values[slot.name] = tensor.to("cpu", dtype, copy=is_view)
            metadata[f"diloco.kind.{slot.name}"] = slot.kind
    if checksums := frozen_checksums(selection.frozen, writes):
        metadata["diloco.file.frozen.json"] = json.dumps(checksums)
    if not (writes or any(isinstance(slot.held, DTensor) for slot in selection.slots())):
        return
    files, frozen = pretrained_files(selection, tokenizer)
    for name, text in files.items():
        metadata[f"diloco.file.{name}"] = text
    for number, attachment in enumerate(_frozen_attachments(frozen, writes)):
        values[f"diloco.file.frozen-{number}.safetensors"] = attachment
    if not writes:
        return
    target.parent.mkdir(parents=True, exist_ok=True)
    partial = target.with_name(f".{target.name}.{os.getpid()}")
    try:
        save_file(values, partial, metadata)
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)


def _frozen_attachments(frozen: list[Slot], writes: bool) -> Iterator[torch.Tensor]:
    """Yields the bytes of safetensors files. A large tensor's rows continue in the next one."""

    def packed() -> torch.Tensor:
        return torch.frombuffer(bytearray(save(pieces)), dtype=torch.uint8)

    pieces: dict[str, torch.Tensor] = {}
    for slot in frozen:
        tensor = gathered(slot.tensor)
        if not writes:
            continue
        dtype = torch.float32 if tensor.dtype == torch.float64 else tensor.dtype
        rows = _ATTACHMENT_BYTES * len(tensor) // tensor.nbytes if tensor.ndim else 0
        for piece in torch.split(tensor, max(rows, 1)) if tensor.ndim else [tensor]:
            size = piece.nbytes + sum(each.nbytes for each in pieces.values())
            if pieces and (slot.name in pieces or size > _ATTACHMENT_BYTES):
                yield packed()
                pieces.clear()
            pieces[slot.name] = piece.to("cpu", dtype, copy=True)
    if pieces:
        yield packed()


def load_export(model: torch.nn.Module, directory: str | os.PathLike[str]) -> None:
    """Copies the tensors of an export into `model`, or raises before it has changed any.

    If the model is sharded, every rank must call this.
    """
    paths = sorted(Path(directory).glob("model*.safetensors"))
    if not paths:
        raise DilocoError(f"{directory} has no model.safetensors; expected dilococtl's export")
    files: list[Any] = [safe_open(path, "pt") for path in paths]
    sources = {name: file for file in files for name in file.keys()}
    index = Path(directory, "model.safetensors.index.json")
    if index.exists() and (lost := json.loads(index.read_text())["weight_map"].keys() - sources):
        raise DilocoError(f"{directory} lacks the file that holds {min(lost)}; export it again")
    slots = {slot.name: slot for slot in Names(model).slots()}
    for name, file in sources.items():
        shape = tuple(file.get_slice(name).get_shape())
        if name not in slots or slots[name].shape != shape:
            raise DilocoError(
                f"{directory} has {name} of shape {list(shape)}, but the model has no such tensor; "
                "build the model as for training"
            )
    loaded = {identity(slots[name].held) for name in sources}
    trainable = [slot for slot in slots.values() if slot.held.requires_grad and slot.held.numel()]
    if missing := [slot for slot in trainable if identity(slot.held) not in loaded]:
        logger.warning(
            "the export lacks %s, so the model keeps its own values there. That is right only if "
            "they were frozen or excluded in training",
            listed(missing),
        )
    for name, file in sources.items():
        tensor, values = slots[name].tensor, file.get_tensor(name)
        if tensor.is_complex():
            values = torch.view_as_complex(values.float())
        store(values.to(tensor.device, tensor.dtype), tensor)
