"""Tells a model's hidden matrices from its heads, routers, tables and adapters.

Flattening and Muon apply only to hidden matrices, which they find through `hidden_weights`.

A role follows from the types, ties and shapes of the modules, never from their names. Where these
leave a doubt, a matrix is not hidden, because leaving one unflattened costs little. The shapes are
those of whole tensors, and a pipeline's stages share what they know, so any layout chooses alike.
"""

import contextlib
import dis
import functools
import inspect
from collections import Counter
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass

import torch
from torch import nn

from .._base.ranks import Ranks
from .tensors import TABLES, Selection, Stages, identity

ShapeOf = Callable[[torch.Tensor], tuple[int, ...]]

_PRODUCTS = {"linear", "matmul", "mm", "addmm", "@"}
_TRANSPOSES = {"linear", "T", "t", "mT", "transpose"}
# The matrices that these modules hold themselves are all hidden.
_MIXERS = (nn.MultiheadAttention, nn.RNNBase, nn.RNNCellBase)


@dataclass(frozen=True)
class _Layer:
    """A module that multiplies its input by one matrix."""

    module: nn.Module
    inputs: int
    outputs: int
    weights: list[torch.Tensor]


@dataclass(frozen=True)
class _Parent:
    """Holds what the layers inside a module ask about it."""

    layers: Counter[tuple[int, int]]  # These are the layers at any depth, by inputs and outputs.
    frozen: set[tuple[int, int]]  # These are the widths of the frozen ones.
    experts: dict[nn.Module, set[int]]  # These are the numbers of experts in each child.
    sizes: Counter[int]  # It counts those numbers, and the module's own stacks of matrices.
    has_table: bool
    before_reader: set[nn.Module]  # In a Sequential, a later child takes these children's output.


def hidden_weights(selection: Selection, ranks: Ranks) -> set[Hashable]:
    """Returns the `identity` of each matrix that maps activations to further activations."""
    structure = _Structure(selection, ranks)
    hidden: set[Hashable] = set()
    others: set[Hashable] = set()
    for _, module in selection.modules():
        if layer := structure.layers.get(module):
            (hidden if structure.is_hidden(layer) else others).update(map(identity, layer.weights))
        elif isinstance(module, _MIXERS):
            hidden.update(map(identity, module.parameters(recurse=False)))
        for part in _declared_parts(module):
            others.update(map(identity, part.parameters()))
    return hidden - others


def _declared_parts(module: nn.Module) -> list[nn.Module]:
    """Returns a table itself, the head of a transformers model, or a PEFT layer's adapters."""
    parts: list[object] = [module] if isinstance(module, TABLES) else []
    if type(module) is nn.Linear:  # Asking a module for what it lacks is slow.
        return []
    if get_head := getattr(module, "get_output_embeddings", None):
        # A wrapper may pass the call on to a model that has no head.
        with contextlib.suppress(AttributeError, NotImplementedError):
            parts.append(get_head())
    parts += [getattr(module, name, None) for name in getattr(module, "adapter_layer_names", ())]
    return [part for part in parts if isinstance(part, nn.Module)]


def _parameters(module: nn.Module, recurse: bool = False) -> list[nn.Parameter]:
    own = (each for each in module._parameters.values() if each is not None)
    found = module.parameters() if recurse and module._modules else {id(p): p for p in own}.values()
    return [each for each in found if not nn.parameter.is_lazy(each)]


def _as_layer(module: nn.Module, shape_of: ShapeOf) -> _Layer | None:
    if not (widths := _widths(module, shape_of)):
        return None
    # Pruning and parametrisations keep the weight under another name.
    weights = _parameters(module, recurse=True)
    return _Layer(module, *widths, [w for w in weights if shape_of(w) in (widths, widths[::-1])])


