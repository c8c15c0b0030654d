"""Estimates a rank's memory, for the choice of its placement and of its micro-batch.

`dilococtl plan` has the same formulas in common/model/training_cost.cc, and
tests/bench/step_trace_bench.py compares them with a trace.
"""

from typing import Any

from .architecture import Description, blocks_of
from .loss import CHUNKS

_MASTER_BYTES = 16  # A parameter has a master, a gradient and two moments.
_LOGIT_BYTES = 8  # A logit of a chunk has a copy in fp32, and a gradient.


class Estimate:
    """The bytes that one model needs. `is_narrow` says that its passes use bf16."""

    def __init__(self, model: Any, description: Description) -> None:
        self._description = description
        sizes = [sum(p.numel() for p in block.parameters()) for block in blocks_of(model)]
        self.parameters: int = model.num_parameters()
        self._ends: int = self.parameters - sum(sizes)
        self._block = max(sizes, default=0)
        can_recompute = description["recomputed_activations"] < description["activations"]
        self.blocks = len(sizes) if can_recompute else 0  # So many can be recomputed.

    def state(self, shards: int, is_narrow: bool) -> int:
        """Returns the bytes that do not depend on the size of a pass."""
        if shards == 1:
            return (_MASTER_BYTES + (2 if is_narrow else 0)) * self.parameters
        # FSDP2 has the embeddings and two blocks whole, and a block's gradients.
        whole = (2 if is_narrow else 4) * (self._ends + 2 * self._block) + 4 * self._block
        return _MASTER_BYTES * self.parameters // shards + whole

    def sequence(self, length: int, recomputed: int, is_narrow: bool) -> int:
        """Returns the bytes that each sequence adds to a pass that recomputes so many blocks."""
        described = self._description
        values = max(1, described["activations"])
        kept = (described.get("activation_bytes") or 3 * values) if is_narrow else 4 * values
        kept += length * described.get("score_bytes", 0)
        # A block's gradients are about as large as what it keeps.
        least = min(1, described["recomputed_activations"] / values + 1 / max(1, self.blocks))
        share = 1 - (1 - least) * recomputed / max(1, self.blocks)
        return int(length * (share * kept + _LOGIT_BYTES * described["vocab"] / CHUNKS))
