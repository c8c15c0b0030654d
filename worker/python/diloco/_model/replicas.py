"""Checks that the ranks that hold the same part of a parameter have the same values there.

A sync reads such a part from one rank and writes it to all. If the ranks were not true replicas,
that would silently discard the other ranks' training.
"""

from collections.abc import Callable, Hashable, Iterable
from typing import TypeVar

import numpy as np
import torch
from torch.distributed.tensor import DTensor

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.ranks import Ranks
from .catalog import Holder
from .parameters import Parameters
from .samples import Values, checksum, on_host, sample
from .tensors import listed_names

T = TypeVar("T")

# Kernels that are not deterministic let replicas drift by much less than this share of a change.
_MOST_DRIFT = 0.25

TIE_ADVICE = (
    "If pipeline stages share a weight under two names, such as an embedding and a head, give "
    "both the embedding's name with shards="
)


class Replicas:
    """The groups of ranks that hold the same box of a parameter. Buffers may differ.

    `Selected` calls `check_equal` at the start. The session calls `note_start` before each step and
    `check_trained_alike` at a sync. Every rank makes the same calls, and raises the same error.
    """

    def __init__(self, parameters: Parameters, ranks: Ranks) -> None:
        self._parameters = parameters
        self._ranks = ranks
        self._starts: dict[int, Values] | None = None
        self._may_have_ties = False
        self._ties: list[list[str]] = []  # Training has kept these equal until the current sync.
        self._groups = [
            (name, holders, boxes is whole.sources)
            for name, whole in parameters.catalog.tensors.items()
            for boxes in (whole.masters, whole.others)
            for holders in boxes.values()
            if len(holders) > 1 and whole.kind != "buffer"
        ]
        self._awaits_training = any(is_read for _, _, is_read in self._groups)

    def check_equal(self) -> None:
        """Raises if replicas begin with different values.

        Within its mesh, a DTensor is known to be replicated, so it may begin with any values.
        """
        own = {
            holder.number: checksum(self._parameters.shards[holder.number].values)
            for _, holders, _ in self._groups
            for holder in holders
            if holder.rank == self._ranks.rank and self._is_compared(holder, holders)
        }
        self._compare(
            own,
            lambda first, second: first != second,
            "at the start, which a sync would overwrite. If the ranks hold different parts of "
            "a tensor, describe them with shards=. If they are replicas, give them the same seed. "
            "Pipeline stages must keep the whole model's names",
        )

    def warn_of_ties(self) -> None:
        """Equal values may also be untied copies, so only `note_start` can be sure of a fault."""
        ties = self._find_ties()
        self._may_have_ties = bool(ties)
        if ties and self._ranks.leads:
            logger.warning(
                "%s are equal on different ranks, but the run takes them for separate "
                "tensors, so a sync may untie them. %s",
                " and ".join(ties[0]),
                TIE_ADVICE,
            )

    def _find_ties(self) -> list[list[str]]:
        """Looks for a copy of an embedding on another stage. Other layers often begin as clones."""
        tensors = self._parameters.catalog.tensors
        tables = {name for name, whole in tensors.items() if whole.kind == "embedding"}
        shapes = {tensors[name].shape for name in tables}
        own: dict[Hashable, set[str]] = {}
        for number, shard in enumerate(self._parameters.shards):
            if shard.shape not in shapes:
                continue
            values = self._sample(number)
            if len(np.unique(values)) > 1:
                own.setdefault((shard.box, values.tobytes()), set()).add(shard.name)
        reports = self._ranks.collect(own)
        ties = []
        for key in dict.fromkeys(key for report in reports for key in report):
            groups = [report[key] for report in reports if key in report]
            names = set().union(*groups)
            if names & tables and names not in groups:
                ties.append(sorted(names))
        return ties

    def note_start(self) -> None:
        """Call this before each step, so that a sync's changes are not taken for training."""
        if self._ties:
            ties, self._ties = self._ties, []
            kept = self._find_ties()
            if untied := [names for names in ties if names not in kept]:
                raise DilocoError(
                    f"a sync has untied {' and '.join(untied[0])}, which training had kept equal "
                    f"on different ranks. {TIE_ADVICE}, and begin a new run"
                )
        if self._awaits_training and self._starts is None:
            self._starts = {number: self._sample(number) for number in self._own_sources()}

    def check_trained_alike(self) -> None:
        """Until training has moved a weight, this looks for tensors that only began equal."""
        if self._may_have_ties and not self._ties:
            self._ties = self._find_ties()
            self._may_have_ties = bool(self._ties)
        starts, self._starts = self._starts, None
        if starts is None:
            return
        own = {}
        for number, start in starts.items():
            now, dtype = self._sample(number), self._parameters.shards[number].values.dtype
            rounding = torch.finfo(dtype).eps * np.linalg.norm(now)
            own[number] = now, _MOST_DRIFT * np.linalg.norm(now - start) + rounding
        has_moved = any((own[number][0] != start).any() for number, start in starts.items())
        self._awaits_training = not any(self._ranks.collect(has_moved))
        self._compare(
            own,
            lambda first, second: bool(np.linalg.norm(first[0] - second[0]) > first[1]),
            "after training, so nothing was submitted. If the ranks hold different parts of a "
            "tensor, describe them with shards=. If they are replicas, average their gradients",
        )

    def _is_compared(self, own: Holder, holders: list[Holder]) -> bool:
        """The first holder in a mesh stands for that mesh, if there are holders outside it."""
        tensor = self._parameters.owners[own.number].held
        if not isinstance(tensor, DTensor):
            return True
        mesh = set(tensor.device_mesh.mesh.flatten().tolist())
        inside = [each for each in holders if each.rank in mesh]
        return own == inside[0] and inside != holders

    def _own_sources(self) -> Iterable[int]:
        groups = (holders for _, holders, is_read in self._groups if is_read)
        return (each.number for group in groups for each in group if each.rank == self._ranks.rank)

    def _sample(self, number: int) -> Values:
        row: Values = on_host([sample(self._parameters.shards[number].values)])[0]
        return row

    def _compare(self, own: dict[int, T], differ: Callable[[T, T], bool], advice: str) -> None:
        """Only holders of one dtype are compared, because a copy of master weights is rounded."""
        shards = self._parameters.shards
        reports = self._ranks.collect({n: (shards[n].values.dtype, own[n]) for n in own})
        faults: dict[str, tuple[Holder, Holder]] = {}
        for name, holders, _ in self._groups:
            firsts: dict[torch.dtype, tuple[Holder, T]] = {}
            for holder in (each for each in holders if each.number in reports[each.rank]):
                dtype, value = reports[holder.rank][holder.number]
                first, wanted = firsts.setdefault(dtype, (holder, value))
                if differ(wanted, value):
                    faults.setdefault(name, (first, holder))
        if faults:
            first, second = next(iter(faults.values()))
            raise DilocoError(
                f"ranks {first.rank} and {second.rank} hold different values of "
                f"{listed_names(list(faults))} {advice}"
            )
