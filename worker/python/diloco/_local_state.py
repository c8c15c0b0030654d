"""Saves and restores the tensors that change in training, but that the run does not have."""

from typing import Any

import torch
from torch.distributed.tensor import DTensor

from ._ranks import Ranks
from ._samples import checksum, sample
from ._tensors import Selection, Slot, has_values, listed_names, local_part


class LocalState:
    """Covers excluded tensors, and the persistent buffers that stay local.

    A tensor that is neither trainable nor has changed is the script's to set, so it is not saved.
    """

    def __init__(
        self, selection: Selection, stepped: dict[str, torch.Tensor], ranks: Ranks
    ) -> None:
        """`stepped` names the optimisers' tensors, of which some may be outside the model."""
        synced = {id(slot.held) for slot in selection.synced}
        slots = [
            slot
            for slot in selection.slots()
            if id(slot.held) in selection.excluded_ids
            or (slot.kind == "buffer" and id(slot.held) not in synced)
        ]
        self._slots: dict[str, Slot] = {slot.name: slot for slot in slots if _is_plain(slot.held)}
        self._outside = {
            name: tensor
            for name, tensor in stepped.items()
            if name[0] in "@#" and id(tensor) in selection.excluded_ids
        }
        tensors = self._tensors()
        self.trainable = [name for name, tensor in tensors.items() if tensor.requires_grad]
        self._boxes = {
            name: [f"{shard.name}{shard.box}" for shard in selection.shards(slot)]
            for name, slot in self._slots.items()
            if isinstance(slot.held, DTensor) or selection.declared(slot) is not None
        }
        has_dtensors = any(isinstance(tensor, DTensor) for tensor in tensors.values())
        # Ranks whose local tensors have other names, boxes or values must each keep their own.
        trained = [local_part(tensors[name]).detach() for name in self.trainable if ranks.size > 1]
        checksums = (checksum(each.real) for each in trained)
        outline = has_dtensors, repr(self._boxes), *tensors, *checksums
        self.is_sharded = len(set(ranks.collect(outline))) > 1 or has_dtensors
        self._first_shapes = {name: _shape(tensor) for name, tensor in tensors.items()}
        self._unchanged = {
            name: (tensor, _version(tensor), sample(tensor))
            for name, tensor in tensors.items()
            if not tensor.requires_grad
        }

    def nbytes(self) -> int:
        return sum(local_part(tensor).nbytes for tensor in self._changed().values())

    def state(self) -> dict[str, Any]:
        return {
            name: {
                "values": local_part(tensor).detach(),
                "first_shape": self._first_shapes[name],
                "boxes": self._boxes.get(name),
            }
            for name, tensor in self._changed().items()
        }

    def restore(self, saved: dict[str, Any]) -> tuple[list[str], list[str]]:
        """Returns the names that were restored, and a sentence on those that were not."""
        restored, lost = [], []
        for name, tensor in self._tensors().items():
            entry, slot = saved.get(name), self._slots.get(name)
            boxes = self._boxes.get(name)
            if entry and entry.get("boxes", boxes) != boxes:
                lost.append(name)
                continue
            if entry and _shape(entry["values"]) == _shape(tensor):
                with torch.inference_mode(tensor.is_inference()):
                    local_part(tensor).detach().copy_(entry["values"])
            elif (
                entry and slot and slot.kind == "buffer" and entry["first_shape"] == _shape(tensor)
            ):
                # Training has resized it, as an observer does.
                setattr(slot.owner, slot.attribute, entry["values"].to(tensor.device))
            else:
                lost += [name] * bool(entry or tensor.requires_grad)
                continue
            restored.append(name)
            self._unchanged.pop(name, None)
        problem = f"no saved values fit {listed_names(lost)}, which stay local (exclude=)"
        return restored, [problem] * bool(lost)

    def _tensors(self) -> dict[str, torch.Tensor]:
        held = {name: slot.held for name, slot in self._slots.items() if slot.held is not None}
        return held | self._outside

    def _changed(self) -> dict[str, torch.Tensor]:
        tensors = self._tensors()
        for name, (first, version, values) in list(self._unchanged.items()):
            now = tensors.get(name)
            # A write through `.data` leaves the version as it is.
            if now is not first or _version(first) != version or not _same(sample(first), values):
                del self._unchanged[name]
        return {name: tensor for name, tensor in tensors.items() if name not in self._unchanged}


def _is_plain(tensor: torch.Tensor) -> bool:
    counts = (torch.bool, torch.uint8, torch.int8, torch.int16, torch.int32, torch.int64)
    is_dense = type(tensor) is torch.Tensor and tensor.layout == torch.strided
    return has_values(tensor) or (is_dense and tensor.dtype in counts and not tensor.is_meta)


def _shape(tensor: torch.Tensor) -> list[int]:
    return list(local_part(tensor).shape)


def _version(tensor: torch.Tensor) -> int:
    return 0 if tensor.is_inference() else tensor._version


def _same(now: torch.Tensor, before: torch.Tensor) -> bool:
    return now.dtype == before.dtype and now.cpu().equal(before.cpu())
