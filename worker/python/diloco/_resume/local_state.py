"""Saves and restores the tensors that change in training, but that the run does not have.

Examples are the tensors in `exclude=`, and counters. `Resume` puts them into its state file.
"""

from typing import Any

import torch
from torch.distributed.tensor import DTensor

from .._base.ranks import Ranks
from .._model.entries import Entries
from .._model.finite import is_finite
from .._model.samples import checksum
from .._model.tensors import Selection, Slot, has_integers, has_values, listed_names, stored_part


class LocalState:
    """The tensors of one rank's state_dict() that are not synchronised.

    A tensor that is neither trainable nor has changed is the script's to set, so it is not saved.
    Nor is a frozen weight that changed only after the last step.
    """

    def __init__(
        self, selection: Selection, entries: Entries, stepped: dict[str, torch.Tensor], ranks: Ranks
    ) -> None:
        """`stepped` names the optimisers' tensors, of which some may be outside the model."""
        self._entries = entries
        slots = [s for s in selection.first_slots if entries.treatments[s.name] != "synchronised"]
        self._slots: dict[str, Slot] = {slot.name: slot for slot in slots if _is_kept(slot.held)}
        # `OptimizerState.named` begins the name of a tensor outside the model with @ or #.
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
        self._first_shapes = {name: _shape(tensor) for name, tensor in tensors.items()}
        self._with_nan = {
            slot.name
            for slot in slots
            if slot.kind == "buffer" and not is_finite(slot.held, allow_infinity=True)
        }
        # Frozen parameters have no say in the files' layout, which saved states have fixed.
        for slot in slots:
            if slot.kind != "buffer" and id(slot.held) not in selection.excluded_ids:
                tensors.pop(slot.name, None)
        has_dtensors = any(isinstance(tensor, DTensor) for tensor in tensors.values())
        # Ranks whose local tensors have other names, boxes or values must each keep their own.
        trained = [tensors[name] for name in self.trainable if ranks.size > 1]
        checksums = (checksum(stored_part(each).detach().real) for each in trained)
        outline = has_dtensors, repr(list(map(self._boxes.get, tensors))), *tensors, *checksums
        self.is_sharded = len(set(ranks.collect(outline))) > 1 or has_dtensors

    def has_new_nan(self) -> bool:
        changed = [each for name, each in self._changed().items() if name not in self._with_nan]
        return not is_finite(changed, allow_infinity=True)

    def nbytes(self) -> int:
        return sum(stored_part(tensor).nbytes for tensor in self._changed().values())

    def state(self) -> dict[str, Any]:
        return {
            name: {
                "values": stored_part(tensor).detach(),
                "first_shape": self._first_shapes[name],
                "boxes": self._boxes.get(name),
            }
            for name, tensor in self._changed().items()
        }

    def restore(self, saved: dict[str, Any]) -> tuple[list[str], list[str]]:
        """Loads what `state` returned. Returns the restored names, and a sentence on any other."""
        restored, lost = [], []
        for name, tensor in self._tensors().items():
            entry, slot = saved.get(name), self._slots.get(name)
            boxes = self._boxes.get(name)
            if entry and entry.get("boxes", boxes) != boxes:
                lost.append(name)
                continue
            if entry and _shape(entry["values"]) == _shape(tensor):
                with torch.inference_mode(tensor.is_inference()):
                    stored_part(tensor).detach().copy_(entry["values"])
            elif (
                entry and slot and slot.kind == "buffer" and entry["first_shape"] == _shape(tensor)
            ):
                # Training has resized it, as an observer does.
                setattr(slot.owner, slot.attribute, entry["values"].to(tensor.device))
            else:
                if entry or tensor.requires_grad:
                    lost.append(name)
                continue
            restored.append(name)
            self._entries.note_restored(name)
        problem = f"no saved values fit {listed_names(lost)}, which stay local"
        return restored, [problem] if lost else []

    def _tensors(self) -> dict[str, torch.Tensor]:
        held = {name: slot.held for name, slot in self._slots.items() if slot.held is not None}
        return held | self._outside

    def _changed(self) -> dict[str, torch.Tensor]:
        left_out = self._entries.unchanged.keys() | self._entries.late
        return {name: tensor for name, tensor in self._tensors().items() if name not in left_out}


def _is_kept(tensor: torch.Tensor) -> bool:
    is_placeholder = tensor.requires_grad and not tensor.numel()
    return (has_values(tensor) or has_integers(tensor)) and not is_placeholder


def _shape(tensor: torch.Tensor) -> list[int]:
    return list(stored_part(tensor).shape)
