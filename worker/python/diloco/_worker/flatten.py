"""`sync.flatten`, which gives the hidden matrices of an update equal singular values.

The session's `Flattener` chooses the matrices when it joins, and flattens them when the bridge
asks. worker/train/flatten.h has the formula, which the built-in trainer computes in the same way.
Only a Python loop can mask single weights, so only this code has to keep them in place.
"""

import contextlib
from collections.abc import Iterable, Iterator

import torch
from torch import nn
from torch.distributed.tensor import DTensor

from .._base.errors import DilocoError
from .._base.exchange import Exchange
from .._base.log import logger
from .._base.ranks import Ranks
from .._model.parameters import Slices
from .._model.roles import hidden_weights
from .._model.select import Selected
from .._model.tensors import Selection, Slot, identity, listed_names, matches
from .newton_schulz import newton_schulz

Patterns = str | Iterable[str] | None

# These are the coefficients of each Newton-Schulz step.
_STEPS = (
    (4.0848, -6.8946, 2.9270),
    (3.9505, -6.3029, 2.6377),
    (3.7418, -5.5913, 2.3037),
    (2.8769, -3.1427, 1.2046),
    (2.8366, -3.0525, 1.2012),
)
_TINY = torch.finfo(torch.float32).tiny
_HEADS = {"lm_head", "head", "output", "classifier", "score"}


@contextlib.contextmanager
def _tf32_products() -> Iterator[None]:
    """Lets a GPU multiply in TF32, and then restores the user's setting."""
    matmul = torch.backends.cuda.matmul
    before = matmul.fp32_precision
    matmul.fp32_precision = "tf32"
    try:
        yield
    finally:
        matmul.fp32_precision = before


def flatten_spectrum(update: torch.Tensor, keep_zeros: bool = True) -> torch.Tensor:
    """Returns the fp32 matrix `update` with nearly equal singular values, and the same norm.

    With `keep_zeros`, a weight that training has not changed gets no update.
    """
    if update.size(0) > update.size(1):
        return flatten_spectrum(update.T, keep_zeros).T
    # Dividing by the largest value first keeps the squares in range.
    largest = update.abs().max().clamp_min(_TINY)
    norm = (update / largest).norm().clamp_min(_TINY)
    # The scaled copy has no name here, so that the first step frees it.
    x = newton_schulz((update / largest).div_(norm), _STEPS)
    if keep_zeros:
        x.masked_fill_(update == 0, 0)
    return x.mul_(norm / x.norm().clamp_min(_TINY)).mul_(largest)


def flatten_patterns(patterns: Patterns) -> list[str] | None:
    """Checks Worker's argument `flatten`."""
    if patterns is None:
        return None
    several = isinstance(patterns, Iterable) and not isinstance(patterns, str)
    checked = []
    for item in patterns if several else [patterns]:
        if not isinstance(item, str):
            raise TypeError(
                f'flatten= takes names and patterns such as "*.mlp", not {type(item).__name__}; '
                "to turn flattening on or off, set the run's sync.flatten"
            )
        checked.append(item)
    return checked


def hidden_matrices(selection: Selection, ranks: Ranks | None = None) -> list[Slot]:
    """Returns the weights of linear layers but heads, routers and adapters."""
    hidden = hidden_weights(selection, ranks or Ranks(alone=True))
    return [slot for slot in _matrices(selection) if identity(slot.held) in hidden]


def _matrices(selection: Selection) -> list[Slot]:
    return [
        slot
        for slot in selection.synced
        if slot.kind != "buffer" and len(selection.whole_shape(slot)) == 2
        if not slot.held.is_complex()
    ]


def _matching(selection: Selection, pattern: str) -> list[Slot]:
    """Returns the matrices that match a pattern under any of their names."""
    matched = {identity(slot.held) for slot in selection.slots() if matches(slot.name, pattern)}
    return [
        slot
        for slot in _matrices(selection)
        if (identity(slot.held) in matched and selection.run_names(slot) == {slot.name})
        or any(matches(name, pattern) for name in selection.run_names(slot))
    ]


def _hidden_by_name(selection: Selection) -> list[Slot]:
    """Chooses as the runs with the rule `by_name` always have, so it must never change."""
    head = _head(selection)
    return [
        slot
        for slot in _matrices(selection)
        if slot.kind == "parameter"
        and slot.held is not head
        and not any(word in slot.name.lower() for word in ("emb", "lora"))
    ]


def _head(selection: Selection) -> torch.Tensor | None:
    """Returns the output layer's weight. Without a telling name, that is the last linear layer."""
    layers = [(name, layer) for name, layer in selection.modules() if isinstance(layer, nn.Linear)]
    # A name within a numbered block, such as BERT's "layer.0.output", tells nothing.
    named = [
        layer
        for name, layer in layers
        if name.rstrip(".").rpartition(".")[2] in _HEADS
        and not any(map(str.isdigit, name.split(".")))
    ]
    return (named or [layer for _, layer in layers])[-1].weight if layers else None


