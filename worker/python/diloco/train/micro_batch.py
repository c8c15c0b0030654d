"""Decides how many sequences go through the model at a time, and how many blocks are recomputed.

`Trainer` splits each batch into passes of that size, and adds up their gradients.
"""

import contextlib
import math
from pathlib import Path

from .._base.errors import TemporaryDilocoError
from .._base.log import logger
from .._base.private import private_file
from .._base.ranks import Ranks
from .architecture import UsageError
from .placement import Machine, Placement

# Linux kills a process that runs out of memory, and larger passes are no faster on a CPU.
_MAX_CPU_BYTES = 2 << 30
# A sharded site has to restart if it runs out of memory.
_SHARDED_MARGIN = 0.95


def does_not_fit(placement: Placement, what: str) -> UsageError:
    """Returns the error for a site that cannot shrink any further, with its remedies."""
    remedy = "more GPUs" if placement.is_sharded else "--island-shard gradients on several GPUs"
    return UsageError(
        f"out of memory: {what} does not fit on {placement.device}. Use {remedy} (--ranks, "
        "--nodes), a larger or idle device, a smaller model or a shorter data.seq_len; see "
        "dilococtl plan --ranks"
    )


class MicroBatch:
    """The size of a pass for one sequence length, as `sequences` and `recomputed` blocks.

    It starts from an estimate, and `Trainer` calls `shrink` if memory runs out. All ranks create it
    together.
    """

    def __init__(
        self, machine: Machine, placement: Placement, ranks: Ranks, length: int, is_narrow: bool
    ) -> None:
        self._placement = placement
        self._blocks = placement.estimate.blocks
        # A sharded site that has run out of memory leaves the size to try next in this file.
        self._failure = Path(machine.scratch, f"out-of-memory-{ranks.size}-ranks-{length}-tokens")
        room = placement.room_bytes(is_narrow) * (_SHARDED_MARGIN if placement.is_sharded else 1)
        needs = [placement.estimate.sequence(length, n, is_narrow) for n in range(self._blocks + 1)]
        # If most blocks are recomputed anyway, halving the gathers gains more than the others do.
        takes_two = placement.is_sharded and 2 * needs[-1] <= room < needs[self._blocks // 2]
        limit = 0 if machine.recompute else room / (2 if takes_two else 1)
        enough = (n for n, need in enumerate(needs) if need <= limit)
        self.recomputed = next(enough, self._blocks)
        if placement.device.type == "cpu":
            room = min(room, _MAX_CPU_BYTES)
        self.sequences = machine.micro_batch or max(1, int(room // needs[self.recomputed]))
        if placement.is_sharded:
            self._agree(ranks)

    def __str__(self) -> str:
        blocks = f" with recomputation of {self.recomputed} of {self._blocks} blocks"
        return f"micro_batch {self.sequences}{blocks if self.recomputed else ''}"

    def shrink(self, failed: int) -> None:
        """Reacts to a pass of so many sequences that has run out of memory."""
        if failed > 1:
            self.sequences = failed // 2
        elif self.recomputed < self._blocks:
            self.sequences = 1
            self.recomputed = min(self._blocks, self.recomputed + math.ceil(self._blocks / 4))
        else:
            raise does_not_fit(self._placement, "a pass of one sequence")
        if not self._placement.is_sharded:
            logger.warning("out of memory on %s; continuing with %s", self._placement.device, self)
            return
        with contextlib.suppress(OSError):
            private_file(self._failure).write_text(f"{self.sequences} {self.recomputed}")
        raise TemporaryDilocoError(
            f"out of memory on {self._placement.device}, and FSDP2 cannot repeat a pass; start the "
            f"site again, which then uses {self}"
        )

    def _agree(self, ranks: Ranks) -> None:
        """Gives all ranks the smallest size, since a sharded model needs the same passes."""
        with contextlib.suppress(OSError, ValueError):
            sequences, recomputed = map(int, self._failure.read_text().split())
            self.sequences = min(self.sequences, sequences)
            self.recomputed = max(self.recomputed, recomputed)
            logger.warning(
                "memory ran out in an earlier start, so this one uses %s; delete %s to try a "
                "larger size",
                self,
                self._failure,
            )
        self.sequences = min(ranks.collect(self.sequences))
        self.recomputed = max(ranks.collect(self.recomputed))
