#!/usr/bin/env python3
"""Traces a pass at full size on tensors without values, as rank 0 of 8 with 80 GB GPUs.

    step_trace_bench.py 1b 8b:compiled 8b:titan:remat 30b-a3b:mb=2

Each argument is a shape of step_models.py, with any of these changes:

    compiled      keep only what the compiler's partitioner keeps for the backward pass
    titan         torchtitan's model, FSDP2 and chunked loss; needs .deps/torchtitan on PYTHONPATH
    remat         torchtitan's default, which recomputes mainly element-wise operators
    full          recompute every block, instead of the trainer's choice or torchtitan's none
    mb=N          N sequences in a pass, instead of the trainer's choice or torchtitan's 1

The pass is a later one of its step, so the gradients and AdamW's moments exist. The time adds up
each operator's FLOPs or bytes at assumed rates of an H100, and omits the optimiser and all stalls.
MFU has two counts of attention: the causal half, as in torchtitan 0.5 and in the trainer's reports,
and the whole square, as in the PaLM paper.
"""

import dataclasses
import functools
import sys
import types
import weakref
from collections import Counter
from collections.abc import Callable
from typing import Any
from unittest import mock

import step_models
import torch
import torch.distributed as dist
from torch._subclasses.fake_tensor import FakeTensor, unset_fake_temporarily
from torch.distributed.tensor import DTensor
from torch.testing._internal.distributed.fake_pg import FakeStore
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from diloco._model.tensors import local_part
from diloco.train import placement, site, trainer

RANKS, LENGTH, FREE_BYTES = 8, 4096, 82e9
PEAK, PRODUCTS, GROUPED, ATTENTION, MEMORY, NVLINK = 989e12, 650e12, 450e12, 450e12, 2.7e12, 360e9


class Meter(TorchDispatchMode):
    """Counts the live storages, and the work of each operator."""

    supports_higher_order_operators = True

    def __init__(self) -> None:
        super().__init__()
        self.sizes: dict[int, int] = {}
        self.now = self.peak = 0
        self.sums: Any = Counter()

    @classmethod
    def ignore_compile_internals(cls) -> bool:
        return True

    def note(self, storage: Any) -> None:
        if storage._cdata not in self.sizes:
            weakref.finalize(storage, self._forget, storage._cdata)
        self.now += storage.nbytes() - self.sizes.get(storage._cdata, 0)
        self.sizes[storage._cdata] = storage.nbytes()
        self.peak = max(self.peak, self.now)

    def _forget(self, key: int) -> None:
        self.now -= self.sizes.pop(key)

    def __torch_dispatch__(self, op: Any, kinds: Any, args: Any = (), kwargs: Any = None) -> Any:
        if DTensor in kinds:
            return NotImplemented
        result = op(*args, **(kwargs or {}))
        ins, outs = (
            [t for t in tree_leaves(each) if isinstance(t, FakeTensor) and not t.is_meta]
            for each in ((args, kwargs), result)
        )
        for tensor in outs:
            self.note(tensor.untyped_storage())
        name = op.__name__.partition(".")[0]
        if ins and op.namespace != "prim" and not op.is_view and "empty" not in name:
            self._count(op, name, ins, outs)
        return result

    def _count(self, op: Any, name: str, ins: list[Any], outs: list[Any]) -> None:
        moved = sum(min(t.nbytes, t.untyped_storage().nbytes()) for t in ins + outs)
        if op._schema.is_mutable and ("copy" in name or "chunk_cat" in name or "out" in str(op)):
            moved = sum(t.nbytes for t in ins)
        flops, rate = 0.0, PRODUCTS
        if "c10d" in op.namespace:
            self.sums["gathered" if "gather" in name else "reduced"] += max(t.nbytes for t in ins)
            return
        if name in ("mm", "addmm", "addmm_", "bmm"):
            first, second = ins[1:3] if "add" in name else ins[:2]
            flops = 2 * first.numel() * second.size(-1)
        elif name == "_grouped_mm":
            flops, rate = 2 * ins[0].numel() * ins[1].size(-1), GROUPED
        elif "scaled_dot_product" in name:
            flops = 2 * ins[0].numel() * LENGTH * (2.5 if "backward" in name else 1)
            rate = ATTENTION
        elif name in ("_unsafe_view", "gather", "scatter_"):  # These touch few values.
            moved = 0
        self.sums["flops"] += flops
        self.sums["seconds"] += max(flops / rate, moved / MEMORY)