class Flattener:
    """Collects a matrix's update from the ranks' windows, and returns it to them flattened.

    The bridges name the rank that flattens each matrix, which is its root. The session calls `put`
    until the roots have their whole updates, and then `get` until all values have returned. A root
    has one matrix at a time.
    """

    def __init__(
        self, selected: Selected, ranks: Ranks, patterns: list[str] | None, hidden: list[str] | None
    ) -> None:
        """Every rank takes part in the choice. Without `patterns`, `hidden` replaces the roles."""
        selection, self._parameters = selected.selection, selected.synced
        # Each pipeline stage may name its own layers, so the patterns of all ranks count.
        if lists := [each for each in ranks.collect(patterns) if each is not None]:
            patterns = list(dict.fromkeys(pattern for each in lists for pattern in each))

        def named(slots: list[Slot]) -> list[str]:
            own = {name for slot in slots for name in selection.run_names(slot)}
            names = set().union(*ranks.collect(own))
            return [name for name in self._parameters.catalog.tensors if name in names]

        self._matrices = named(_matrices(selection))
        if (given := hidden if patterns is None else patterns) is None:
            by_name = named(_hidden_by_name(selection))
            by_role = named(hidden_matrices(selection, ranks))
        else:
            by_name = by_role = named([s for each in given for s in _matching(selection, each)])
        for pattern in patterns or ():
            if not named(_matching(selection, pattern)):
                raise DilocoError(
                    f"flatten={pattern!r} matches no trained matrix; the model has "
                    f"{listed_names(self._matrices) or 'none'}"
                )
        self.rule = "off"  # The bridge reports the run's rule.
        self.names = {"off": [], "by_name": by_name, "by_role": by_role}  # What each rule flattens.
        self._patterns = patterns
        self._tensors = {slot.name: slot.held for slot in selection.synced}
        self._ranks = ranks
        meshes = (t.device_mesh for t in self._tensors.values() if isinstance(t, DTensor))
        # FSDP2 may have moved the shards to the host.
        self._device = next((torch.device(m.device_type) for m in meshes), self._parameters.device)
        self._update = torch.empty(0)
        self._left = 0  # The root has yet to collect this many values, or else to return them.

    def report(self) -> None:
        """Logs the choice, once the run's rule is known."""
        if self.rule != "off":
            chosen = set(self.names[self.rule])
            logger.info(
                "flattening the updates of %d of %d matrices; left alone: %s. worker.flattened "
                "lists the choice, and flatten= changes it",
                len(chosen),
                len(self._matrices),
                listed_names([name for name in self._matrices if name not in chosen]) or "none",
            )
        elif self._patterns:
            logger.warning(
                "flatten= has no effect, because the run's sync.flatten is false; `config init` "
                "writes that, and `auto` makes it so in a short run"
            )

    def put(self, slices: Slices, roots: dict[str, int], window: torch.Tensor) -> None:
        exchange, own = Exchange(self._ranks, self._parameters.device), self._ranks.rank
        for rank, each in enumerate(slices):
            for name, first, at, count in each:
                if rank == own:
                    exchange.send(roots[name], window[at : at + count])
                if roots[name] == own:
                    if not self._left:
                        self._begin(name)
                    self._left -= count
                    exchange.receive(rank, [count], self._update.view(-1)[first:][:count].copy_)
        exchange.run()

    def get(self, slices: Slices, roots: dict[str, int], window: torch.Tensor) -> None:
        exchange, own = Exchange(self._ranks, self._parameters.device), self._ranks.rank
        # The roots all compute before the first values return, so that none waits for another.
        if self._update.numel() and not self._left:
            self._flatten()
        for rank, each in enumerate(slices):
            for name, first, at, count in each:
                if roots[name] == own:
                    exchange.send(rank, self._update.view(-1)[first:][:count])
                    self._left -= count
                if rank == own:
                    exchange.receive(roots[name], [count], window[at : at + count].copy_)
        if not self._left:
            self._update = torch.empty(0)
        exchange.run()

    def _begin(self, name: str) -> None:
        tensor, shape = self._tensors.get(name), self._parameters.catalog.tensors[name].shape
        device = self._device if tensor is None or isinstance(tensor, DTensor) else tensor.device
        self._update = torch.empty(shape, dtype=torch.float32, device=device)
        self._left = self._update.numel()

    def _flatten(self) -> None:
        device = self._update.device
        products = _tf32_products() if device.type == "cuda" else contextlib.nullcontext()
        with torch.autocast(device.type, enabled=False), products:
            flat = flatten_spectrum(self._update, keep_zeros=self.rule == "by_role")
        self._update, self._left = flat.contiguous(), flat.numel()
