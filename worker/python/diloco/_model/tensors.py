"""Finds the tensors of a model that a run synchronises, as one rank sees them.

`Names` walks the model and gives each tensor a `Slot` with its name. `Selection` sorts the slots by
what the run does with them. select.py makes the ranks agree on the result. The functions at the end
are small tests on tensors that the whole package uses.
"""

import contextlib
import math
import weakref
from collections.abc import Hashable, Iterable, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

import torch
from torch import nn
from torch.distributed.fsdp import FSDPModule, FullyShardedDataParallel
from torch.distributed.tensor import DTensor

from .._base.errors import DilocoError
from .shards import Shard, Shards, declared_shards, own_shards, real_shards

Model = nn.Module | Sequence[nn.Module]
Excluded = str | torch.Tensor | nn.Module
Exclude = Excluded | Iterable[Excluded]

FLOATS = (torch.float32, torch.bfloat16, torch.float16, torch.float64)
_DTYPES = (*FLOATS, torch.complex64, torch.complex128, torch.complex32)
_INTEGERS = (torch.bool, torch.uint8, torch.int8, torch.int16, torch.int32, torch.int64)
TABLES = (nn.Embedding, nn.EmbeddingBag)
_PLAIN = (torch.Tensor, nn.Parameter)
_WRAPPED = ("_orig_mod", "_checkpoint_wrapped_module")

# Whether a buffer was unset when it was first seen. An observer's soon gets values, but a model
# that joins again must bring the same tensors.
_unset: weakref.WeakKeyDictionary[nn.Module, dict[str, bool]] = weakref.WeakKeyDictionary()


class Stages(nn.ModuleList):
    """The pipeline stages of one rank. Their tensors keep their own names."""


_WRAPPERS = (nn.DataParallel, nn.parallel.DistributedDataParallel, Stages)


def as_module(model: Model) -> nn.Module:
    stages = model if isinstance(model, list | tuple) and model else [model]
    for stage in stages:
        if not isinstance(stage, nn.Module):
            raise TypeError(
                f"model must be a torch.nn.Module or a list of stages, not {type(stage).__name__}"
            )
    return model if isinstance(model, nn.Module) else Stages(model)


class Slot(NamedTuple):
    """The place of a parameter or a persistent buffer in the model.

    `kind` is "parameter", "embedding" or "buffer".
    """

    name: str
    kind: str
    owner: nn.Module
    attribute: str

    @property
    def held(self) -> torch.Tensor:
        # The tensor is looked up each time, because a forward pass may assign a new buffer. A
        # module's getattr is far slower than its tables.
        _, kind, owner, attribute = self
        own: Any = owner._buffers if kind == "buffer" else owner._parameters
        if attribute not in own:  # Pruning, for example, leaves a plain attribute.
            own = {attribute: getattr(owner, attribute, None)}
        tensor: torch.Tensor = own[attribute]
        return tensor

    @property
    def tensor(self) -> torch.Tensor:
        return self.held.detach()

    @property
    def is_fsdp(self) -> bool:
        return self.kind != "buffer" and "_is_fsdp_managed_module" in vars(self.owner)


