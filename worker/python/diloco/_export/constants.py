"""Writes and loads constants.safetensors, which has the constants that an export's weights lack.

These are the model's integer tables and small frozen weights. `save_initial` attaches the file to
the initial file, the coordinator copies it into each export, and `load_export` reads it.
"""

import math
from pathlib import Path

import torch
from safetensors.torch import load_file, save

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.ranks import Ranks
from .._model.boxes import Box
from .._model.entries import has_changed
from .._model.select import Selected
from .._model.shards import Shard, overwrite
from .._model.tensors import FLOATS, Names, has_integers, has_values, listed_names

CONSTANTS_FILE = "constants.safetensors"

_MOST_BYTES = 120 << 20  # This limits the integers, and the floats. An attachment may have 256 MiB.


def constants_file(selected: Selected, files: dict[str, str], ranks: Ranks) -> bytes:
    """Returns the file's bytes, which are empty if no constant needs it.

    Every rank must call this, and only the leader's result is right. `files` are the export's text
    files. With a library's configuration among them, the export already has the frozen weights that
    the library would save.
    """
    exported = ranks.share(set(files))  # The stages of a pipeline may each have other files.
    if "adapter_config.json" in exported:
        return b""
    is_pretrained = "config.json" in exported
    tensors = _integers(selected, ranks, with_counters=is_pretrained)
    frozen = {} if is_pretrained else selected.frozen.catalog.tensors
    if sum(4 * math.prod(whole.shape) for whole in frozen.values()) <= _MOST_BYTES:
        for name, whole in frozen.items():
            chunks = list(selected.frozen.chunks(name))  # Every rank must take part in reading.
            if chunks and ranks.leads:
                tensors[name] = torch.cat(chunks).cpu().view(whole.shape)
    return save(tensors, {"format": "pt"}) if tensors else b""


def _integers(selected: Selected, ranks: Ranks, with_counters: bool) -> dict[str, torch.Tensor]:
    slots = [s for s in selected.selection.integers if with_counters or s.held.numel() > 1]
    sizes = ranks.collect({slot.name: slot.held.nbytes for slot in slots})
    holders = {name: rank for rank in reversed(range(ranks.size)) for name in sizes[rank]}
    if sum(sizes[rank][name] for name, rank in holders.items()) > _MOST_BYTES:
        if ranks.leads:
            logger.warning(
                "exports will lack the integers in %s, which exceed %d MiB; build the model as for "
                "training and call diloco.load_export",
                listed_names(list(holders)),
                _MOST_BYTES >> 20,
            )
        return {}
    own = {s.name: s.tensor.cpu().numpy().copy() for s in slots if holders[s.name] == ranks.rank}
    found = {name: torch.from_numpy(each[name]) for each in ranks.collect(own) for name in each}
    # Ranks that differ hold parts of a tensor, or different tensors under one name.
    different = {slot.name for slot in slots if not slot.tensor.cpu().equal(found[slot.name])}
    return {name: found[name] for name in found.keys() - set().union(*ranks.collect(different))}


def load_constants(names: Names, directory: Path, frozen: bool | None) -> None:
    """Sets the model's constants from an export, unless it trains them or has changed them.

    Floats need `frozen`, because weights that the script has loaded look like random ones.
    """
    if not (directory / CONSTANTS_FILE).exists():
        return
    saved = load_file(directory / CONSTANTS_FILE)
    different: list[tuple[Shard, torch.Tensor]] = []
    for slot in names.slots():
        if has_changed(slot) or slot.held.requires_grad:
            continue
        if not (has_values(slot.held) or (has_integers(slot.held) and slot.held.numel() > 1)):
            continue
        for shard in names.shards(slot):
            whole = saved.get(shard.name)
            if whole is None or whole.shape != tuple(shard.shape):
                continue
            values = whole[shard.box.within(Box((0,) * whole.ndim, whole.shape))].to(shard.values)
            if not _agree(values, shard.values):
                different.append((shard, values))
    replaced = {shard.name: True for shard, _ in different if has_integers(shard.values)}
    floats = {shard.name: True for shard, _ in different if shard.name not in replaced}
    if floats and frozen is None:
        raise DilocoError(
            f"the model's frozen {listed_names(list(floats))} are not those that the run was "
            "trained with; pass frozen=True to load those, or frozen=False to keep the model's own"
        )
    for shard, values in different:
        if frozen or shard.name in replaced:
            overwrite(shard.values, values)
    if replaced:
        logger.warning(
            "load_export has given the constant %s the values that save_initial saw; if the model "
            "needs others, set them afterwards",
            listed_names(list(replaced)),
        )


def _agree(saved: torch.Tensor, own: torch.Tensor) -> bool:
    """Whether `saved` is `own`, perhaps rounded to a lower precision."""
    dtypes = FLOATS if own.is_floating_point() else (own.dtype,)
    return any(saved.equal(own.to(dtype).to(saved)) for dtype in dtypes)