class FusedNorm(torch.autograd.Function):
    """Has the memory and the traffic of CUDA's RMS norm, but not its values."""

    @staticmethod
    def forward(context: Any, x: torch.Tensor, weight: torch.Tensor) -> torch.Tensor:
        context.save_for_backward(x, weight)
        return x * weight

    @staticmethod
    def backward(context: Any, gradient: torch.Tensor) -> Any:
        x, weight = context.saved_tensors
        return gradient * x, weight.clone()


@dataclasses.dataclass
class Subject:
    model: Any
    run_pass: Callable[[], object]
    sequences: int
    set_up: str
    estimate: float = 0
    token_flops: float = 0


def ours(shape: dict[str, Any], changes: list[str], sequences: int) -> Subject:
    description, own = step_models.describe(shape), step_models.machine(sequences)
    own = dataclasses.replace(own, recompute="full" in changes)
    ranks: Any = types.SimpleNamespace(size=RANKS, rank=0, collect=lambda x: [x] * RANKS, any=bool)
    backend = "aot_eager_decomp_partition" if "compiled" in changes else None
    model = site.build_model(description, None)
    with unset_fake_temporarily():
        mesh = placement.init_device_mesh("cpu", (RANKS,))
    with (
        mock.patch.object(placement, "init_device_mesh", return_value=mesh),
        mock.patch("torch.cuda.mem_get_info", return_value=(FREE_BYTES, FREE_BYTES)),
        mock.patch.multiple(placement, has_bf16=lambda _: True, _has_nvlink=lambda: True),
        mock.patch.multiple(trainer, has_bf16=lambda _: True, backend_for=lambda _: backend),
    ):
        planned = placement.plan(model, description, own, torch.device("cuda", 0), ranks)
        batch = trainer.MicroBatch(own, planned, ranks, LENGTH, True)
        placed = dataclasses.replace(planned, device=torch.device("cpu"))
        placement.place(model, placed, ranks)
        made = trainer.Trainer(model, description, own, placed)
    for norm, forward in trainer.fused_forwards(model).items():  # A site on a GPU does this.
        norm.forward = forward
    made.attach(mock.Mock(), ranks)
    made._blocks.recomputed = batch.recomputed
    rows = torch.zeros(2, batch.sequences, LENGTH, dtype=torch.long)

    def run_pass() -> None:
        with made._weights.lent(True):
            made._pass(step_models.request(rows, True), rows)
        made._balancer.reset()

    estimate = planned.estimate.state(planned.shards, True)
    estimate += batch.sequences * planned.estimate.sequence(LENGTH, batch.recomputed, True)
    with unset_fake_temporarily():
        flops = made._flops.count(torch.zeros(2, 1, LENGTH)) / LENGTH
    set_up = f"{planned.shards} shards, {batch}"
    return Subject(model, run_pass, batch.sequences, set_up, estimate, flops)


@functools.cache
def titan_context() -> Any:
    from torchtitan.config.parallelism import ParallelismConfig
    from torchtitan.distributed.parallelism_context import ParallelismContext

    topology = types.SimpleNamespace(world_size=RANKS, real_pp_group_for_fake_spmd=None)
    with unset_fake_temporarily():
        context = ParallelismContext.from_config(ParallelismConfig(), topology, dump_folder="")
        context.build_mesh()
    return context


def titan(name: str, changes: list[str], sequences: int) -> Subject:
    from torchtitan.components.loss import ChunkedLossWrapper, CrossEntropyLoss
    from torchtitan.config.configs import PrecisionConfig
    from torchtitan.config.parallelism import ParallelismConfig
    from torchtitan.distributed import activation_remat
    from torchtitan.models import llama3, qwen3

    layout, tokens = ParallelismConfig(), sequences * LENGTH
    family = qwen3 if name == "30b-a3b" else llama3
    config = family.flavors.build_model_config(name.upper(), parallelism=layout, seq_len=LENGTH)
    config.local_compile.regions = []
    policies = {"remat": "DefaultActivationRematConfig", "full": "FullActivationRematConfig"}
    remat = next((getattr(activation_remat, policies[c])() for c in changes if c in policies), None)
    context = titan_context()
    with context.activate_spmd(), torch.device("meta"):
        model = config.build()
    model.parallelize(
        parallelism_context=context,
        precision=PrecisionConfig(),
        parallelism=layout,
        local_compile=config.local_compile,
        activation_remat=remat,
        dump_folder="",
    )
    model.to_empty(device="cpu")
    inner = CrossEntropyLoss.Config(global_vocab_size=config.vocab_size)
    loss = ChunkedLossWrapper.Config(loss_fn=inner).build()
    loss.set_lm_head(model.lm_head)
    model._skip_lm_head = True
    ids, count = torch.zeros(tokens, dtype=torch.long), torch.tensor(tokens)

    def run_pass() -> None:
        with context.activate_spmd():
            hidden = model(ids, positions=ids, aux_loss_denominators=count[None])
            loss(hidden, ids, count)[0].backward()

    return Subject(model, run_pass, sequences, f"{RANKS} shards, micro_batch {sequences}")