class Names:
    """Names a model's tensors as they were before DDP, torch.compile or another wrapper."""

    def __init__(self, model: nn.Module, declare: Shards | None = None) -> None:
        if not (declare is None or callable(declare)):
            raise DilocoError("shards= takes a function of a tensor's name and the tensor")
        self.model = model
        self.declare = declare
        self._hidden: dict[tuple[type, str], bool] = {}
        # A plain tensor keeps its shards until it moves.
        self._plain: dict[str, tuple[Hashable, list[Shard]]] = {}
        reshard(model)

    def modules(self) -> Iterator[tuple[str, nn.Module]]:
        """Yields each module with the prefix of its tensors' names."""
        return self._modules(self.model, "")

    def slots(self) -> Iterator[Slot]:
        """Yields every tensor that the model has now, under each of its names."""
        for prefix, module in self.modules():
            yield from _own_slots(prefix, module)

    def shards(self, slot: Slot) -> list[Shard]:
        """The parts of the run's tensors that this rank holds in a slot, as real numbers."""
        tensor = slot.held
        if self.declare or type(tensor) not in _PLAIN or tensor.layout != torch.strided:
            return self._find_shards(slot)
        place = id(tensor), tensor.data_ptr(), tensor.dtype, tensor.shape, tensor.stride()
        known = self._plain.get(slot.name)
        if known is None or known[0] != place:
            known = self._plain[slot.name] = place, self._find_shards(slot)
        return known[1]

    def _find_shards(self, slot: Slot) -> list[Shard]:
        shards = self.declared(slot)
        if shards is None:
            shards = own_shards(slot.name, slot.held, slot.is_fsdp)
        return [each for shard in shards for each in real_shards(shard)]

    def declared(self, slot: Slot) -> list[Shard] | None:
        tensor = slot.held
        if self.declare and tensor.dtype in _DTYPES:
            return declared_shards(self.declare, slot.name, tensor)
        if not self.declare and (hasattr(tensor, "ds_id") or hasattr(tensor, "_hp_mapping")):
            raise DilocoError(
                f"DeepSpeed has partitioned {slot.name} or its master weights; use "
                "diloco.deepspeed.Worker, and elsewhere pass shards=diloco.deepspeed.shards(engine)"
            )
        return None

    def run_names(self, slot: Slot) -> set[str]:
        shards = self.declared(slot) if self.declare else None
        return {slot.name} if shards is None else {shard.name for shard in shards}

    def whole_shape(self, slot: Slot) -> tuple[int, ...]:
        shards = self.declared(slot) if self.declare else None
        return tuple(shards[0].shape if shards else slot.held.shape)

    def _modules(self, module: nn.Module, prefix: str) -> Iterator[tuple[str, nn.Module]]:
        if isinstance(module, FullyShardedDataParallel):
            raise DilocoError(
                "FullyShardedDataParallel flattens parameters; use fully_shard (FSDP2)"
            )
        yield prefix, module
        if not module._modules:
            return
        is_wrapper = isinstance(module, _WRAPPERS)
        is_usual = type(module).state_dict is nn.Module.state_dict and not module._state_dict_hooks
        for name, child in module.named_children():
            # A wrapper leaves the child's name out of its state_dict().
            hidden = is_wrapper or name in _WRAPPED
            hidden = hidden or (not is_usual and self._state_dict_omits(module, name, child))
            yield from self._modules(child, prefix if hidden else f"{prefix}{name}.")

    def _state_dict_omits(self, module: nn.Module, name: str, child: nn.Module) -> bool:
        """Recognises a wrapper of another library, by the names in its state_dict()."""
        key = type(module), name
        if key not in self._hidden:
            self._hidden[key] = False
            inner = (slot for item in self._modules(child, "") for slot in _own_slots(*item))
            # An override may take other arguments, or the child may have no tensors.
            with contextlib.suppress(TypeError, StopIteration):
                first, state = next(inner), module.state_dict(keep_vars=True)
                self._hidden[key] = state.get(first.name) is first.held
        return self._hidden[key]


class Selection(Names):
    """Sorts one rank's tensors into `synced`, `frozen`, `integers` and `excluded`.

    A tied tensor is listed once in `synced`, under its first name.
    """

    _buffer_dtypes: tuple[torch.dtype, ...] = _DTYPES  # Only such buffers are synchronised.

    def __init__(
        self, model: nn.Module, exclude: Exclude = (), declare: Shards | None = None
    ) -> None:
        super().__init__(model, declare)
        self._exclude = exclusions(exclude)
        slots = self.first_slots = list(self.slots())  # The model may change later.
        self.excluded_ids = self.find_excluded(slots)
        self.excluded: list[Slot] = []
        found: dict[Hashable, Slot] = {}
        others = []
        for slot in slots:
            if id(slot.held) in self.excluded_ids:
                self.excluded.append(slot)
            elif self._is_synced(slot):
                found.setdefault(identity(slot.held), slot)
            else:
                others.append(slot)
        self.synced = list(found.values())
        self.frozen = [
            slot
            for slot in others
            if slot.kind != "buffer" and has_values(slot.held) and identity(slot.held) not in found
        ]
        self.integers = [slot for slot in others if has_integers(slot.held)]

    def find_excluded(self, slots: list[Slot]) -> set[int]:
        ids: set[int] = set()
        for item in self._exclude:
            if isinstance(item, str):
                ids.update(id(slot.held) for slot in slots if matches(slot.name, item))
            elif isinstance(item, nn.Module):
                ids.update(map(id, (*item.parameters(), *item.buffers())))
            else:
                ids.add(id(item))
        return ids

    def unmatched_exclusions(self) -> set[str]:
        names = [slot.name for slot in self.first_slots]
        patterns = [item for item in self._exclude if isinstance(item, str)]
        return {each for each in patterns if not any(matches(name, each) for name in names)}

    def _is_synced(self, slot: Slot) -> bool:
        tensor, name = slot.held, slot.name
        if slot.kind != "buffer":
            if not tensor.requires_grad:
                return False
        elif tensor.dtype not in self._buffer_dtypes:
            return False
        if tensor.is_meta or nn.parameter.is_lazy(tensor):
            raise DilocoError(f"{name} has no values yet; initialise the model first")
        if tensor.dtype not in _DTYPES:
            raise DilocoError(
                f"{name} is {tensor.dtype}, which cannot be synchronised; train it in float32, "
                "bfloat16 or float16, or name it in exclude="
            )
        if tensor.layout != torch.strided:
            raise DilocoError(f"{name} is sparse; make it dense, or name it in exclude=")
        if slot.kind == "buffer" and _is_unset(slot):
            return False
        shards = self.declared(slot)
        return 0 not in (shards[0].shape if shards else tensor.shape)


