"""Writes and reads checkpoint_layout.json, by which exports get the tensors of a checkpoint.

A transformers model has other tensors in memory than on disk, such as one stack for all experts.
`write_initial` attaches the result of `layout_record`, the coordinator follows it in each export,
and `load_export` undoes it with `run_tensors`. See common/model/README.md for the record.
"""

import json
import operator
import re
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch

from .._base.errors import DilocoError
from .._base.log import logger
from .cuts import Cut, NotACutError, Shape, scatter, sources_of, trace_cuts

LAYOUT_FILE = "checkpoint_layout.json"
BOTH_16_BITS = ["bf16", "fp16"]
Readers = dict[str, Callable[[], torch.Tensor]]


@dataclass
class Layout:
    """The tensors of an export. A tensor of the run that no cut reads keeps its name."""

    cuts: dict[str, Cut] = field(default_factory=dict)
    # These read the checkpoint's tensors that are no part of the run's model.
    untrained: Readers = field(default_factory=dict)
    # The checkpoint has 16-bit weights, so the cuts already say which of them stay in fp32.
    has_16_bits: bool = False


def saved_cuts(model: Any, shapes: dict[str, Shape]) -> dict[str, Cut]:
    """Returns the tensors that the model's `save_pretrained` would make of these.

    Raises:
        NotACutError: transformers cannot save the model, or does more than copy its values.
    """
    try:
        from transformers.core_model_loading import revert_weight_conversion
    except ImportError:  # Before version 5, a checkpoint had the tensors of the model.
        return plain_cuts(shapes)
    try:
        return trace_cuts(lambda tensors: revert_weight_conversion(model, tensors), shapes)
    except (RuntimeError, ValueError, LookupError) as reason:
        raise NotACutError(f"transformers cannot save the model: {reason}") from reason


def saved_layout(model: Any, shapes: dict[str, Shape], is_required: bool) -> Layout:
    """Returns the layout of `save_pretrained`, or else the model's own unless that is required."""
    try:
        return Layout(saved_cuts(model, shapes))
    except NotACutError as reason:
        problem = f"exports cannot have the tensors of this family's checkpoints, because {reason}"
    if is_required:
        raise DilocoError(f"{problem}; train it with your own loop (docs/python.md)")
    logger.warning("%s. They will have those in memory, which transformers loads too", problem)
    return Layout()


def plain_cuts(shapes: dict[str, Shape]) -> dict[str, Cut]:
    return {name: {"from": name} for name in shapes}


def layout_record(
    model: Any, shapes: dict[str, Shape], buffers: set[str], layout: Layout
) -> tuple[str, Readers]:
    """Returns the record's text, and the tensors that exports need besides those of the run.

    The text is empty if an export has the run's tensors as they are. `shapes` has those tensors,
    and `buffers` names the ones that are no parameters.
    """
    reads = Counter(name for cut in layout.cuts.values() for name in sources_of(cut))
    untrained = dict(layout.untrained)
    # The run leaves out some tensors of the model, such as a buffer with an infinity.
    for name in reads.keys() - shapes.keys() - untrained.keys():
        untrained[name] = operator.attrgetter(name)(model).detach().cpu
    cuts = plain_cuts({name: shapes[name] for name in shapes if name not in reads}) | layout.cuts
    listed: dict[str, Cut] = {}
    for name, cut in sorted(cuts.items()):
        types = set(cut.get("fp32", ()))
        for source in sources_of(cut):
            family = _fp32_types(model, source)
            if source in buffers and (family or not layout.has_16_bits):
                types.update(BOTH_16_BITS)
            elif not layout.has_16_bits:
                types.update(family)
        if types:
            listed[name] = cut | {"fp32": sorted(types)}
        elif cut.get("from") != name or reads[name] > 1:
            listed[name] = cut
    if not listed and not untrained:
        return "", {}
    used = {name for cut in listed.values() for name in sources_of(cut)}
    record = {
        "format": 1,
        "tensors": listed,
        "sources": {name: shapes[name] for name in sorted(used & shapes.keys())},
        "untrained": sorted(untrained),
    }
    return json.dumps(record, separators=(",", ":")), untrained


def _fp32_types(model: Any, name: str) -> list[str]:
    """Returns the types in which the family's models keep this tensor in fp32."""
    rules = {"_keep_in_fp32_modules_strict": BOTH_16_BITS, "_keep_in_fp32_modules": ["fp16"]}
    for attribute, types in rules.items():
        patterns = getattr(model, attribute, None) or ()
        if any(re.search(pattern.replace("*", ".*"), name) for pattern in patterns):
            return types
    return []


def run_tensors(directory: Path, exported: dict[str, Any]) -> dict[str, Any]:
    """Turns the safetensors slices of an export into those of the run's tensors."""
    if not (directory / LAYOUT_FILE).exists():
        return exported
    record = json.loads((directory / LAYOUT_FILE).read_bytes())
    if record["format"] != 1:
        raise DilocoError(f"a later release has written {directory}; upgrade the package diloco")
    if lost := record["tensors"].keys() - exported.keys():
        raise DilocoError(f"{directory} lacks the tensor {min(lost)}; export it again")
    own = exported.keys() - record["tensors"].keys() - set(record["untrained"])
    tensors = {name: exported[name] for name in own}
    for name, cut in record["tensors"].items():
        for source in set(sources_of(cut)) & record["sources"].keys():
            if "from" in cut:
                tensors[source] = exported[name]
            else:
                stack = tensors.setdefault(source, _Rejoined(source, record["sources"][source]))
                stack.pieces.append((cut, exported[name]))
    return tensors


class _Rejoined:
    """A tensor of the run that an export has in pieces. It acts as a slice of safetensors."""

    def __init__(self, name: str, shape: list[int]) -> None:
        self._name, self._shape = name, shape
        self.pieces: list[tuple[Cut, Any]] = []

    def get_shape(self) -> list[int]:
        return self._shape

    def get_dtype(self) -> str:
        return "F32"

    def __getitem__(self, index: Any) -> torch.Tensor:
        whole = torch.zeros(self._shape, dtype=torch.float32, device="cpu")
        for cut, piece in self.pieces:
            scatter(cut, piece[...], self._name, whole)
        return whole[index]
