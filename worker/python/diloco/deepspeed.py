"""Joins a run from a DeepSpeed engine with ZeRO 1, 2 or 3.

with diloco.deepspeed.Worker(engine, coordinator="host:7600", name="site-a") as worker:
    for batch in worker.batches(loader):
        engine.backward(engine(batch))
        engine.step()
"""

from collections import ChainMap
from typing import Any, Unpack

import deepspeed
import torch.distributed as dist
from torch.optim import Optimizer

from ._adapters.frameworks import FrameworkWorker, inspected, refuse
from ._model.shards import Shard, Shards
from ._worker.options import WorkerOptions

_TESTED = ("0.20",)
_OPTIMIZERS = ("DeepSpeedZeroOptimizer", "DeepSpeedZeroOptimizer_Stage3", "BF16_Optimizer")


def shards(engine: Any) -> Shards:
    """The `shards=` of `engine.module` for `save_initial` and `load_export`. All ranks call it."""
    inspected("DeepSpeed", deepspeed.__version__, _TESTED, lambda: refuse(_unsupported(engine)))

    def declare(name: str, tensor: Any) -> list[Shard] | None:
        if hasattr(tensor, "ds_id"):
            return _partitioned(engine.optimizer, name, tensor)
        whole = Shard(name, tensor.shape, [0] * tensor.ndim, tensor)
        return [whole, *_flat_masters(engine.optimizer, name, tensor)]

    return declare


def _unsupported(engine: Any) -> dict[str, object]:
    kind = type(getattr(engine, "optimizer", engine)).__name__
    if kind not in _OPTIMIZERS:
        return {f"{kind}; pass the engine, with a zero_optimization.stage of 1, 2 or 3": True}
    zero = engine.optimizer
    return {
        "offloading to NVMe": any(
            getattr(zero, name, False) for name in ("swap_optimizer", "params_in_nvme_and_cpu")
        ),
        "offloading a part of the optimiser": hasattr(zero, "backup_optimizer"),
        "ZenFlow": engine.zenflow,
        "experts that DeepSpeed splits": engine.has_moe_layers,
        "zero_quantized_nontrainable_weights": engine.zero_quantized_nontrainable_weights(),
    }


def _flat_masters(zero: Any, name: str, tensor: Any) -> list[Shard]:
    """Under ZeRO 1 and 2, a rank's master weights mirror its part of a group's flat buffer.

    The parameter's address gives its place in that buffer. DeepSpeed's own `_hp_mapping` ignores
    the reordering of `round_robin_gradients`.
    """
    if hasattr(zero, "bf16_groups_flat"):
        flats, masters = zero.bf16_groups_flat, zero.fp32_groups_flat_partition
    else:
        flats, masters = zero.bit16_groups_flat, zero.single_partition_of_fp32_groups
    for flat, master, group in zip(flats, masters, zero.real_dp_process_group, strict=True):
        if flat.untyped_storage().data_ptr() == tensor.untyped_storage().data_ptr():
            at = tensor.storage_offset() - flat.storage_offset()
            at -= dist.get_rank(group) * master.numel()
            if not -tensor.numel() < at < master.numel():
                return []
            values = master[max(at, 0) :]
            return Shard.from_range(name, tensor.shape, max(-at, 0), values, master=True)
    if hasattr(tensor, "_hp_mapping"):
        raise ValueError("it has left DeepSpeed's buffer; do not move, cast or offload the model")
    return []


def _partitioned(zero: Any, name: str, tensor: Any) -> list[Shard]:
    """Under ZeRO 3, each rank has an equal range of the flattened parameter."""
    if tensor.ds_status != type(tensor.ds_status).NOT_AVAILABLE:
        zero.empty_partition_cache()  # A gathered copy would hide the sync from the model.
    tensor.ds_secondary_tensor = None  # So would the second partition of ZeRO++.
    start = dist.get_rank(tensor.ds_process_group) * tensor.ds_tensor.numel()
    found = Shard.from_range(name, tensor.ds_shape, start, tensor.ds_tensor)
    if position := zero.grad_position.get(zero.get_param_id(tensor)):
        group, offset, count = position
        values = zero.fp32_partitioned_groups_flat[group][offset : offset + count]
        found += Shard.from_range(name, tensor.ds_shape, start, values, master=True)
    return found


class _Group(ChainMap[str, Any]):
    """A parameter group with its own `params`. Any other key is written to the real group."""

    def __setitem__(self, key: str, value: Any) -> None:
        self.maps[0 if key == "params" else 1][key] = value


def _with_partitions(zero: Any) -> Optimizer:
    """ZeRO 3 keeps its optimiser's groups empty between steps. This view of it has them filled."""
    inner = zero.optimizer
    if not hasattr(zero, "sub_group_to_group_id"):
        return inner  # type: ignore[no-any-return]
    flats = zero.fp32_partitioned_groups_flat
    view: Optimizer = type(type(inner).__name__, (Optimizer,), {})(flats, {})
    groups: list[Any] = [_Group({"params": []}, group) for group in inner.param_groups]
    for number, flat in enumerate(flats):
        groups[zero.sub_group_to_group_id[number]]["params"].append(flat)
    view.state, view.param_groups = inner.state, groups
    return view


class Worker(FrameworkWorker):
    """A `diloco.Worker` whose inner step is an `engine.step()` that changes the weights.

    The run synchronises the fp32 master weights. A schedule with `total_num_steps` is stretched
    over the run. Load a checkpoint before the block. The other arguments are `diloco.Worker`'s.
    Leaving the block before the run has finished submits the steps, and raises `DilocoError`.
    """

    def __init__(self, engine: Any, *arguments: Any, **options: Unpack[WorkerOptions]) -> None:
        options["shards"] = shards(engine)
        options.setdefault("data_parallel", engine.dp_world_size)
        super().__init__(engine.module, _with_partitions(engine.optimizer), *arguments, **options)
        self._engine = engine
        self._step_method = engine, "_take_model_step"

    def _set_rates(self) -> None:
        scheduler = self._engine.lr_scheduler
        if steps := getattr(scheduler, "total_num_steps", None):
            scheduler.step(self._schedule_step(steps))

    def _end_step(self, result: Any) -> bool:
        return bool(self._engine.was_step_applied())
