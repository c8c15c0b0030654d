"""Keeps what the exports of a pretrained model need of its checkpoint.

initial.py makes an `Origin` when it has loaded the checkpoint, and passes its layout and its files
to `write_initial`.
"""

import copy
from pathlib import Path
from typing import Any

from .._export.checkpoint import DEQUANTISED, Checkpoint
from .._export.pretrained import PROCESSOR_FILES, source_files
from .._model.tensors import identity

_QUANTISATION_KEYS = ("quant_method", "weight_block_size", "activation_scheme", "scale_fmt")


def dequantisation(values: dict[str, Any]) -> dict[str, Any]:
    """Returns the settings that make transformers dequantise a checkpoint, or none if it cannot.

    Other keys of the checkpoint's `quantization_config` could name code, so they are left out.
    """
    given = values.get("quantization_config")
    if not isinstance(given, dict) or given.get("quant_method") not in DEQUANTISED:
        return {}
    return {key: given[key] for key in _QUANTISATION_KEYS if key in given} | {"dequantize": True}


class Origin:
    """The layout of a run's checkpoint, and the files that describe all of its parts."""

    def __init__(
        self, source: Path, loaded: Any, names: dict[str, str], model: Any, whole: Any
    ) -> None:
        """Compares the checkpoint in `source` with `loaded`, which transformers has made of it.

        Args:
            names: The name in `loaded` of each tensor of `model`, which the run trains.
            whole: The checkpoint's configuration, if `model` is only its language model.
        """
        firsts: dict[object, str] = {}
        tensors = model.state_dict()
        ours = {names[n]: firsts.setdefault(identity(tensors[n]), n) for n in tensors}
        # The trial step widens a routing bias, whose values may have been rounded by then.
        self._dtypes = {name: tensor.dtype for name, tensor in tensors.items()}
        self._checkpoint = Checkpoint(source)
        self.layout = self._checkpoint.layout(loaded, ours)
        self.files: dict[str, str] = {}
        if whole is not None and self.layout.cuts:
            config = copy.deepcopy(whole)
            config.architectures = config.architectures or [type(loaded).__name__]
            for each in (config, config.get_text_config()):
                each.tie_word_embeddings = getattr(model.config, "tie_word_embeddings", False)
            self.files = source_files(str(source), PROCESSOR_FILES)
            self.files["config.json"] = config.to_json_string()

    def restore_precision(self, model: Any) -> None:
        """Call this last, since a model with tensors of several types may not run."""
        self._checkpoint.restore_precision(model, self.layout, self._dtypes)
