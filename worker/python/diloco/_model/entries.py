"""Sorts the entries of a model's state_dict(), and notices when a constant changes.

An entry is synchronised if the run averages it. It is constant if all sites have the same values
and never change them. Otherwise it is local, and `Resume` saves it for a restart.
"""

import weakref
from typing import Literal

import torch
from torch import nn

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.ranks import Ranks
from .extra_state import extra_state_owners
from .samples import checksum, sample
from .tensors import Selection, Slot, has_integers, has_values, identity, listed_names, stored_part

Treatment = Literal["synchronised", "constant", "local"]

_SMALL = 4096  # A tensor of so many values is compared in full at every sync.
_changed: weakref.WeakKeyDictionary[nn.Module, set[str]] = weakref.WeakKeyDictionary()


def has_changed(slot: Slot) -> bool:
    """Whether a worker of this process has seen the tensor change outside the run."""
    return slot.attribute in _changed.get(slot.owner, ())


class Entries:
    """The treatment of each entry, which `Worker.entries` shows.

    The session calls `check` at each sync, and the worker calls `note_step` after each step. Every
    rank makes the same calls. A constant that training changes on any rank is an error.
    """

    def __init__(self, selection: Selection, ranks: Ranks) -> None:
        self._ranks = ranks
        self.treatments: dict[str, Treatment] = {}
        self.unchanged: dict[str, _Watch] = {}  # These are neither trained nor synchronised.
        # The frozen weights that changed only after the last step, as by merging an adapter.
        self.late: set[str] = set()
        self._changed_constants: set[str] = set()
        self._steps = 0
        firsts = set(selection.synced)
        has_others = len(firsts) < len(selection.first_slots)
        synced = {identity(slot.held) for slot in firsts if has_others}
        for slot in selection.first_slots:
            tensor = slot.held
            if slot in firsts or identity(tensor) in synced:
                self.treatments[slot.name] = "synchronised"
                continue
            # Any other buffer is a counter, an observer or a mask.
            is_constant = slot.kind != "buffer" or (has_integers(tensor) and tensor.numel() > 1)
            is_constant &= id(tensor) not in selection.excluded_ids
            self.treatments[slot.name] = "constant" if is_constant else "local"
            if not tensor.requires_grad and (has_values(tensor) or has_integers(tensor)):
                self.unchanged[slot.name] = _Watch(slot, is_constant and slot.kind != "buffer")
        for name in extra_state_owners(selection):
            self.treatments[name] = "local"
        self._has_any = ranks.any(bool(self.unchanged))

    def note_step(self) -> None:
        self.late.clear()
        self._steps += 1
        for watch in self.unchanged.values():
            if watch.may_be_late:
                # By the second step, all of the loop's body has run.
                watch.note_step(in_full=self._steps == 2)

    def note_restored(self, name: str) -> None:
        if watch := self.unchanged.get(name):
            watch.may_be_late = False

    def check(self, in_full: bool = False) -> bool:
        """Makes the watched tensors that have changed local, and returns whether there were any.

        Raises:
            DilocoError: A constant has changed, and a step has followed or made that change.
        """
        has_found = self._find_changes(in_full)
        if trained := sorted(self._changed_constants - self.late):
            raise DilocoError(
                f"the loop has changed {listed_names(trained)}, which the run takes for constant, "
                "so the sites would drift apart and exports would lack the change. To average such "
                "a tensor, make it a float buffer before save_initial; to keep it at each site, "
                "name it in exclude="
            )
        return has_found

    def _find_changes(self, in_full: bool) -> bool:
        own = [name for name, watch in self.unchanged.items() if watch.differs(in_full)]
        if not (self._has_any and self._ranks.any(bool(own))):
            return False
        # A buffer that changes its shape is a mask or a table that the model makes for its input.
        kinds = {n: "local" if self.unchanged[n].is_resized() else self.treatments[n] for n in own}
        reports = self._ranks.collect(kinds)
        found = {name: treatment for report in reports for name, treatment in report.items()}
        trained = self._ranks.collect([name for name in own if not self.unchanged[name].is_late()])
        late = set(found).difference(*trained)
        self.late |= late
        for name in found.keys() & self.unchanged.keys():
            slot = self.unchanged.pop(name).slot
            _changed.setdefault(slot.owner, set()).add(slot.attribute)
            self.treatments[name] = "local"
        self._changed_constants.update(name for name in found if found[name] == "constant")
        if late and self._steps and self._ranks.leads:
            logger.warning(
                "the change to %s showed only after the last optimiser step, so a restart will not "
                "restore it; make it after the `with` block, or name the tensor in exclude=",
                listed_names(sorted(late)),
            )
        return True


class _Watch:
    """Detects a change in one tensor that is not trained.

    It compares a sample, and reads the whole tensor only if that is small or there is a sign of a
    write.
    """

    def __init__(self, slot: Slot, may_be_late: bool) -> None:
        self.slot, self.may_be_late = slot, may_be_late
        tensor = stored_part(slot.held)
        self._stamp, self._checksum = _stamp(slot.held), _checksum(tensor)
        self._sample = self._sample_at_step = _sample(tensor).clone()
        self._shape = slot.held.shape
        self._was_written_by_step = False
        # At a step, FSDP2 may have the gathered weight in the slot.
        self._sharded = slot.held if slot.is_fsdp else None

    def note_step(self, in_full: bool) -> None:
        """Records the tensor's state after a step. It waits for a GPU only with `in_full`."""
        held = self.slot.held if self._sharded is None else self._sharded
        if not (has_values(held) or has_integers(held)):
            return
        tensor = stored_part(held)
        self._sample_at_step = _sample(tensor).clone()
        self._was_written_by_step = _stamp(held) != self._stamp
        if in_full and _checksum(tensor) != self._checksum:
            self.may_be_late = False

    def is_resized(self) -> bool:
        return self.slot.kind == "buffer" and self.slot.held.shape != self._shape

    def is_late(self) -> bool:
        """Whether the change that `differs` has found had left no sign by the last step."""
        if not (self.may_be_late and _are_same(self._sample_at_step, self._sample)):
            return False
        now = _sample(stored_part(self.slot.held))
        return not (self._was_written_by_step and _are_same(now, self._sample))

    def differs(self, in_full: bool) -> bool:
        if not (has_values(self.slot.held) or has_integers(self.slot.held)):
            return False
        tensor, before = stored_part(self.slot.held), self._stamp
        self._stamp = _stamp(self.slot.held)
        # A write through `.data` leaves the stamp as it is. The checksum rounds to fp32, and
        # misses some permutations.
        if not _are_same(_sample(tensor), self._sample):
            return True
        return (in_full or self._stamp != before) and _checksum(tensor) != self._checksum


def _are_same(now: torch.Tensor, before: torch.Tensor) -> bool:
    """Whether the tensors are equal, if a NaN counts as equal to a NaN."""
    before = before.to(now)
    if now.equal(before):
        return True
    return now.shape == before.shape and bool((now.eq(before) | now.isnan() & before.isnan()).all())


def _stamp(tensor: torch.Tensor) -> tuple[int, int]:
    """Returns a value that changes when the tensor is replaced or written in place."""
    return id(tensor), 0 if tensor.is_inference() else tensor._version


def _sample(tensor: torch.Tensor) -> torch.Tensor:
    return tensor.detach() if tensor.numel() <= _SMALL else sample(tensor)


def _checksum(tensor: torch.Tensor) -> object:
    parts = (tensor.real, tensor.imag) if tensor.is_complex() else (tensor,)
    return tensor.shape, [checksum(part.detach()) for part in parts]
