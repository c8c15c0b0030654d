"""Counts a batch once, although several ranks work on it and may each log its tokens."""

from collections import Counter

from torch import nn
from torch.distributed.tensor import DTensor

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.ranks import Ranks
from .._model.parameters import Parameters
from .._model.tensors import Selection, Slot


class Tokens:
    """Every rank creates this together, and only the leader asks it."""

    def __init__(
        self, given: int | None, selection: Selection, parameters: Parameters, ranks: Ranks
    ) -> None:
        degree = max(ranks.collect(max(map(_tensor_parallel_degree, selection.synced), default=1)))
        # The ranks of a pipeline stage have the same modules, even if they hold no values of some.
        # An embedding does not show a stage, because it may be tied to the last stage's head.
        names = {name for slot in selection.synced for name in selection.run_names(slot)}
        stages = Counter(name for each in ranks.collect(names) for name in each)
        tensors = parameters.catalog.tensors
        sizes = [stages[name] for name in tensors if tensors[name].kind == "parameter"]
        self._batches = given or max(1, max(sizes, default=ranks.size) // degree)
        self._may_warn, self._has_shards = not given, selection.declare is not None
        if self._batches > ranks.size:
            raise DilocoError(f"data_parallel={given}, but this worker has {ranks.size} ranks")

    def share(self, loggers: float) -> float:
        """The factor for a sum of tokens to which so many ranks have contributed."""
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


def _tensor_parallel_degree(slot: Slot) -> int:
    """Ranks that split a layer share their batch, unless FSDP2 has made that cut."""
    tensor = slot.held
    if not (isinstance(tensor, DTensor) and isinstance(slot.owner, nn.Linear | nn.Embedding)):
        return 1
    mesh = zip(tensor.placements, tensor.device_mesh.shape, strict=True)
    cuts = [count for placement, count in mesh if not placement.is_replicate()]
    return int(cuts[-1]) if len(cuts) > slot.is_fsdp else 1
