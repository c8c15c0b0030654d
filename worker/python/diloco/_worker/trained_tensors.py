"""Checks that the tensors that are trained are the ones that the run synchronises.

A tensor that trains outside the run would make the sites drift apart without any sign.
"""

from collections import Counter
from collections.abc import Hashable

import torch
from torch import nn

from .._base.errors import DilocoError
from .._model.optimizers import Optimizers
from .._model.samples import sample
from .._model.tensors import Selection, Slot, has_values, identity, listed, local_part


class Membership:
    """Compares the optimiser's tensors and the model's with the run's.

    The session calls `check` on every rank when it joins and before each sync, and that raises
    DilocoError for a fault.
    """

    def __init__(self, selection: Selection, optimizers: Optimizers, leads: bool) -> None:
        self._selection = selection
        self._optimizers = optimizers
        self._parameters = [slot for slot in selection.synced if slot.kind != "buffer"]
        self._unsynced = {slot.name: sample(slot.held) for slot in selection.frozen}
        # With `shards=`, a later rank may step a partition that has only padding.
        self._may_have_padding = selection.declare is not None and not leads
        self._names = {slot.name for slot in selection.first_slots}

    def check(self) -> None:
        if any("train_mode" in group for group in self._optimizers.groups()):
            raise DilocoError(
                "a schedule-free optimiser keeps a second set of weights, which undoes each sync "
                "and which exports would lack; use one such as AdamW, with diloco.scheduler"
            )
        slots = list(self._selection.slots())
        ids = {id(slot.held) for slot in slots}
        if gone := [slot for slot in self._selection.synced if id(slot.held) not in ids]:
            raise DilocoError(
                f"the model no longer has the run's {listed(gone)}; a run's tensors are fixed, so "
                "change the model before diloco.save_initial"
            )
        stepped = {id(tensor): tensor for tensor in self._optimizers.tensors()}
        excluded = self._selection.excluded_ids | self._selection.find_excluded(slots)
        included = [slot for slot in slots if id(slot.held) not in excluded] if excluded else slots
        self._check_unsynced(included, stepped)
        self._check_new_buffers(included)
        outside = [
            tensor
            for key, tensor in stepped.items()
            if key not in ids and key not in excluded and tensor.numel()
        ]
        if outside:
            declared = (self._selection.declared(slot) or () for slot in self._parameters)
            memory = {_memory(slot.held) for slot in slots}
            memory.update(_memory(shard.values) for shards in declared for shard in shards)
            self._check_outside([each for each in outside if _memory(each) not in memory], stepped)

    def _check_new_buffers(self, slots: list[Slot]) -> None:
        if new := [s for s in slots if s.kind == "buffer" and s.name not in self._names]:
            raise DilocoError(
                f"the model has gained {listed(new)}, which exports and restarts would lack; give "
                "such a buffer its shape before diloco.save_initial, or register it with "
                "persistent=False"
            )

    def _check_unsynced(self, slots: list[Slot], stepped: dict[int, torch.Tensor]) -> None:
        synced = {id(slot.held) for slot in self._selection.synced}
        others = [slot for slot in slots if slot.kind != "buffer" and id(slot.held) not in synced]
        trained = [slot for slot in others if self._is_trained(slot, id(slot.held) in stepped)]
        if not trained:
            return
        tied = {identity(slot.held) for slot in self._parameters}
        if trained := [slot for slot in trained if identity(slot.held) not in tied]:
            raise DilocoError(
                f"the run does not have {listed(trained)}, which this worker trains, so the sites "
                "would drift apart. A tensor that is frozen or absent in diloco.save_initial is "
                "never synchronised: leave it trainable and give it a learning rate of 0 at first, "
                "or name it in exclude="
            )

    def _is_trained(self, slot: Slot, stepped: bool) -> bool:
        """Whether a tensor outside the run is being trained.

        Some loops set requires_grad on a whole model, so that flag alone proves nothing.
        """
        tensor = slot.held
        has_state = stepped and bool(self._optimizers.state_of(tensor))
        if not (tensor.requires_grad or has_state) or not has_values(tensor) or not tensor.numel():
            return False
        if has_state and tensor.requires_grad:
            return True
        now = sample(tensor)
        if slot.name not in self._unsynced:
            self._unsynced[slot.name] = now
            return stepped
        return not self._unsynced[slot.name].to(now).equal(now)

    def _check_outside(self, outside: list[torch.Tensor], stepped: dict[int, torch.Tensor]) -> None:
        """Judges the optimiser's tensors that the model does not have."""
        idle = [slot for slot in self._parameters if id(slot.held) not in stepped]
        trainable = [tensor for tensor in outside if tensor.requires_grad]
        if trainable and _kinds(trainable) == _kinds([slot.held for slot in idle]):
            raise DilocoError(
                f"the optimiser trains copies of {listed(idle)}, and not the model's own, so the "
                "run would learn nothing there. Pass the model that the optimiser was made for, "
                "and create the optimiser after replacing or sharding parameters"
            )
        # Master weights, which may be flat, are judged by what they do to a sync.
        are_masters = sum(each.numel() for each in outside) == sum(s.held.numel() for s in idle)
        if trainable and not are_masters and not self._may_have_padding:
            lacking = f"; it lacks the model's {listed(idle)}" if idle else ""
            raise DilocoError(
                f"the optimiser trains {len(trainable)} tensors that are not in the model, the "
                f"first of shape {list(trainable[0].shape)}, and the run would not synchronise "
                f"them{lacking}. Pass a module that holds everything, such as nn.ModuleDict, or "
                "name them in exclude="
            )


def _kinds(tensors: list[torch.Tensor]) -> Counter[Hashable]:
    return Counter((each.shape, each.dtype, isinstance(each, nn.Parameter)) for each in tensors)


def _memory(tensor: torch.Tensor) -> Hashable:
    """Returns a key that is equal for views of one flat buffer."""
    if not has_values(tensor):
        return id(tensor)
    return tensor.device, local_part(tensor).untyped_storage().data_ptr()
