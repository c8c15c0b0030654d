"""Makes the ranks agree on the tensors that the run synchronises, and on who holds them.

The session and `save_initial` both begin with `Selected`, so they see the same tensors.
"""

from torch import nn

from .._base.errors import DilocoError
from .._base.ranks import Ranks
from .mapping import check_mapping
from .parameters import Parameters
from .replicas import Replicas
from .shards import Shards
from .tensors import Exclude, Selection, check_finite, listed, listed_names


class Selected:
    """The checked selection of all ranks, with access to its values.

    `selection` is this rank's list. `synced` and `frozen` read and write those tensors across the
    ranks. Every rank creates this together, and all of them raise if the model is unusable on any.
    """

    _selection_type = Selection

    def __init__(
        self, model: nn.Module, exclude: Exclude, shards: Shards | None, ranks: Ranks
    ) -> None:
        selection = ranks.agree(lambda: self._selection_type(model, exclude, shards))
        self.selection = selection
        if unmatched := set.intersection(*ranks.collect(selection.unmatched_exclusions())):
            raise DilocoError(
                f"exclude={min(unmatched)!r} matches no tensor; the model has "
                f"{listed(list(selection.slots()))}"
            )
        self.synced = Parameters(selection, selection.synced, ranks)
        self.frozen = Parameters(selection, selection.frozen, ranks)
        tensors = self.synced.catalog.tensors
        if all(whole.kind == "buffer" for whole in tensors.values()):
            beyond = ", apart from those in exclude=" if selection.excluded else ""
            raise DilocoError(
                f"the model has no parameter with requires_grad=True{beyond}; "
                "unfreeze those that the run should train"
            )
        ranks.agree(self._check_own)
        ranks.agree(lambda: check_mapping(selection, "at the start"))
        self.replicas = Replicas(self.synced, ranks)
        self.replicas.check_equal()
        if ranks.size > 1:
            self._warn_of_ties()

    def _warn_of_ties(self) -> None:
        self.replicas.warn_of_ties()

    def _check_own(self) -> None:
        selection = self.selection
        for shard, slot in zip(self.synced.shards, self.synced.owners, strict=True):
            if slot.kind != "buffer" or shard.values.isnan().any():
                check_finite(shard.name, shard.values)
        others = [*selection.frozen, *selection.excluded]
        names = {name for slot in others for name in selection.run_names(slot)}
        if mixed := sorted(names & self.synced.catalog.tensors.keys()):
            raise DilocoError(
                f"{listed_names(mixed)} is frozen or excluded, but another rank trains it; the "
                "ranks are one worker, so they must agree"
            )
        for slot in selection.excluded:
            if any(shard.master for shard in selection.declared(slot) or ()):
                raise DilocoError(
                    f"exclude= names {slot.name}, whose master weights a restart would not "
                    "restore; synchronise or freeze it"
                )
