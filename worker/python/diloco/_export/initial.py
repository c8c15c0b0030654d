"""`diloco.save_initial` and `diloco.load_export`, with which a model enters and leaves a run.

The initial file is a safetensors file of the synchronised tensors. It also carries attachments,
named `diloco.file.NAME`, such as a config.json that the coordinator copies into each export.
`diloco.sft` and `diloco.train` add attachments of their own through `write_initial`.
"""

import contextlib
import json
import math
import os
import tempfile
from collections import Counter
from collections.abc import Hashable, Iterator, Sequence
from pathlib import Path
from typing import IO, Any

import torch
import torch.distributed as dist
from safetensors import safe_open
from safetensors.torch import load, save
from torch.distributed.tensor import DTensor

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.ranks import Ranks
from .._model.boxes import Box
from .._model.frozen import frozen_checksums, table_checksums
from .._model.parameters import Parameters
from .._model.select import Selected
from .._model.shards import Shard, Shards, overwrite
from .._model.tensors import (
    Exclude,
    Model,
    Names,
    Slot,
    Stages,
    as_module,
    check_finite,
    has_integers,
    identity,
    listed,
)
from .constants import CONSTANTS_FILE, constants_file, load_constants
from .cuts import Shape
from .layout import LAYOUT_FILE, Layout, Readers, layout_record, run_tensors, saved_layout
from .model_settings import chat_settings, model_settings, setting_checksums
from .pretrained import pretrained_files, pretrained_model
from .safetensors import Entry, write_safetensors

_ATTACHMENT_BYTES = 64 << 20  # An export reads no attachment above 256 MiB.
_MAX_LIST_BYTES = 3 << 20  # This is kMaxTensorListBytes in common/model/named_tensors.h.
Pieces = Iterator[tuple[str, torch.Tensor]]


def save_initial(
    model: Model,
    path: str | os.PathLike[str],
    *,
    tokenizer: Any = None,
    exclude: Exclude = (),
    shards: Shards | None = None,
) -> None:
    """Saves the trainable parameters and float buffers for the run file's `model.from`.

    The file also carries the constants or their checksums, and what the exports of a transformers
    or PEFT model need. Only rank 0 writes. If the model has DTensors, is a list of stages or
    comes with `shards`, every rank must call this.

    Args:
        tokenizer: A transformers tokenizer or processor for the exports. Defaults to that of the
            directory or cached repository that the model was loaded from.
        exclude, shards: As for Worker.
    """
    write_initial(model, Path(path), {}, tokenizer, exclude, shards, needs_layout=False)


def write_initial(
    model: Model,
    target: Path,
    attached: dict[str, str],
    tokenizer: Any,
    exclude: Exclude = (),
    shards: Shards | None = None,
    layout: Layout | None = None,
    needs_layout: bool = True,
) -> None:
    """Does the work of `save_initial`, and adds the text files in `attached`.

    Without a `layout`, a transformers model's exports get that of its `save_pretrained`. If that
    cannot be recorded, `needs_layout` chooses between a refusal and a warning.
    """
    if target.suffix != ".safetensors":
        raise ValueError(f"{target}: the name must end in .safetensors")
    module = as_module(model)
    with contextlib.closing(_ranks_of(module, shards, "save_initial")) as ranks:
        selected = Selected(module, exclude, shards, ranks)
        if ranks.size == 1 and dist.is_initialized() and dist.get_rank():
            return  # Rank 0 has the whole model too.
        _check_count(selected.synced)
        ranks.agree(lambda: _check_buffers(selected.synced))
        entries, metadata = {}, {"format": "pt"}
        for name, whole in selected.synced.catalog.tensors.items():
            entries[name] = Entry(_stored(whole.dtype), whole.shape, selected.synced.chunks(name))
            metadata[f"diloco.kind.{name}"] = whole.kind
        tables = table_checksums(selected.selection, ranks)
        settings = model_settings(selected.selection, tokenizer) | chat_settings(tokenizer)
        if checksums := frozen_checksums(selected.frozen) | tables | setting_checksums(settings):
            metadata["diloco.file.frozen.json"] = json.dumps(checksums)
        files, slots = pretrained_files(selected.selection, tokenizer)
        metadata |= {f"diloco.file.{name}": text for name, text in (files | attached).items()}
        if data := constants_file(selected, files, ranks):
            chunk = torch.frombuffer(bytearray(data), dtype=torch.uint8)
            name = f"diloco.file.{CONSTANTS_FILE}"
            entries[name] = Entry(torch.uint8, (len(data),), iter([chunk]))
        untrained: Readers = {}
        if "config.json" in files and ranks.leads:
            pretrained = pretrained_model(selected.selection)
            shapes = _exported_shapes(selected, slots, data)
            record, untrained = layout_record(
                pretrained,
                shapes,
                {slot.name for slot in selected.selection.synced if slot.kind == "buffer"},
                layout or saved_layout(pretrained, shapes, needs_layout),
            )
            if record:
                metadata[f"diloco.file.{LAYOUT_FILE}"] = record
        with tempfile.TemporaryFile() as spool:  # The header needs the attachments' sizes.
            kinds = {
                "frozen": _frozen_pieces(selected.selection, slots, ranks),
                "untrained": _untrained_pieces(untrained),
            }
            for kind, pieces in kinds.items():
                for number, data in enumerate(_attachments(pieces)):
                    chunks = _read_back(spool, spool.tell(), spool.write(data))
                    name = f"diloco.file.{kind}-{number}.safetensors"
                    entries[name] = Entry(torch.uint8, (len(data),), chunks)
            write_safetensors(target, entries, metadata, ranks)