def _widths(module: nn.Module, shape_of: ShapeOf) -> tuple[int, int] | None:
    """Returns the inputs and outputs of a module that multiplies its input by one matrix."""
    matrices = [each for each in _parameters(module) if len(shape_of(each)) > 1]
    is_single = len(matrices) == 1 and len(shape_of(matrices[0])) == 2
    if isinstance(module, nn.Linear):
        if is_single and shape_of(matrices[0]) != matrices[0].shape:  # The layer is split.
            return shape_of(matrices[0])[1], shape_of(matrices[0])[0]
        return module.in_features, module.out_features
    # Others, such as GPT-2's Conv1D, hold one matrix and have a product in their forward().
    if not is_single or any(True for _ in module.children()):
        return None
    forward = getattr(module, "forward", None)
    code = getattr(inspect.unwrap(forward), "__code__", None) if forward else None
    if code is None:  # TorchScript modules have no bytecode.
        return None
    words = {*code.co_names, *(each.argrepr for each in dis.get_instructions(code))}
    if not words & _PRODUCTS:
        return None
    rows, columns = shape_of(matrices[0])
    return (columns, rows) if words & _TRANSPOSES else (rows, columns)


class _Structure:
    """A model's layers, frozen ones included, with what `is_hidden` must know around each."""

    def __init__(self, selection: Selection, ranks: Ranks) -> None:
        modules = list(selection.modules())
        slots = [slot for slot in selection.first_slots if not nn.parameter.is_lazy(slot.held)]
        shapes = {id(slot.held): selection.whole_shape(slot) for slot in slots}
        self._shape_of: ShapeOf = lambda tensor: shapes.get(id(tensor)) or tuple(tensor.shape)
        candidates = (_as_layer(module, self._shape_of) for _, module in modules)
        self.layers = {layer.module: layer for layer in candidates if layer}
        self._parents = {child: module for _, module in modules for child in module.children()}
        # Each layer asks about its parent, which may have thousands of children.
        self._around = functools.cache(self._survey)
        # The roots are the model and its wrappers.
        self._roots = {module for prefix, module in modules if not prefix}
        # A module's path is its prefix in the run, where shards= may have renamed its tensors.
        renamed = {}
        for slot in slots:
            if names := selection.run_names(slot) - {slot.name}:
                renamed[slot.owner] = min(names)
        paths = [(m, tuple(renamed.get(m, prefix).split(".")[:-1])) for prefix, m in modules]
        self._paths = dict(paths)
        tables = {(m.embedding_dim, m.num_embeddings) for _, m in modules if isinstance(m, TABLES)}
        self._tables: set[tuple[int, int]] = set().union(*ranks.collect(tables))
        all_widths = [(path, self._input_widths(module)) for module, path in paths]
        own = {path: widths for path, widths in all_widths if widths}
        readers = {path: widths for each in ranks.collect(own) for path, widths in each.items()}
        is_cut = len(readers) > len(own) or isinstance(selection.model, Stages)
        self._pipeline = list(readers) if is_cut else []  # The paths of all stages' layers.
        self._readers = Counter(width for widths in readers.values() for width in widths)

    def is_hidden(self, layer: _Layer) -> bool:
        return not (self._is_router(layer) or self._is_factor(layer) or self._is_head(layer))

    def _survey(self, module: nn.Module) -> _Parent:
        layers = [self.layers[each] for each in module.modules() if each in self.layers]
        frozen = [each for each in layers if not any(w.requires_grad for w in each.weights)]
        experts = {child: self._expert_counts(child) for child in module.children()}
        sequence = list(module) if isinstance(module, nn.Sequential) else []
        while sequence and not any(map(self._input_widths, sequence.pop().modules())):
            pass
        return _Parent(
            Counter((each.inputs, each.outputs) for each in layers),
            {(each.inputs, each.outputs) for each in frozen},
            experts,
            Counter(n for each in (self._stack_sizes(module), *experts.values()) for n in each),
            any(isinstance(child, TABLES) for child in module.children()),
            set(sequence),
        )

    def _input_widths(self, module: nn.Module) -> list[int]:
        if layer := self.layers.get(module):
            return [layer.inputs]
        if isinstance(module, _MIXERS):
            shapes = map(self._shape_of, module.parameters(recurse=False))
            return [shape[1] for shape in shapes if len(shape) == 2]
        return [module.in_channels] if isinstance(module, nn.modules.conv._ConvNd) else []

    def _ancestors(self, module: nn.Module) -> Iterator[nn.Module]:
        while module in self._parents:
            module = self._parents[module]
            yield module

    def _is_router(self, layer: _Layer) -> bool:
        """Whether the layer has one output for each expert beside it."""
        ancestors = list(self._ancestors(layer.module))
        for parent in map(self._around, ancestors):
            above = sum(layer.outputs in parent.experts.get(each, ()) for each in ancestors)
            if parent.sizes[layer.outputs] > above:
                return True
            if parent.layers.total() > 1:
                break
        return False

    def _is_factor(self, layer: _Layer) -> bool:
        """Whether the layer is one of two that bypass a frozen layer at a lower rank."""
        parent = self._parents.get(layer.module)
        if isinstance(parent, nn.Sequential):
            parent = self._parents.get(parent)
        if parent is None:
            return False
        near, own = self._around(parent), (layer.inputs, layer.outputs)
        rank = min(own)
        for inputs, outputs in near.frozen:
            pair = {(inputs, rank), (rank, outputs)}
            if rank < min(inputs, outputs) and own in pair and pair <= near.layers.keys():
                return True
        return False

    def _is_head(self, layer: _Layer) -> bool:
        """Whether no other layer takes this layer's output."""
        # Only in a Sequential does the order of modules show where the data goes.
        module = layer.module
        while module not in self._roots:
            parent = self._parents[module]
            if not isinstance(parent, nn.Sequential):
                break
            if module in self._around(parent).before_reader:
                return False
            if self._pipeline and self._continues_in_another_stage(layer, parent):
                return False
            module = parent
        else:
            return True
        if self._is_in_block(layer, parent):
            return False
        readers = self._readers[layer.outputs]
        if layer.inputs == layer.outputs:  # A square layer does not read its own output.
            readers -= 1
        # A vocabulary may happen to be as large as some layer is wide.
        beside_tables = parent in self._roots or self._around(parent).has_table
        return not readers or (beside_tables and (layer.inputs, layer.outputs) in self._tables)

    def _continues_in_another_stage(self, layer: _Layer, sequence: nn.Module) -> bool:
        """Whether a pipeline has cut the Sequential, and a later part of it has a layer."""
        own, paths = self._paths[layer.module], self._pipeline
        depth = len(own) - 1 - list(self._ancestors(layer.module)).index(sequence)
        here = {self._paths.get(module) for module in sequence.modules()}
        for path in paths:
            if path in here or not 0 <= depth < len(path) or path[:depth] != own[:depth]:
                continue
            if path[depth].isdigit() and own[depth].isdigit():
                if int(path[depth]) > int(own[depth]):
                    return True
            elif paths.index(path) > paths.index(own):
                return True
        return False

    def _is_in_block(self, layer: _Layer, parent: nn.Module) -> bool:
        """Whether the layer's output is split or repeated, and then projected back to its input.

        That holds for fused projections, and for the keys and values of grouped-query attention.
        """
        if parent in self._roots or self._around(parent).has_table:
            return False
        others = self._around(parent).layers - Counter([(layer.inputs, layer.outputs)])
        parallel = {outputs for inputs, outputs in others if inputs == layer.inputs}
        widths = {inputs: n for (inputs, outputs), n in others.items() if outputs == layer.inputs}
        if layer.outputs in parallel and any(width in parallel for width in widths):
            return others.total() > 2  # Queries, keys, values and their output make four.
        if any(layer.outputs in (2 * width, 3 * width) for width in widths):
            return True
        # Fused grouped-query attention has a square output projection and nothing else.
        return widths == {layer.inputs: 1} and layer.inputs < layer.outputs < 3 * layer.inputs

    def _expert_counts(self, module: nn.Module) -> set[int]:
        """Returns the size of a collection of modules, or of each stack of matrices in a module."""
        if isinstance(module, (nn.ModuleList, nn.ModuleDict)):
            alike = len({type(child) for child in module.children()}) == 1
            return {len(module)} if alike else set()
        return set() if isinstance(module, nn.modules.conv._ConvNd) else self._stack_sizes(module)

    def _stack_sizes(self, module: nn.Module) -> set[int]:
        return {shape[0] for shape in map(self._shape_of, _parameters(module)) if len(shape) == 3}
