"""Counts a batch's tokens once, although several ranks work on it and may each log them.

The ranks of a pipeline or of a tensor-parallel group share one batch. The session adds up what all
ranks log, and multiplies that sum by `Tokens.share`.
"""

from collections import Counter

from torch import nn
from torch.distributed.tensor import DTensor

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.ranks import Ranks
from .._model.parameters import Parameters
from .._model.tensors import Selection, Slot


class Tokens:
    """Knows how many different batches the ranks train on in one step.

    Every rank creates this together, and only the leader calls `share`.
    """

    def __init__(
        self, given: int | None, selection: Selection, parameters: Parameters, ranks: Ranks
    ) -> None:
        """`given` is the user's `data_parallel=`, which overrides what the layout suggests."""
        own_degree = max(map(_tensor_parallel_degree, selection.synced), default=1)
        degree = max(ranks.collect(own_degree))
        stage_ranks = _ranks_in_a_stage(selection, parameters, ranks)
        self._batches = given or max(1, stage_ranks // degree)
        self._may_warn = not given
        self._has_shards = selection.declare is not None
        if self._batches > ranks.size:
            raise DilocoError(f"data_parallel={given}, but this worker has {ranks.size} ranks")

    def share(self, loggers: float) -> float:
        """Returns the factor for a sum of tokens to which `loggers` ranks have contributed."""
        share = min(1.0, self._batches / max(loggers, 1))
        may_count_twice = self._has_shards and min(loggers, self._batches) > 1
        if self._may_warn and (share < 1 or may_count_twice):
            self._may_warn = False
            logger.warning(
                "%d ranks log tokens, which are counted as if the number of different batches in "
                "a step were %d; confirm or correct that number with data_parallel=",
                loggers,
                self._batches,
            )
        return share


def _ranks_in_a_stage(selection: Selection, parameters: Parameters, ranks: Ranks) -> int:
    """Returns the size of the largest pipeline stage, which without a pipeline is all ranks.

    The ranks of a stage have the same modules, even if they hold no values of some. An embedding
    does not show a stage, because it may be tied to the last stage's head.
    """
    own_names = {name for slot in selection.synced for name in selection.run_names(slot)}
    ranks_with = Counter(name for names in ranks.collect(own_names) for name in names)
    tensors = parameters.catalog.tensors
    sizes = [ranks_with[name] for name, whole in tensors.items() if whole.kind == "parameter"]
    return max(sizes, default=ranks.size)


def _tensor_parallel_degree(slot: Slot) -> int:
    """Returns how many ranks split this layer and therefore share their batch."""
    tensor = slot.held
    if not (isinstance(tensor, DTensor) and isinstance(slot.owner, nn.Linear | nn.Embedding)):
        return 1
    mesh = zip(tensor.placements, tensor.device_mesh.shape, strict=True)
    cuts = [count for placement, count in mesh if not placement.is_replicate()]
    if slot.is_fsdp:  # The first cut is FSDP2's, whose ranks have different batches.
        cuts = cuts[1:]
    return int(cuts[-1]) if cuts else 1
