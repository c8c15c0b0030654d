"""Saves and restores the optimisers' state under the names of the parameters.

PyTorch matches a saved state to parameters by position, which goes wrong unnoticed if a script
reorders them. `Resume` therefore saves through `OptimizerState`.
"""

import bisect
import warnings
import zlib
from collections import Counter
from collections.abc import Iterable
from typing import Any

import torch
from torch.distributed.tensor import DTensor
from torch.optim import Optimizer

from .._base.ranks import Ranks
from .._model.optimizers import RATE_KEYS, Optimizers
from .._model.tensors import Selection, has_values, listed_names, local_part

Saved = dict[str, Any]

# A state stays valid when one of these options changes.
_FREE_OPTIONS = (
    *RATE_KEYS,
    *("params", "param_names", "name", "weight_decay", "max_lr", "min_lr"),
    *("foreach", "fused", "capturable", "differentiable"),
)


class OptimizerState:
    """The state of one rank's optimisers, by parameter name.

    `state` returns what to save. After a restart, `misfits` finds the parameters whose saved state
    is no longer valid, and `restore` loads that of the others. Create this before the first step,
    when the groups hold only what the script has set.
    """

    def __init__(self, selection: Selection, optimizers: Optimizers, ranks: Ranks) -> None:
        self._selection = selection
        self._addresses: list[tuple[int, int, int]] | None = None
        self._known_boxes: dict[int, list[str]] = {}
        self.members = [_state_holder(member) for member in optimizers.members]
        is_sharded = self.members != optimizers.members or any(
            isinstance(tensor, DTensor) for tensor in optimizers.tensors()
        )
        layout = zlib.crc32(repr([*self._boxes().values()]).encode())
        reports = ranks.collect((is_sharded, layout))
        self.is_sharded = is_sharded or len(set(reports)) > 1
        self._first = {id(group): _plain_values(group) for group in self._groups()}

    def is_unused(self) -> bool:
        """Whether the script has neither stepped nor loaded it. Adagrad starts with a state."""
        return all(
            not state or (isinstance(state, dict) and "step" in state and state["step"] == 0)
            for member in self.members
            for state in member.state.values()
        )

    def nbytes(self) -> int:
        return sum(
            local_part(value).nbytes
            for member in self.members
            for state in member.state.values()
            if isinstance(state, dict)
            for value in state.values()
            if isinstance(value, torch.Tensor) and value.layout == torch.strided
        )

    def named(self) -> dict[str, torch.Tensor]:
        """Returns the optimisers' tensors by name.

        A tensor outside the model is "@" and the name that the script gave it, or else "#" and a
        number.
        """
        in_model: dict[int, str] = {}
        for slot in self._selection.slots():
            in_model.setdefault(id(slot.held), slot.name)
        named, unnamed = {}, 0
        for group in self._groups():
            given = group.get("param_names") or [""] * len(group["params"])
            for tensor, name in zip(group["params"], given, strict=False):
                if id(tensor) in in_model:
                    name = in_model[id(tensor)]
                elif name and f"@{name}" not in named:
                    name = f"@{name}"
                else:
                    name, unnamed = f"#{unnamed}", unnamed + 1
                named[name] = tensor
        return named

    def state(self) -> list[Saved]:
        states = [member.state_dict() for member in self.members]
        for state in states:
            state["state"] = {key: _unsharded(each) for key, each in state["state"].items()}
        for member, state in zip(self.members, states, strict=True):
            # Some optimisers count in their groups. The rest is the script's to set.
            state["param_groups"] = list(map(self._counters, member.param_groups))
        return self.by_name(states)

    def misfits(self, saved: list[Saved]) -> dict[str, str]:
        """Returns the reason for each parameter whose saved state does not fit it."""
        names, boxes = {id(tensor): name for name, tensor in self.named().items()}, self._boxes()
        sources = {name: each for each in saved for name in each["parameters"]}
        reasons = {}
        for member in self.members:
            for number, tensor in _numbered(member):
                name, group = names[id(tensor)], member.param_groups[number]
                source = sources.get(name)
                reason = self._change(member, group, tensor, name, source, names)
                if source and not reason:
                    before = source["parameters"][name].get("boxes", boxes[id(tensor)])
                    if before != boxes[id(tensor)]:
                        reason = "the ranks now hold other parts of it"
                if reason and (tensor.requires_grad or source):
                    reasons[name] = reason
        return reasons

    def restore(self, saved: list[Saved], misfits: dict[str, str]) -> tuple[bool, list[str]]:
        """Returns whether any state was restored, and a sentence on each thing that was not.

        `misfits` are those of all ranks, because a parameter must not get only some of its state.
        """
        names = {id(tensor): name for name, tensor in self.named().items()}
        sources = {name: each for each in saved for name in each["parameters"]}
        is_warm = False
        for member in self.members:
            matches = {}
            for _, tensor in _numbered(member):
                name = names[id(tensor)]
                if name in sources and name not in misfits:
                    matches[id(tensor)] = sources[name], sources[name]["parameters"][name]
            if matches:
                _load(member, matches)
                is_warm = True
        cold: dict[str, list[str]] = {}
        for name, reason in misfits.items():
            cold.setdefault(reason, []).append(name)
        problems = [
            f"the optimiser starts without its state for {listed_names(each)}, because {reason}"
            for reason, each in cold.items()
        ]
        entries = [entry for each in saved for entry in each["parameters"].values()]
        if is_warm and self.is_sharded and any("boxes" not in entry for entry in entries):
            problems.append(
                "an earlier release saved the optimiser's state without its layout, which is "
                "right only if the model is sharded as before"
            )
        boxes = self._boxes()
        shapes = Counter(
            tensor.shape
            for name, tensor in self.named().items()
            if name.startswith("#") and not boxes[id(tensor)]
        )
        if any(count > 1 for count in shapes.values()):
            problems.append(
                "the optimiser's tensors that are not in the model got their state by position, "
                "which is right only if their order is the same; give it (name, tensor) pairs"
            )
        return is_warm, problems

    def _boxes(self) -> dict[int, list[str]]:
        """Lists the parts of the model in each of the optimisers' tensors, by the tensor's id.

        The parts are found by their addresses, because one flat tensor may hold many. They are
        searched again only if a tensor of the optimisers is new or has moved.
        """
        tensors = [tensor for group in self._groups() for tensor in group["params"]]
        addresses = [(id(tensor), *_memory(tensor)) for tensor in tensors]
        if addresses == self._addresses:
            return self._known_boxes
        slots = {id(s.held): s for s in self._selection.slots() if has_values(s.held)}
        parts = sorted(
            (shard.values.data_ptr(), f"{shard.name}{shard.box}")
            for slot in slots.values()
            for shard in self._selection.shards(slot)
            if shard.values.numel()
        )
        boxes = {}
        starts = [at for at, _ in parts]
        for key, start, size in addresses:
            first, end = bisect.bisect_left(starts, start), bisect.bisect_left(starts, start + size)
            boxes[key] = [f"{text} at {at - start}" for at, text in parts[first:end]]
        self._addresses, self._known_boxes = addresses, boxes
        return boxes

    def _groups(self) -> list[dict[str, Any]]:
        return [group for member in self.members for group in member.param_groups]

    def _options(self, group: dict[str, Any]) -> Saved:
        return self._first.setdefault(id(group), _plain_values(group))

    def _counters(self, group: dict[str, Any]) -> Saved:
        first = self._options(group)
        return {
            key: value
            for key, value in group.items()
            if type(value) in (int, float) and key not in _FREE_OPTIONS and first.get(key) != value
        }

    def by_name(self, states: list[Saved]) -> list[Saved]:
        """Converts one state_dict() for each member, whose groups hold only their counters."""
        names = {id(tensor): name for name, tensor in self.named().items()}
        result, boxes = [], self._boxes()
        for member, state in zip(self.members, states, strict=True):
            entries, parameters = dict(state.pop("state")), {}
            groups = [
                {"options": self._options(group), "counters": counters}
                for group, counters in zip(
                    member.param_groups, state.pop("param_groups"), strict=False
                )
            ]
            for index, (number, tensor) in enumerate(_numbered(member)):
                parameters[names[id(tensor)]] = {
                    "tensor": _described(tensor),
                    "boxes": boxes[id(tensor)],
                    "group": number,
                    "state": entries.pop(index, None),
                }
            kind = type(member).__name__
            shared = {"kind": kind, "groups": groups, "other_state": entries, "other_keys": state}
            result.append({**shared, "parameters": parameters})
        return result

    def _change(
        self,
        member: Optimizer,
        group: dict[str, Any],
        tensor: torch.Tensor,
        name: str,
        source: Saved | None,
        names: dict[int, str],
    ) -> str:
        """Says why the saved state does not fit a parameter."""
        if source is None:
            return "none was saved"
        if source["kind"] != type(member).__name__:
            return f"it has changed from {source['kind']} to {type(member).__name__}"
        entry = source["parameters"][name]
        if entry["tensor"] != _described(tensor):
            return "the dtype, shape or sharding has changed"
        before, now = source["groups"][entry["group"]]["options"], self._options(group)
        for key in sorted(before.keys() & now.keys()):
            if before[key] != now[key]:
                return f"its {key} has changed from {before[key]} to {now[key]}"
        # L-BFGS keeps one flat state for all parameters.
        if isinstance(member, torch.optim.LBFGS) and list(source["parameters"]) != [
            names[id(each)] for each in group["params"]
        ]:
            return "the order of its parameters has changed"
        return ""


