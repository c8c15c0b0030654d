"""Puts a model on this rank's device, whole or as FSDP2's shards, and says what room is left.

site.py calls `prepare_gpu`, `plan` and `place`. `MicroBatch` sizes its passes from what remains.
"""

import contextlib
import itertools
import os
import re
import socket
import subprocess
from dataclasses import dataclass
from typing import Any

import torch
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import MixedPrecisionPolicy, fully_shard

from .._base.log import logger
from .._base.ranks import Ranks
from .architecture import Description, blocks_of
from .memory import Estimate

_BRIDGE_BYTES = 24  # On a CPU, the global model and a checkpoint share the same memory.
_USABLE_SHARE = 0.9  # CUDA, NCCL and the allocator's gaps need the rest.
_MAX_RESERVED_BYTES = 2 << 30
_USUAL_LENGTH = 2048
_NVLINK_SHARE = 0.25  # Over NVLink, shards cost so little that a larger replica is a waste.


@dataclass(frozen=True)
class Machine:
    """The worker's settings for this machine, as the bridge has read them."""

    device: str
    threads: int  # 0 stands for auto, as does a `micro_batch` of 0.
    cpus: int
    memory_bytes: int
    micro_batch: int
    recompute: bool
    shard: str
    slurm: bool
    alone: bool
    scratch: str


@dataclass(frozen=True)
class Placement:
    """Where one rank keeps the model, and how much memory it has."""

    device: torch.device
    memory_bytes: int  # This rank's part of the device.
    shards: int  # So many neighbouring ranks hold one copy of the model.
    estimate: Estimate

    @property
    def is_sharded(self) -> bool:
        return self.shards > 1

    def room_bytes(self, is_narrow: bool) -> int:
        """Returns what the model and its optimiser leave for a pass."""
        return self.memory_bytes - self.estimate.state(self.shards, is_narrow)


def prepare_gpu(device: torch.device) -> None:
    """Turns on TF32, and leaves room for CUDA, cuBLAS and NCCL, which PyTorch's cache would not."""
    torch.set_float32_matmul_precision("high")
    settings = "".join(os.environ.get(f"PYTORCH_{kind}ALLOC_CONF", "") for kind in ("", "CUDA_"))
    if "per_process_memory_fraction" not in settings:
        free, total = torch.cuda.mem_get_info(device)
        reserved = min(free // 16, _MAX_RESERVED_BYTES)
        torch.cuda.set_per_process_memory_fraction((free - reserved) / total, device)


def plan(
    model: Any, description: Description, machine: Machine, device: torch.device, ranks: Ranks
) -> Placement:
    """Chooses between replicas, shards within each node, and shards over all ranks.

    Every rank must call this. The run's length and precision are not yet known, so it assumes
    the usual ones.
    """
    hosts, estimate = ranks.collect(socket.gethostname()), Estimate(model, description)
    if device.type == "cuda":
        memory = int(_USABLE_SHARE * torch.cuda.mem_get_info(device)[0])
    else:
        memory = machine.memory_bytes // hosts.count(socket.gethostname())
        memory -= _BRIDGE_BYTES * estimate.parameters // ranks.size
    is_narrow = device.type == "cuda" and has_bf16(device)
    length = min(description["positions"], _USUAL_LENGTH)

    def fits(shards: int, recomputed: int, share: float = 1) -> bool:
        state = estimate.state(shards, is_narrow)
        needed = max(state / share, state + estimate.sequence(length, recomputed, is_narrow))
        return not ranks.any(needed > memory)

    if ranks.size == 1 or machine.shard == "none":
        return Placement(device, memory, 1, estimate)
    nodes = {len(list(ranks_of_host)) for _, ranks_of_host in itertools.groupby(hosts)}
    node = nodes.pop() if len(nodes) == 1 else 1
    # Between nodes, recomputation costs less than gathering.
    recomputed = estimate.blocks if node == 1 else 0
    share = _NVLINK_SHARE if node > 1 and device.type == "cuda" and _has_nvlink() else 1
    if machine.shard == "auto" and fits(1, recomputed, share):
        return Placement(device, memory, 1, estimate)
    is_within_node = node > 1 and fits(node, estimate.blocks)
    return Placement(device, memory, node if is_within_node else ranks.size, estimate)


def place(model: Any, placement: Placement, ranks: Ranks) -> None:
    """Gives a skeleton its memory. The weights are zero until the run's arrive."""
    table = model.get_input_embeddings()
    for module in model.modules():
        if isinstance(module, nn.Embedding) and len(module.weight) == len(table.weight):
            module.padding_idx = None  # The text has no padding, so all rows learn.
    if hasattr(model.config, "rescale_every"):  # RWKV would rescale its weights to validate.
        model.config.rescale_every = 0
    if placement.is_sharded:
        _shard(model, placement, ranks)
    else:
        for parameter in model.parameters():
            zeros = torch.zeros_like(parameter, device=placement.device)
            placed = nn.Parameter(zeros, parameter.requires_grad)
            torch.utils.swap_tensors(parameter, placed)  # type: ignore[no-untyped-call]
        model.to(placement.device)


def has_bf16(device: torch.device) -> bool:
    """Whether the device computes in bf16, and does not merely emulate it."""
    if device.type == "cuda":
        return bool(torch.cuda.is_bf16_supported(including_emulation=False))
    return bool(torch.cpu._is_avx512_bf16_supported())


def _has_nvlink() -> bool:
    with contextlib.suppress(OSError, subprocess.SubprocessError):
        links = subprocess.check_output(["nvidia-smi", "topo", "-m"], text=True, timeout=30)
        first = re.search(r"^GPU0\s.*", links, re.MULTILINE)
        return bool(first and len(re.findall(r"\bNV\d", first[0])) > 1)  # A bridge joins only two.
    return False


def _shard(model: Any, placement: Placement, ranks: Ranks) -> None:
    device, copies = placement.device, ranks.size // placement.shards
    if copies > 1:
        shape = (copies, placement.shards)
        mesh = init_device_mesh(device.type, shape, mesh_dim_names=("replicate", "shard"))
    else:
        mesh = init_device_mesh(device.type, (ranks.size,))
    # weights.py sets the type in which each parameter is gathered.
    policy = MixedPrecisionPolicy(reduce_dtype=torch.float32, cast_forward_inputs=False)
    for module in model.modules():
        if getattr(module, "layerdrop", 0):  # The ranks must all run the same blocks.
            logger.warning("layerdrop is off, because the model is sharded")
            module.layerdrop = 0
    units = blocks_of(model)
    table = model.get_input_embeddings()
    owners = [p for _, p in model.named_parameters(remove_duplicate=False) if p is table.weight]
    if type(table) is nn.Embedding and len(owners) == 1 and model.get_output_embeddings():
        units.append(table)
    for unit in (*units, model):
        fully_shard(unit, mesh=mesh, mp_policy=policy)
    if table in units:
        table.set_unshard_in_backward(False)  # Its gradient does not depend on its values.
    model.set_reduce_scatter_unused_params(True)  # An expert may get no tokens on one rank.
    buffers = dict(model.named_buffers(remove_duplicate=False))
    model.to_empty(device=device)
    with torch.no_grad():
        for name, values in buffers.items():
            model.get_buffer(name).copy_(values)
        for parameter in model.parameters():
            parameter.zero_()
