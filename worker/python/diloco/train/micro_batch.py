"""Decides how many sequences go through the model at a time, and whether it recomputes.

`Trainer` splits each batch into passes of that size, and adds up their gradients.
"""

import contextlib
from pathlib import Path

import torch

from .._base.errors import TemporaryDilocoError
from .._base.log import logger
from .._base.private import private_file
from .._base.ranks import Ranks
from .architecture import Description, UsageError
from .placement import Machine, Placement, token_bytes

# Linux kills a process that runs out of memory, and larger passes are no faster on a CPU.
_MAX_CPU_BYTES = 2 << 30
# A sharded site has to restart if it runs out of memory.
_SHARDED_MARGIN = 0.6


def is_out_of_memory(error: BaseException) -> bool:
    on_host = isinstance(error, RuntimeError) and "can't allocate memory" in str(error)
    return on_host or isinstance(error, torch.OutOfMemoryError | MemoryError)


def does_not_fit(placement: Placement, what: str) -> UsageError:
    """Returns the error for a site that cannot shrink any further, with its remedies."""
    remedy = "more GPUs" if placement.is_sharded else "--island-shard gradients on several GPUs"
    return UsageError(
        f"out of memory: {what} does not fit on {placement.device}. Use {remedy} (--ranks, "
        "--nodes), a larger or idle device, a smaller model or a shorter data.seq_len; see "
        "dilococtl plan --ranks"
    )


class MicroBatch:
    """The size of a pass for one sequence length, as `sequences` and `recomputes`.

    It starts from an estimate, and `Trainer` calls `shrink` if memory runs out. All ranks create it
    together.
    """

    def __init__(
        self,
        description: Description,
        machine: Machine,
        placement: Placement,
        ranks: Ranks,
        length: int,
    ) -> None:
        self._placement = placement
        self._may_recompute = description["recomputed_activations"] < description["activations"]
        # A sharded site that has run out of memory leaves the size that failed in this file.
        self._failure = Path(machine.scratch, f"out-of-memory-{ranks.size}-ranks-{length}-tokens")
        room = placement.room_bytes * (_SHARDED_MARGIN if placement.is_sharded else 1)
        is_tight = length * token_bytes(description, False) > room
        self.recomputes = self._may_recompute and (machine.recompute or is_tight)
        if placement.device.type == "cpu":
            room = min(room, _MAX_CPU_BYTES)
        fitting = int(room // (length * token_bytes(description, self.recomputes)))
        self.sequences = machine.micro_batch or max(1, fitting)
        if placement.is_sharded:
            self._agree(ranks)

    def shrink(self, failed: int) -> None:
        """Reacts to a pass of so many sequences that has run out of memory."""
        if failed == 1 and (self.recomputes or not self._may_recompute):
            raise does_not_fit(self._placement, "a pass of one sequence")
        self._go_below(failed)
        change = f"micro_batch {self.sequences}"
        if self.recomputes:
            change += " with recomputation"
        if not self._placement.is_sharded:
            logger.warning(
                "out of memory on %s; continuing with %s", self._placement.device, change
            )
            return
        with contextlib.suppress(OSError):
            private_file(self._failure).write_text(str(failed))
        raise TemporaryDilocoError(
            f"out of memory on {self._placement.device}, and FSDP2 cannot repeat a pass; start the "
            f"site again, which then uses {change}"
        )

    def _go_below(self, failed: int) -> None:
        self.sequences = min(self.sequences, max(1, failed // 2))
        self.recomputes |= failed == 1 and self._may_recompute

    def _agree(self, ranks: Ranks) -> None:
        """Gives all ranks the smallest size, since a sharded model needs the same passes."""
        with contextlib.suppress(OSError, ValueError):
            self._go_below(int(self._failure.read_text()))
            logger.warning(
                "memory ran out in an earlier start, so this one uses micro_batch %d; delete %s to "
                "try a larger size",
                self.sequences,
                self._failure,
            )
        self.sequences = min(ranks.collect(self.sequences))
        self.recomputes = any(ranks.collect(self.recomputes))
