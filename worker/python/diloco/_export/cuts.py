"""Finds out how a function cuts new tensors from given ones, without holding any values.

layout.py passes the function with which transformers renames, splits, joins and transposes a
model's tensors when it saves them. `trace_cuts` runs it on the meta device, and describes each
result as strided copies. `assemble` and `scatter` apply such a description, in either direction.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NotRequired, TypedDict

import torch
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import TorchDispatchMode

Shape = tuple[int, ...]
Tensors = dict[str, torch.Tensor]

# A part is one strided copy. `read` and `write` each have an offset, and a stride for each size.
Part = TypedDict("Part", {"from": str, "sizes": list[int], "read": list[int], "write": list[int]})
# A cut either names a whole tensor, or has a shape and parts. Padding, which no part writes, is 0.
Cut = TypedDict(
    "Cut",
    {
        "from": NotRequired[str],
        "shape": NotRequired[list[int]],
        "parts": NotRequired[list[Part]],
        "fp32": NotRequired[list[str]],
    },
)

_SOURCE_BITS = 40  # An element's address is its tensor's number, followed by so many bits.
_SAMPLES = 512
_COPIES = {"clone", "_to_copy"}
_JOINS = {"cat", "stack"}


class NotACutError(Exception):
    """A tensor is computed from others, or it is not made of strided copies."""


def trace_cuts(convert: Callable[[Tensors], Tensors], shapes: dict[str, Shape]) -> dict[str, Cut]:
    """Returns the cut of each tensor that `convert` makes of tensors with these shapes."""
    given = {name: torch.empty(shape, device="meta") for name, shape in shapes.items()}
    names = {id(tensor): name for name, tensor in given.items()}
    with _Tracer(list(given.values())) as tracer, _ListsAsSlices():
        results = convert(dict(given))
    sources = list(given)
    cuts: dict[str, Cut] = {}
    with torch.device("cpu"):
        for name, tensor in results.items():
            if id(tensor) in names:
                cuts[name] = {"from": names[id(tensor)]}
            else:
                if not (parts := list(_parts(tracer, tensor, sources))):
                    raise NotACutError(f"transformers makes up {name}")
                cuts[name] = {"shape": list(tensor.shape), "parts": parts}
    return cuts


def sources_of(cut: Cut) -> list[str]:
    return [cut["from"]] if "from" in cut else [part["from"] for part in cut["parts"]]


def with_sources(cut: Cut, names: Mapping[str, str]) -> Cut:
    """Returns the same cut of tensors that have other names."""
    if "from" in cut:
        return cut | {"from": names[cut["from"]]}
    return cut | {"parts": [part | {"from": names[part["from"]]} for part in cut["parts"]]}


def assemble(cut: Cut, sources: Mapping[str, torch.Tensor]) -> torch.Tensor:
    if "from" in cut:
        return sources[cut["from"]]
    whole = sources[cut["parts"][0]["from"]].new_zeros(cut["shape"])
    for part in cut["parts"]:
        values = _window(sources[part["from"]].contiguous(), part["sizes"], part["read"])
        _window(whole, part["sizes"], part["write"]).copy_(values)
    return whole


def without_padding(cut: Cut, values: torch.Tensor) -> torch.Tensor:
    """Drops as many of the last rows of a cut's `values` as its parts leave unwritten."""
    if "from" in cut or not values.ndim:
        return values
    written = sum(math.prod(part["sizes"]) for part in cut["parts"])
    return values[: written // values[0].numel()]


def scatter(cut: Cut, values: torch.Tensor, name: str, source: torch.Tensor) -> None:
    """Copies the cut tensor's `values` back into its source `name`, which must be contiguous."""
    if cut.get("from") == name:
        source.copy_(values)
    for part in cut.get("parts", ()):
        if part["from"] == name:
            window = _window(values.contiguous(), part["sizes"], part["write"])
            _window(source, part["sizes"], part["read"]).copy_(window)


def _window(tensor: torch.Tensor, sizes: list[int], walk: list[int]) -> torch.Tensor:
    return tensor.as_strided(sizes, walk[1:], tensor.storage_offset() + walk[0])


class _ListsAsSlices(TorchFunctionMode):
    """Turns `tensor[:, [0, 3]]` into a join of slices, since the meta device drops the list."""

    def __torch_function__(
        self, function: Any, _types: Any, arguments: Any = (), named: Any = None
    ) -> Any:
        if function is torch.Tensor.__getitem__:
            tensor, index = arguments
            *before, last = index if index and isinstance(index, tuple) else [index]
            is_numbers = isinstance(last, list) and all(type(each) is int for each in last)
            if is_numbers and all(isinstance(each, slice) for each in before):
                return torch.stack([tensor[(*before, each)] for each in last], len(before))
        return function(*arguments, **named or {})


class _Tracer(TorchDispatchMode):
    """Remembers what each new storage was copied from. A view needs no record."""

    def __init__(self, sources: list[torch.Tensor]) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        # These hold the storages, so that no later one gets the same key.
        self._sources = {tensor.untyped_storage(): n for n, tensor in enumerate(sources)}
        self._joins: dict[object, tuple[torch.Tensor, list[torch.Tensor], int]] = {}

    def __torch_dispatch__(
        self, function: Any, types: Any, arguments: Any = (), options: Any = None
    ) -> Any:
        result = function(*arguments, **(options or {}))
        name = function.overloadpacket.__name__
        if function._schema.is_mutable:
            raise NotACutError(f"transformers calls {name}")
        if name == "new_zeros":  # This padding is a source without a name.
            self._sources[result.untyped_storage()] = len(self._sources)
        elif name in _COPIES:
            self._joins[result.untyped_storage()] = result, [arguments[0]], 0
        elif name in _JOINS:
            axis = (arguments[1] if len(arguments) > 1 else 0) % result.ndim
            pieces = [each.unsqueeze(axis) if name == "stack" else each for each in arguments[0]]
            self._joins[result.untyped_storage()] = result, pieces, axis
        return result

    def addresses(self, tensor: torch.Tensor, places: torch.Tensor) -> torch.Tensor:
        """Returns the source element of each row of coordinates in `places`."""
        strides = torch.tensor(tensor.stride(), dtype=torch.int64)
        offsets = (places * strides).sum(1) + tensor.storage_offset()
        storage = tensor.untyped_storage()
        if storage in self._sources:
            return offsets + (self._sources[storage] << _SOURCE_BITS)
        if storage not in self._joins:
            raise NotACutError("transformers computes new values")
        whole, pieces, axis = self._joins[storage]
        places = offsets[:, None] // torch.tensor(whole.stride()) % torch.tensor(whole.shape)
        found = torch.empty_like(offsets)
        for piece in pieces:
            inside = (places[:, axis] >= 0) & (places[:, axis] < piece.shape[axis])
            if inside.any():
                found[inside] = self.addresses(piece, places[inside])
            places[:, axis] -= piece.shape[axis]
        return found


def _parts(tracer: _Tracer, tensor: torch.Tensor, sources: list[str]) -> Iterator[Part]:
    """Splits the tensor into boxes, in each of which the addresses along every axis are regular."""
    tensor = tensor if tensor.ndim else tensor.unsqueeze(0)
    strides = [math.prod(tensor.shape[axis + 1 :]) for axis in range(tensor.ndim)]
    boxes = [[torch.arange(size) for size in tensor.shape]]
    while boxes:
        box = boxes.pop()
        corner = torch.stack([indices[0] for indices in box])
        loops: list[list[int]] = []
        lines = []
        for axis, indices in enumerate(box):
            places = corner.repeat(len(indices), 1)
            places[:, axis] = indices
            line = tracer.addresses(tensor, places)
            regular = (line >> _SOURCE_BITS) == (line[0] >> _SOURCE_BITS)
            if regular.all():
                count = _add_loops(torch.stack([line, indices * strides[axis]], 1), loops)
                regular = torch.arange(len(indices)) < count
            if not regular.all():
                halves = indices[~regular], indices[regular]
                boxes += [[*box[:axis], half, *box[axis + 1 :]] for half in halves]
                break
            lines.append(line)
        else:
            _check_box(tracer, tensor, box, lines)
            number, read = divmod(int(lines[0][0]), 1 << _SOURCE_BITS)
            if number >= len(sources):
                continue
            write = sum(int(index) * stride for index, stride in zip(corner, strides, strict=True))
            sizes, reads, writes = zip(*_merged(loops), strict=True)
            yield {
                "from": sources[number],
                "sizes": list(sizes),
                "read": [read, *reads],
                "write": [write, *writes],
            }


def _add_loops(pairs: torch.Tensor, loops: list[list[int]]) -> int:
    """Appends the nested loops that visit these pairs of offsets, and returns their number.

    If no loops with positive strides do so, it returns the length of a regular beginning instead.
    """
    total, first = len(pairs), len(loops)
    while len(pairs) > 1:
        step = pairs[1] - pairs[0]
        follows = (pairs.diff(dim=0) == step).all(1)
        size = 1 + int(follows.cumprod(0).sum())
        covered = total // len(pairs)
        if step[0] < 0:
            return covered
        if len(pairs) % size or not (pairs.view(-1, size, 2).diff(dim=1) == step).all():
            return covered * size
        loops.insert(first, [size, int(step[0]), int(step[1])])
        pairs = pairs[::size].contiguous()
    return total


def _merged(loops: list[list[int]]) -> list[list[int]]:
    """Joins each loop with the next if that only continues it. The exporter then copies nothing."""
    merged: list[list[int]] = []
    for size, read, write in loops:
        if merged and merged[-1][1:] == [size * read, size * write]:
            merged[-1] = [merged[-1][0] * size, read, write]
        else:
            merged.append([size, read, write])
    return merged or [[1, 1, 1]]


def _check_box(
    tracer: _Tracer, tensor: torch.Tensor, box: list[torch.Tensor], lines: Sequence[torch.Tensor]
) -> None:
    """Checks on a sample that the axes are independent, as `_parts` assumes."""
    generator = torch.Generator().manual_seed(0)
    picks = [torch.randint(len(indices), (_SAMPLES,), generator=generator) for indices in box]
    places = torch.stack([indices[pick] for indices, pick in zip(box, picks, strict=True)], 1)
    steps = sum(line[pick] - line[0] for line, pick in zip(lines, picks, strict=True))
    if not tracer.addresses(tensor, places).equal(lines[0][0] + steps):
        raise NotACutError("transformers reorders its elements irregularly")