def _state_holder(optimizer: Optimizer) -> Optimizer:
    """Opens a ZeroRedundancyOptimizer, which keeps this rank's share in another optimiser."""
    inner = getattr(optimizer, "optim", None)
    return inner if isinstance(inner, Optimizer) else optimizer


def _numbered(optimizer: Optimizer) -> Iterable[tuple[int, torch.Tensor]]:
    """Returns each parameter with the number of its group, in the order of state_dict()."""
    groups = enumerate(optimizer.param_groups)
    return [(number, tensor) for number, group in groups for tensor in group["params"]]


def _memory(tensor: torch.Tensor) -> tuple[int, int]:
    """Returns the address and the size of this rank's part."""
    local = local_part(tensor)
    return (local.data_ptr(), local.nbytes) if has_values(local) else (0, 0)


def _described(tensor: torch.Tensor) -> str:
    return f"{tensor.dtype} {list(tensor.shape)} {list(local_part(tensor).shape)}"


def _plain_values(group: dict[str, Any]) -> Saved:
    def plain(value: object) -> object:
        if isinstance(value, list | tuple):
            return [plain(each) for each in value]
        return value if type(value) in (bool, int, float, str) else None

    return {key: plain(value) for key, value in group.items() if key not in _FREE_OPTIONS}