def _exported_shapes(selected: Selected, frozen: list[Slot], constants: bytes) -> dict[str, Shape]:
    """Returns the tensors that the coordinator has for a transformers model's export."""
    wholes = dict(selected.synced.catalog.tensors)
    names = {name for slot in frozen for name in selected.selection.run_names(slot)}
    wholes |= {
        name: each for name, each in selected.frozen.catalog.tensors.items() if name in names
    }
    integers = load(constants) if constants else {}
    shapes = {name: tuple(each.shape) for name, each in wholes.items()}
    return shapes | {name: tuple(each.shape) for name, each in integers.items()}


def _ranks_of(model: torch.nn.Module, shards: Shards | None, function: str) -> Ranks:
    """Returns the ranks that must make the call. A rank with the whole model may be alone."""
    slots = Names(model).slots() if dist.is_initialized() else ()
    has_dtensors = any(isinstance(slot.held, DTensor) for slot in slots)
    is_split = has_dtensors or shards is not None or isinstance(model, Stages)
    return Ranks(f"call diloco.{function}", alone=not is_split)


def _check_count(parameters: Parameters) -> None:
    """Refuses a model whose list of tensors the coordinator would refuse."""
    tensors = [(name, each.shape, each.kind) for name, each in parameters.catalog.tensors.items()]
    text = json.dumps(tensors, separators=(",", ":"), ensure_ascii=False)
    if len(text.encode()) > _MAX_LIST_BYTES:
        raise DilocoError(
            f"the names and shapes of the model's {len(tensors)} tensors exceed {_MAX_LIST_BYTES} "
            "bytes; stack similar tensors, such as experts, into one"
        )


def _check_buffers(parameters: Parameters) -> None:
    for shard, slot in zip(parameters.shards, parameters.owners, strict=True):
        if slot.kind == "buffer":
            check_finite(shard.name, shard.values)


def _stored(dtype: torch.dtype) -> torch.dtype:
    return torch.float32 if dtype == torch.float64 else dtype


def _read_back(spool: IO[bytes], start: int, count: int) -> Iterator[torch.Tensor]:
    spool.seek(start)
    yield torch.frombuffer(bytearray(spool.read(count)), dtype=torch.uint8)


