"""Selects a model's tensors as release 0.2 did, for the stored runs that it has started.

A run's tensor list never changes. Release 0.2 left complex buffers out, and kept the prefixes of
most wrappers in the names. The session tries this selection if the coordinator refuses today's.
"""

from torch import nn

from .select import Selected
from .tensors import FLOATS, Selection


class _LegacySelection(Selection):
    """A selection without complex buffers, whose names lose only PyTorch's own wrappers."""

    _buffer_dtypes = FLOATS

    def _state_dict_omits(self, module: nn.Module, name: str, child: nn.Module) -> bool:
        return False


class LegacySelected(Selected):
    """The ranks' agreement on the selection of release 0.2."""

    _selection_type = _LegacySelection

    def _warn_of_ties(self) -> None:
        """Does nothing, because the first attempt to join has already warned."""