def _load(optimizer: Optimizer, matches: dict[int, tuple[Saved, Saved]]) -> None:
    """Loads saved states into one optimiser.

    `matches` has the saved optimiser and the saved entry of each parameter, by the parameter's id.
    """
    groups, states, state = list(optimizer.param_groups), optimizer.state, optimizer.state_dict()
    source = next(iter(matches.values()))[0]
    state.update(source["other_keys"])
    state["state"].update(source["other_state"])
    loaded, counters = [], {}
    for index, (number, tensor) in enumerate(_numbered(optimizer)):
        if id(tensor) not in matches:
            continue
        source, entry = matches[id(tensor)]
        counters[number] = source["groups"][entry["group"]]["counters"]
        if entry["state"] is not None:
            state["state"][index] = _resharded(entry["state"], tensor)
            loaded.append((tensor, state["state"][index]))
    with warnings.catch_warnings():  # PyTorch warns of a cast that _uncast undoes.
        warnings.filterwarnings("ignore", "Optimizer.load_state_dict currently casts")
        optimizer.load_state_dict(state)
    # Loading replaces the groups and the state, but wrappers and scripts hold on to them.
    states.update(optimizer.state)
    optimizer.param_groups, optimizer.state = groups, states
    for number, values in counters.items():
        groups[number].update(values)
    for tensor, values in loaded:
        optimizer.state[tensor] = _uncast(optimizer.state[tensor], values)


def _uncast(loaded: Any, saved: Any) -> Any:
    """Undoes load_state_dict's cast of everything to the parameter's dtype, even of strings."""
    if isinstance(loaded, torch.Tensor) and isinstance(saved, torch.Tensor):
        return loaded if loaded.dtype == saved.dtype else saved.to(loaded.device)
    if isinstance(loaded, dict) and isinstance(saved, dict):
        loaded.update({key: _uncast(loaded[key], saved[key]) for key in loaded.keys() & saved})
    elif type(loaded) in (list, tuple) and type(saved) is type(loaded):
        return type(loaded)(map(_uncast, loaded, saved))
    return saved if isinstance(saved, str) else loaded


def _unsharded(state: Any) -> Any:
    """Replaces each DTensor by this rank's part, because a device mesh ends with its process."""
    if not isinstance(state, dict):
        return state
    return {
        key: {"shard": value.to_local()} if isinstance(value, DTensor) else value
        for key, value in state.items()
    }


def _resharded(state: Any, like: torch.Tensor) -> Any:
    if not isinstance(state, dict):
        return state
    for key, value in state.items():
        if isinstance(value, dict) and "shard" in value:
            if not isinstance(like, DTensor) or value["shard"].shape != like.to_local().shape:
                raise ValueError(f"its {key} is not sharded like its parameter")
            state[key] = DTensor.from_local(
                value["shard"].to(like.device),
                like.device_mesh,
                like.placements,
                shape=like.shape,
                stride=like.stride(),
            )
    return state