def _frozen_pieces(names: Names, slots: list[Slot], ranks: Ranks) -> Pieces:
    """Yields the rows of these tensors to the leader."""
    frozen = Parameters(names, slots, ranks)
    for name, whole in frozen.catalog.tensors.items():
        dtype = _stored(whole.dtype)
        size, row = math.prod(whole.shape), math.prod(whole.shape[1:])
        step = row * max(1, _ATTACHMENT_BYTES // (row * whole.dtype.itemsize))
        for first in range(0, size, step):
            count = min(step, size - first)
            window = torch.empty(count if ranks.leads else 0, dtype=torch.float32, device="cpu")
            frozen.read([[(name, first, 0, count)]], window)
            if ranks.leads:
                yield name, window.to(dtype).view((-1, *whole.shape[1:]) if whole.shape else ())


def _untrained_pieces(untrained: Readers) -> Pieces:
    for name, read in untrained.items():
        tensor = read()
        pieces: Sequence[torch.Tensor] = [tensor]
        if tensor.nbytes > _ATTACHMENT_BYTES:
            pieces = torch.split(tensor, max(1, _ATTACHMENT_BYTES // tensor[0].nbytes))
        for piece in pieces:  # safetensors refuses tensors that share their memory.
            yield name, piece.clone(memory_format=torch.contiguous_format)


def _attachments(given: Pieces) -> Iterator[bytes]:
    """Yields safetensors files. A large tensor's rows continue in the next file."""
    pieces: dict[str, torch.Tensor] = {}
    for name, piece in given:
        total = piece.nbytes + sum(each.nbytes for each in pieces.values())
        if pieces and (name in pieces or total > _ATTACHMENT_BYTES):
            yield save(pieces)
            pieces.clear()
        pieces[name] = piece
    if pieces:
        yield save(pieces)


def load_export(
    model: Model,
    directory: str | os.PathLike[str],
    *,
    shards: Shards | None = None,
    frozen: bool | None = None,
) -> None:
    """Copies the tensors of an export into `model`, or raises before it has changed any.

    Each rank reads its own parts. If the model has DTensors, is a list of stages or comes with
    `shards`, every rank must call this.

    Args:
        frozen: True also loads the frozen weights in `constants.safetensors`, and False keeps the
            model's own. You must choose if they differ beyond rounding.
    """
    names = Names(as_module(model), declare=shards)
    slots = [slot for slot in names.slots() if slot.held.layout == torch.strided]
    with contextlib.closing(_ranks_of(names.model, shards, "load_export")) as ranks:
        sources = ranks.agree(lambda: _open_export(directory))
        own = ranks.agree(
            lambda: [(slot, names.run_names(slot) & sources.keys()) for slot in slots]
        )
        parts = ranks.agree(lambda: [s for slot, found in own if found for s in names.shards(slot)])
        shapes = set().union(*ranks.collect({(each.name, tuple(each.shape)) for each in parts}))
    known = Counter(name for name, _ in shapes)
    for name, source in sources.items():
        if (name, tuple(source.get_shape())) not in shapes or known[name] > 1:
            raise DilocoError(
                f"{directory} has {name} of shape {source.get_shape()}, but the model has no such "
                "tensor; build the model as for training"
            )
    _check_ties(parts, sources)
    load_constants(names, Path(directory), frozen)
    loaded = {identity(slot.held) for slot, found in own if found}
    trainable = [s for s in slots if s.held.requires_grad and 0 not in names.whole_shape(s)]
    if missing := [slot for slot in trainable if identity(slot.held) not in loaded]:
        logger.warning(
            "the export lacks %s, so the model keeps its own values there. That is right only if "
            "they were frozen or excluded in training",
            listed(missing),
        )
    scalars = [s for s in names.slots() if has_integers(s.held) and s.held.numel() == 1]
    if scalars := [slot for slot in scalars if slot.attribute != "num_batches_tracked"]:
        logger.warning(
            "%s: a single integer is local to each site, so the model keeps its own value. If the "
            "forward pass reads it, as a flag or a zero point, set it yourself",
            listed(scalars),
        )
    for shard in parts:
        if shard.name in sources and shard.values.numel():
            overwrite(shard.values, _values_of(shard, sources))


def _values_of(shard: Shard, sources: dict[str, Any]) -> Any:
    whole = Box((0,) * len(shard.shape), tuple(shard.shape))
    return sources[shard.name][shard.box.within(whole) or ...]


def _check_ties(parts: list[Shard], sources: dict[str, Any]) -> None:
    firsts: dict[Hashable, Shard] = {}
    for shard in parts:
        if shard.name not in sources or not shard.values.numel():
            continue
        first = firsts.setdefault(identity(shard.values), shard)
        if first is not shard and not _values_of(first, sources).equal(_values_of(shard, sources)):
            raise DilocoError(
                f"the model ties {first.name} to {shard.name}, but the export has different values "
                "for them; load it into an untied model"
            )


def _open_export(directory: str | os.PathLike[str]) -> dict[str, Any]:
    """Returns each tensor as an object that reads slices of it."""
    paths = sorted(Path(directory).glob("model*.safetensors"))
    if not paths:
        raise DilocoError(f"{directory} has no model.safetensors; expected dilococtl's export")
    files: list[Any] = [safe_open(path, "pt") for path in paths]
    sources = {name: file.get_slice(name) for file in files for name in file.keys()}
    index = Path(directory, "model.safetensors.index.json")
    if index.exists() and (lost := json.loads(index.read_text())["weight_map"].keys() - sources):
        raise DilocoError(f"{directory} lacks the file that holds {min(lost)}; export it again")
    sources = run_tensors(Path(directory), sources)
    # Integers are constants, which `load_constants` reads from their own file.
    return {name: each for name, each in sources.items() if "F" in each.get_dtype()}