def trace(argument: str) -> None:
    name, *changes = argument.split(":")
    sequences = next((int(each[3:]) for each in changes if each.startswith("mb=")), 0)
    shape, meter, resize = step_models.SHAPES[name], Meter(), torch.UntypedStorage.resize_
    if "titan" in changes:
        subject = titan(name, changes, sequences or 1)
    else:
        subject = ours(shape, changes, sequences)
    if "compiled" in changes:
        subject.run_pass()
    parameters = list(subject.model.parameters())
    moments = [torch.empty_like(local_part(p)) for p in parameters for _ in range(2)]
    for parameter in parameters:
        parameter.grad = torch.empty_like(parameter)
    for tensor in moments + parameters + [each.grad for each in parameters]:
        meter.note(local_part(tensor).untyped_storage())

    def resized(storage: Any, size: int) -> None:
        resize(storage, size)
        meter.note(storage)

    with mock.patch.object(torch.UntypedStorage, "resize_", resized), meter:
        subject.run_pass()
    sums, tokens = meter.sums, subject.sequences * LENGTH
    report = f"{argument}: {subject.set_up}; peak {meter.peak / 1e9:.1f} GB"
    if subject.estimate:
        report += f", estimate {subject.estimate / 1e9:.1f} GB"
    report += f"; {sums['flops'] / tokens / 1e9:.2f} GFLOP a token"
    report += f"; gathered {sums['gathered'] / 1e9:.2f} GB, reduced {sums['reduced'] / 1e9:.2f} GB"
    if "compiled" not in changes:  # Nothing is fused here.
        linked = (sums["gathered"] + sums["reduced"]) * (RANKS - 1) / RANKS / NVLINK
        rate = tokens / max(linked, sums["seconds"])
        report += f"; {rate:.0f} tokens/s"
        if subject.token_flops:
            width = shape["num_attention_heads"] * shape["head_dim"]
            masked = 6 * shape["num_hidden_layers"] * width * (LENGTH - 1)
            report += f", MFU {rate * subject.token_flops / PEAK:.1%} causal"
            report += f" or {rate * (subject.token_flops + masked) / PEAK:.1%} square"
    print(report, flush=True)


def main() -> None:
    dist.init_process_group("fake", store=FakeStore(), rank=0, world_size=RANKS)
    torch.nn.functional.rms_norm = lambda x, _shape, weight, _eps: FusedNorm.apply(x, weight)
    if any("titan" in each for each in sys.argv[1:]):
        give_titan_kernels()
    for argument in sys.argv[1:]:
        with step_models.without_values():
            trace(argument)


def give_titan_kernels() -> None:
    """torchtitan imports only with a GPU, and its attention is a kernel for one."""
    sys.modules["torchtitan.models.common.attn_gym"] = mock.MagicMock()
    import torchtitan.tools.utils

    torchtitan.tools.utils.device_type = "cpu"
    from torchtitan.models.common.attention.attention import VarlenInnerAttention

    def attend(self: Any, q_THK: Any, k_THK: Any, v_THV: Any, *, scale: Any, **_: Any) -> Any:
        heads = (q_THK, k_THK, v_THV)
        q, k, v = (each.unflatten(0, (-1, LENGTH)).transpose(1, 2) for each in heads)
        fused = torch.nn.functional.scaled_dot_product_attention
        mixed = fused(q, k, v, is_causal=True, scale=scale, enable_gqa=True)
        return mixed.transpose(1, 2).flatten(0, 1)

    def placeholder(described: Any, _message: str, requires_grad: bool = False) -> Any:
        """The library's own has a storage without memory, which no fake tensor accepts."""
        nothing = torch.empty((), dtype=described.dtype).expand(described.shape)
        return nothing.requires_grad_(requires_grad)

    VarlenInnerAttention.forward = attend
    mock.patch("torch_remat._api._make_placeholder_tensor", placeholder).start()


if __name__ == "__main__":
    main()
