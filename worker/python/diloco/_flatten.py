"""`sync.flatten`: gives the hidden matrices of an update equal singular values.

worker/train/flatten.h has the formula, which the built-in trainer computes in the same way.
Only a Python loop can mask single weights, so only this code has to keep them in place.
"""

from collections.abc import Iterable
from fnmatch import fnmatchcase

import torch
from torch import nn
from torch.distributed.tensor import DTensor

from ._bridge import logger
from ._errors import DilocoError
from ._roles import hidden_weights
from ._tensors import Selection, Slot, identity, listed

Patterns = str | Iterable[str] | None

_STEPS = (
    (4.0848, -6.8946, 2.9270),
    (3.9505, -6.3029, 2.6377),
    (3.7418, -5.5913, 2.3037),
    (2.8769, -3.1427, 1.2046),
    (2.8366, -3.0525, 1.2012),
)
_TINY = torch.finfo(torch.float32).tiny
_HEADS = {"lm_head", "head", "output", "classifier", "score"}


def flatten_spectrum(
    update: torch.Tensor, dtype: torch.dtype, keep_zeros: bool = True
) -> torch.Tensor:
    """`update` is an fp32 matrix, and the products are computed in `dtype`.

    With `keep_zeros`, a weight that training has not changed gets no update.
    """
    if update.size(0) > update.size(1):
        return flatten_spectrum(update.T, dtype, keep_zeros).T
    # Dividing by the largest value first keeps the squares in range.
    largest = update.abs().max().clamp_min(_TINY)
    x = update / largest
    norm = x.norm().clamp_min(_TINY)
    x = x.div_(norm).to(dtype)
    for a, b, c in _STEPS:
        gram = x @ x.T
        x = torch.addmm(x, torch.addmm(gram, gram, gram, beta=b, alpha=c), x, beta=a)
    x = x.float()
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


def hidden_matrices(selection: Selection) -> list[Slot]:
    """Returns the weights of linear layers but heads, routers and adapters."""
    hidden = hidden_weights(selection)
    return [slot for slot in _matrices(selection) if identity(slot.held) in hidden]


def _matrices(selection: Selection) -> list[Slot]:
    return [
        slot
        for slot in selection.synced
        if slot.kind != "buffer" and slot.held.dim() == 2 and not slot.held.is_complex()
    ]


def _matching(selection: Selection, patterns: list[str]) -> list[Slot]:
    """Returns the matrices that match a pattern under any of their names."""
    matrices, slots = _matrices(selection), list(selection.slots())
    chosen = set()
    for pattern in patterns:
        matched = {
            identity(slot.held)
            for slot in slots
            if fnmatchcase(slot.name, pattern) or fnmatchcase(slot.name, f"{pattern}.*")
        }
        found = {slot.name for slot in matrices if identity(slot.held) in matched}
        if not found:
            raise DilocoError(
                f"flatten={pattern!r} matches no trained matrix; the model has "
                f"{listed(matrices) or 'none'}"
            )
        chosen |= found
    return [slot for slot in matrices if slot.name in chosen]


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
    """Takes one matrix's update from the bridge in slices, and returns it flattened."""

    def __init__(self, selection: Selection, patterns: list[str] | None) -> None:
        if patterns is None:
            by_name, by_role = _hidden_by_name(selection), hidden_matrices(selection)
        else:
            by_name = by_role = _matching(selection, patterns)
        self.rule = "off"  # The bridge reports the run's rule.
        self._patterns = patterns
        self._matrices = _matrices(selection)
        self._chosen = {"off": [], "by_name": by_name, "by_role": by_role}
        self._slots = {slot.name: slot for slot in self._matrices}
        self._update = torch.empty(0)

    @property
    def names(self) -> dict[str, list[str]]:
        """The matrices that each rule flattens."""
        return {rule: [slot.name for slot in slots] for rule, slots in self._chosen.items()}

    def report(self) -> None:
        """Logs the choice, once the run's rule is known."""
        if self.rule != "off":
            chosen = set(self.names[self.rule])
            logger.info(
                "flattening the updates of %d of %d matrices; left alone: %s. worker.flattened "
                "lists the choice, and flatten= changes it",
                len(chosen),
                len(self._matrices),
                listed([slot for slot in self._matrices if slot.name not in chosen]) or "none",
            )
        elif self._patterns:
            logger.warning(
                "flatten= has no effect, because the run's sync.flatten is false; `auto` makes "
                "it so in a short run"
            )

    def put(self, name: str, first: int, values: torch.Tensor) -> None:
        if first == 0:
            tensor = self._slots[name].held
            # FSDP2 may have moved the shards to the host.
            device = (
                tensor.device_mesh.device_type if isinstance(tensor, DTensor) else tensor.device
            )
            self._update = torch.empty(tuple(tensor.shape), dtype=torch.float32, device=device)
        self._update.view(-1)[first : first + values.numel()] = values

    def get(self, _name: str, first: int, out: torch.Tensor) -> None:
        device = self._update.device
        if first == 0:
            fast = device.type == "cuda" and torch.cuda.get_device_capability(device) >= (8, 0)
            dtype = torch.bfloat16 if fast else torch.float32
            with torch.autocast(device.type, enabled=False):
                flat = flatten_spectrum(self._update, dtype, keep_zeros=self.rule == "by_role")
            self._update = flat.contiguous()
        end = first + out.numel()
        out.copy_(self._update.view(-1)[first:end])
        if end == self._update.numel():
            self._update = torch.empty(0)
