"""Puts a model on this rank's device, whole or as FSDP2's shards, and says what room is left.

site.py calls `plan` and then `place`. `MicroBatch` sizes its passes from the room that remains.
"""

import functools
import socket
from dataclasses import dataclass
from typing import Any

import torch
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard

from .._base.log import logger
from .._base.ranks import Ranks
from .architecture import Description, stacked_experts

_STATE_BYTES = 18  # A parameter has a master, a gradient, two moments and a copy in bf16.
_BRIDGE_BYTES = 24  # On a CPU, the global model and a checkpoint share the same memory.
_USABLE_SHARE = 0.9  # CUDA and NCCL need the rest.
_USUAL_LENGTH = 2048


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
    room_bytes: int  # What the model and its optimiser leave of that.
    is_sharded: bool


def token_bytes(description: Description, recomputes: bool) -> int:
    """Estimates what one token of a pass needs, as `dilococtl plan` does for fp32."""
    kept = description["recomputed_activations"] if recomputes else description["activations"]
    return 4 * kept + 12 * description["vocab"]


def plan(
    model: Any, description: Description, machine: Machine, device: torch.device, ranks: Ranks
) -> Placement:
    """Every rank must call this. A model is sharded if a whole copy does not fit on some rank."""
    local_ranks = ranks.collect(socket.gethostname()).count(socket.gethostname())
    if device.type == "cuda":
        memory = int(_USABLE_SHARE * torch.cuda.mem_get_info(device)[0])
        parameter_bytes = _STATE_BYTES
    else:
        memory = machine.memory_bytes // local_ranks
        parameter_bytes = _STATE_BYTES + _BRIDGE_BYTES // ranks.size
    state = parameter_bytes * model.num_parameters()
    sequence = token_bytes(description, True) * min(description["positions"], _USUAL_LENGTH)
    is_tight = ranks.any(state + sequence > memory)
    is_sharded = ranks.size > 1 and (
        is_tight if machine.shard == "auto" else machine.shard != "none"
    )
    if is_sharded:
        # The weights and gradients of the embeddings and of two blocks are whole.
        sizes = [sum(p.numel() for p in block.parameters()) for block in _blocks(model)]
        whole = model.num_parameters() - sum(sizes) + 2 * max(sizes, default=0)
        state = state // ranks.size + 10 * whole
    return Placement(device, memory, memory - state, is_sharded)


def place(model: Any, placement: Placement, ranks: Ranks) -> None:
    """Gives a skeleton its memory. The weights are zero until the run's arrive."""
    table = model.get_input_embeddings()
    for module in model.modules():
        if isinstance(module, nn.Embedding) and len(module.weight) == len(table.weight):
            module.padding_idx = None  # The text has no padding, so all rows learn.
    if placement.is_sharded:
        _shard(model, placement.device, ranks)
    else:
        for parameter in model.parameters():
            zeros = torch.zeros_like(parameter, device=placement.device)
            placed = nn.Parameter(zeros, parameter.requires_grad)
            torch.utils.swap_tensors(parameter, placed)  # type: ignore[no-untyped-call]
        model.to(placement.device)
    stacks: dict[nn.Module, list[str]] = {}
    for module, name in stacked_experts(model):
        stacks.setdefault(module, []).append(name)
    for module, names in stacks.items():
        module.register_forward_pre_hook(functools.partial(_cast_experts, names))
        module.register_forward_hook(functools.partial(_uncast_experts, names), always_call=True)


def has_bf16(device: torch.device) -> bool:
    """Whether the device computes in bf16, and does not merely emulate it."""
    if device.type == "cuda":
        return bool(torch.cuda.is_bf16_supported(including_emulation=False))
    return bool(torch.cpu._is_avx512_bf16_supported())


def _blocks(model: Any) -> list[nn.Module]:
    """Returns the outermost modules that transformers itself would not split."""
    kinds, blocks, inside = model._no_split_modules or (), [], "."
    for name, module in model.named_modules():
        if type(module).__name__ in kinds and not name.startswith(inside):
            blocks.append(module)
            inside = f"{name}."
    table = model.get_input_embeddings()
    return [block for block in blocks if table not in block.modules()]


def _shard(model: Any, device: torch.device, ranks: Ranks) -> None:
    mesh = init_device_mesh(device.type, (ranks.size,))
    for module in model.modules():
        if getattr(module, "layerdrop", 0):  # The ranks must all run the same blocks.
            logger.warning("layerdrop is off, because the model is sharded")
            module.layerdrop = 0
    for block in _blocks(model):
        fully_shard(block, mesh=mesh)
        for name, module in block.named_modules():
            if isinstance(module, nn.ModuleList | nn.ModuleDict) and name.endswith("experts"):
                owner = block.get_submodule(name.rpartition(".")[0])
                owner.register_forward_pre_hook(functools.partial(_use_all_experts, module))
    fully_shard(model, mesh=mesh)
    buffers = dict(model.named_buffers(remove_duplicate=False))
    model.to_empty(device=device)
    with torch.no_grad():
        for name, values in buffers.items():
            model.get_buffer(name).copy_(values)
        for parameter in model.parameters():
            parameter.zero_()


def _use_all_experts(experts: nn.Module, _owner: nn.Module, inputs: tuple[Any, ...]) -> object:
    """Gives an expert without tokens a gradient, since FSDP2 needs the same ones on every rank."""
    nothing = 0 * sum(each.flatten()[0] for each in experts.parameters())
    return (inputs[0] + nothing, *inputs[1:]) if inputs else None


def _cast_experts(names: list[str], module: nn.Module, _inputs: object) -> None:
    """Lends a module bf16 copies of its stacks, because autocast leaves grouped products alone."""
    for name in names:
        stack = getattr(module, name)
        if torch.is_autocast_enabled(stack.device.type):
            vars(module)[name] = stack.bfloat16()


def _uncast_experts(names: list[str], module: nn.Module, *_: object) -> None:
    for name in names:
        vars(module).pop(name, None)