def exclusions(exclude: Exclude) -> list[Excluded]:
    items = [exclude] if isinstance(exclude, str | torch.Tensor | nn.Module) else list(exclude)
    for item in items:
        if not isinstance(item, str | torch.Tensor | nn.Module):
            raise TypeError(f"exclude= takes names, tensors and modules, not {item!r}")
    return items


def listed(slots: list[Slot]) -> str:
    return listed_names([slot.name for slot in slots])


def listed_names(names: list[str]) -> str:
    first = ", ".join(names[:3])
    return f"{first} and {len(names) - 3} more" if len(names) > 3 else first


def has_values(tensor: torch.Tensor) -> bool:
    """Whether the tensor holds plain floats. Only their own library can read quantised weights."""
    kind = type(tensor)
    plain = kind in (*_PLAIN, DTensor) or (
        issubclass(kind, nn.Parameter)
        and kind.__torch_function__ is nn.Parameter.__torch_function__
        and kind.__torch_dispatch__ is nn.Parameter.__torch_dispatch__
        and not hasattr(tensor, "quant_state")  # bitsandbytes may pack its bits into floats.
    )
    dense = plain and not tensor.is_meta and tensor.layout == torch.strided
    return dense and tensor.dtype in _DTYPES


def has_integers(tensor: torch.Tensor) -> bool:
    has_dtype = type(tensor) in _PLAIN and tensor.dtype in _INTEGERS
    return has_dtype and tensor.layout == torch.strided and not tensor.is_meta


def stored_part(tensor: torch.Tensor) -> torch.Tensor:
    """Like `local_part`, but it also finds the partition of a parameter that ZeRO 3 has emptied."""
    return local_part(getattr(tensor, "ds_tensor", tensor))


def local_part(tensor: torch.Tensor) -> torch.Tensor:
    return tensor._local_tensor if isinstance(tensor, DTensor) else tensor


def reshard(model: nn.Module) -> None:
    """Drops the gathered weights that FSDP2 keeps after a forward pass without a backward."""
    for module in model.modules():
        if isinstance(module, FSDPModule):
            module.reshard()


def has_finite_sum(tensor: torch.Tensor) -> bool:
    """A quick proof that all values are finite. The sum of finite values may still overflow."""
    return tensor.dtype in FLOATS and math.isfinite(tensor.sum().item())


def check_finite(name: str, tensor: torch.Tensor) -> None:
    if not (has_finite_sum(tensor) or tensor.isfinite().all()):
        raise DilocoError(
            f"{name} is not finite: it has a NaN or an infinity. If training has diverged, check "
            "the data and the learning rate. If the value is intended, use a finite one such as "
            "-1e4, or name the tensor in exclude="
        )


def identity(tensor: torch.Tensor) -> Hashable:
    """Returns a key that is equal for tied tensors, even `a.data = b.data` or `Parameter(b.T)`."""
    if type(tensor) not in _PLAIN or tensor.layout != torch.strided:
        return id(tensor)
    if not tensor.numel():  # ZeRO 3 leaves every parameter empty.
        return id(tensor)
    axes = sorted(zip(tensor.stride(), tensor.shape, strict=True))
    return tensor.device, tensor.data_ptr(), *axes


def matches(name: str, pattern: str) -> bool:
    return fnmatchcase(name, pattern) or fnmatchcase(name, f"{pattern}.*")


def _is_unset(buffer: Slot) -> bool:
    """Whether it is empty or has an infinity, as masks and new observers do."""
    known = _unset.setdefault(buffer.owner, {})
    if buffer.attribute not in known:
        tensor = local_part(buffer.tensor)
        tensor = tensor.float() if tensor.dtype == torch.float64 else tensor
        # A per-channel FakeQuantize resizes its scale once its observer has seen the channels.
        observer = getattr(buffer.owner, "activation_post_process", None)
        is_empty = not (buffer.held.numel() and getattr(observer, "min_val", buffer.held).numel())
        known[buffer.attribute] = is_empty or bool(tensor.isinf().any())
    return known[buffer.attribute]


def _own_slots(prefix: str, module: nn.Module) -> Iterator[Slot]:
    kind = "embedding" if isinstance(module, TABLES) else "parameter"
    for name, parameter in module._parameters.items():
        if parameter is not None:
            yield Slot(prefix + name, kind, module, name)
    for name, buffer in module._buffers.items():
        if buffer is not None and name not in module._non_persistent_buffers_set:
            yield Slot(prefix + name, "buffer", module, name)
