"""Joins a run from a Megatron-Core training loop, in any of its parallel layouts.

with diloco.megatron.Worker(chunks, optimizer, scheduler=scheduler, name="site-a") as worker:
    for batch in worker.batches(loader):
        ...  # The forward and backward passes.
        optimizer.step()
"""

import re
from collections.abc import Hashable
from dataclasses import replace
from typing import Any, Unpack

import torch
from megatron.core import __version__, parallel_state
from megatron.core.dist_checkpointing.dict_utils import nested_values
from megatron.core.dist_checkpointing.mapping import ShardedTensor, ShardedTensorFactory
from megatron.core.utils import unwrap_model

from ._adapters.frameworks import FrameworkWorker, inspected, refuse
from ._model.shards import Shard, Shards
from ._model.tensors import Model, identity
from ._worker.options import WorkerOptions

_TESTED = ("0.21",)
_OPTIMIZERS = ("DistributedOptimizer", "Float16OptimizerWithFloat16Params", "FP32Optimizer")
_UNSUPPORTED = ("use_precision_aware_optimizer", "optimizer_cpu_offload")
_UNSUPPORTED_IN_DDP = (
    "use_megatron_fsdp",
    "use_custom_fsdp",
    "fp8_param_gather",
    "fp4_param_gather",
    "reuse_grad_buf_for_mxfp8_param_ag",
)
_STACK = re.compile(r"\b(layers|experts)\.(?!\d|experts\.)")


def shards(model: Model, optimizer: Any = None) -> Shards:
    """The `shards=` for `save_initial` and `load_export`. Call it on all ranks.

    The names and shapes are those of `sharded_state_dict()`, with a tensor for each layer and
    expert. With `optimizer`, the shards include its master weights.
    """
    chunks = list(model) if isinstance(model, list | tuple) else [model]
    members = _members(optimizer)
    entries = inspected("Megatron-Core", __version__, _TESTED, lambda: _entries(chunks, members))

    def declare(_: str, tensor: torch.Tensor) -> list[Shard]:
        if (entry := entries.get(identity(tensor))) is None:
            raise ValueError(
                "sharded_state_dict() lacks it; call shards() after wrapping the model"
            )
        is_factory = isinstance(entry, ShardedTensorFactory)
        parts = list(map(_as_shard, nested_values(entry.build()) if is_factory else [entry]))
        memory = tensor.untyped_storage().data_ptr()
        if any(part.values.untyped_storage().data_ptr() != memory for part in parts):
            raise ValueError("sharded_state_dict() has only a copy of it")
        masters = (_master(member, tensor) for member in members)
        if master := next(filter(None, masters), None):
            return parts + [each for part in parts for each in _masters_of(part, tensor, *master)]
        return parts

    return declare


def _entries(chunks: list[Any], members: list[Any]) -> dict[Hashable, Any]:
    refuse(_unsupported(chunks, members))
    metadata = {"dp_cp_group": parallel_state.get_data_parallel_group(with_context_parallel=True)}
    return {
        identity(entry.data): entry
        for chunk in unwrap_model(chunks)
        for entry in nested_values(chunk.sharded_state_dict(metadata=metadata))
        if isinstance(entry, ShardedTensor | ShardedTensorFactory)
    }


def _members(optimizer: Any) -> list[Any]:
    if type(optimizer).__name__ == "ChainedOptimizer":
        return [member for each in optimizer.chained_optimizers for member in _members(each)]
    return (
        [] if optimizer is None or getattr(optimizer, "is_stub_optimizer", False) else [optimizer]
    )


def _unsupported(chunks: list[Any], members: list[Any]) -> dict[str, object]:
    if others := [each for each in members if type(each).__name__ not in _OPTIMIZERS]:
        return {f"{type(others[0]).__name__}; use get_megatron_optimizer": True}
    wrappers = [getattr(chunk, "ddp_config", None) for chunk in chunks]
    return {
        **{name: any(getattr(each.config, name) for each in members) for name in _UNSUPPORTED},
        **{
            name: any(getattr(each, name, False) for each in wrappers)
            for name in _UNSUPPORTED_IN_DDP
        },
    }


def _as_shard(entry: Any) -> Shard:
    """Converts a ShardedTensor. Its leading dimensions of layers and experts join the name."""
    name, stacked = entry.key, entry.prepend_axis_num
    for index in entry.global_offset[:stacked]:
        name, found = _STACK.subn(rf"\g<0>{index}.", name, count=1)
        if not found:
            name += f".{index}"
    return Shard(name, entry.global_shape[stacked:], entry.global_offset[stacked:], entry.data)


def _master(member: Any, tensor: Any) -> tuple[int, torch.Tensor] | None:
    """Returns the range of the flattened parameter that this optimiser steps, with its start."""
    main = getattr(tensor, "main_param", None)
    if not hasattr(member, "model_param_gbuf_map"):
        return None if main is None else (0, main.view(-1))
    if tensor not in member.model_param_gbuf_map:
        return None
    own = member._get_model_param_range_map(tensor)["param"]
    return own.start, tensor.view(-1)[own.start : own.end] if main is None else main


def _masters_of(part: Shard, tensor: torch.Tensor, start: int, values: torch.Tensor) -> list[Shard]:
    """Returns the master weights that fall into one part of a parameter."""
    if not part.values.is_contiguous():
        raise ValueError("its parts are not contiguous, as in the legacy GroupedMLP")
    begin = int(part.values.storage_offset() - tensor.storage_offset())
    own = values[max(begin - start, 0) :]
    # The last stage's copy of a tied embedding is written, but the first stage's is read.
    is_read = not getattr(tensor, "shared", False)
    found = Shard.from_range(part.name, part.values.shape, max(start - begin, 0), own, is_read)
    return [
        replace(
            each,
            shape=part.shape,
            offset=[at + origin for at, origin in zip(each.offset, part.offset, strict=True)],
        )
        for each in found
    ]


class Worker(FrameworkWorker):
    """A `diloco.Worker` whose inner step is a successful step of a Megatron optimiser.

    The run synchronises the fp32 master weights. Load a checkpoint before the block.
    Leaving the block before the run has finished submits the steps, and raises `DilocoError`.

    Args:
        model: This rank's model chunks, as given to the optimiser.
        scheduler: An `OptimizerParamScheduler`, which is then stretched over the run.
        arguments, options: As for `diloco.Worker`.
    """

    _hidden = ["*.linear_*"]

    def __init__(
        self,
        model: Model,
        optimizer: Any,
        *arguments: Any,
        scheduler: Any = None,
        **options: Unpack[WorkerOptions],
    ) -> None:
        options["shards"] = shards(model, optimizer)
        options.setdefault("data_parallel", parallel_state.get_data_parallel_world_size())
        inner = [member.optimizer for member in _members(optimizer)]
        super().__init__(model, inner, *arguments, **options)
        self._scheduler = scheduler
        self._step_method = optimizer, "step"

    def _set_rates(self) -> None:
        if scheduler := self._scheduler:
            length = max(scheduler.lr_decay_steps, scheduler.wd_incr_steps)
            scheduler.step(round(self.progress * length) - scheduler.num_steps)

    def _end_step(self, result: Any) -> bool:
        return bool(result[0])
