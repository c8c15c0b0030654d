"""The forward and backward passes of the trainer `transformers`.

site.py creates one `Trainer` on each rank. The bridge owns the data and the loop, and asks the
trainer for one step or one validation batch at a time.
"""

import functools
import gc
import math
import zlib
from dataclasses import replace
from typing import Any

import torch
import torch.distributed as dist

from .._base.bridge import Message
from .._base.faults import is_of_collective, needs_smaller_pass
from .._base.log import logger
from .._base.ranks import Ranks
from .._model.parameters import Parameters
from .._model.tensors import Selection
from .architecture import Description, router_loss_factor
from .attention import Attention
from .compiling import Blocks, Compiler, backend_for
from .loss import NOT_COUNTED, deferred_logits, summed_loss
from .micro_batch import MicroBatch, does_not_fit
from .norms import fused_forwards
from .optimizer import Optimizer, Step
from .placement import Machine, Placement, has_bf16
from .routers import Balancer
from .utilisation import FlopCounter, peak_flops
from .weights import Replica, Shards, narrow_parameters

_FAILURE_SECONDS = 6  # The bridges of a site that has failed end within this time.


class Trainer:
    """Runs the model on the batches that the bridge sends. Each rank takes its part of each.

    It implements `Tasks` of _worker/session_options.py, so the session calls `run` on all ranks
    with each request.
    """

    def __init__(
        self, model: Any, description: Description, machine: Machine, placement: Placement
    ) -> None:
        self._model = model
        self._machine = machine
        self._placement = placement
        routers = description.get("routers", {})
        self._narrow = narrow_parameters(model, routers, bool(description.get("activation_bytes")))
        self._balancer = Balancer(model, routers, description["is_new"])
        # A run of format 1 keeps the auxiliary loss that transformers computes.
        self._router_factor = 0 if "routers" in description else router_loss_factor(model)
        self._has_bf16 = has_bf16(placement.device)
        self._optimizer: Optimizer | None = None
        if placement.device.type == "cuda":
            for norm, forward in fused_forwards(model).items():
                vars(norm)["forward"] = forward
        self._compiler = Compiler(backend_for(placement.device))
        self._blocks = Blocks(model, self._compiler, self._balancer.recomputing)
        self._attention = Attention(model, placement.device.type == "cuda" and self._compiler.is_on)
        self._flops = FlopCounter(model, description["active_parameters"])
        # The key is the length of a sequence, and whether the passes use bf16.
        self._micro_batches: dict[tuple[int, bool], MicroBatch] = {}
        self._seed = ""

    def attach(self, selection: Selection, ranks: Ranks) -> None:
        self._selection, self._ranks = selection, ranks
        self._weights: Replica | Shards = (
            Shards(self._model, self._narrow)
            if self._placement.is_sharded
            else Replica(self._model, self._narrow, ranks.size)
        )

    def moments(self, name: str) -> Parameters:
        assert self._optimizer
        return self._optimizer.moments[name]

    def run(self, request: Message, data: bytearray) -> Message:
        try:
            if request["op"] == "start":
                return self._start(request)
            rows = torch.frombuffer(data, dtype=torch.int32).view(request["shape"])
            return (self._train if request["op"] == "train" else self._evaluate)(request, rows)
        except (RuntimeError, MemoryError) as error:
            if needs_smaller_pass(error):
                raise does_not_fit(self._placement, "the optimiser") from error
            # A collective fails when another rank has died, and the bridges know which.
            failure = self._ranks.failure if is_of_collective(error) else None
            if failure and (cause := failure(_FAILURE_SECONDS)):
                self._ranks.is_broken = True
                raise cause from error
            raise

    def _start(self, request: Message) -> Message:
        self._seed = f"{request['seed']} {self._ranks.rank}"
        self._optimizer = None  # A device may not have room for two.
        self._optimizer = Optimizer(self._selection, self._ranks, request["orthogonalizes"])
        return {}

    def _train(self, request: Message, rows: torch.Tensor) -> Message:
        """Makes one optimiser step on a batch, unless its loss or its gradients are not finite."""
        optimizer, device = self._optimizer, self._placement.device
        assert optimizer
        self._model.train()
        loss_sum = self._passes(request, rows)
        self._weights.finish()
        loss, squares = self._sum(torch.stack([loss_sum, optimizer.squared_norm()]))
        is_narrow = self._is_narrow(request)
        load: Message = {}
        if math.isfinite(loss + squares):
            products = torch.bfloat16 if is_narrow and device.type == "cuda" else torch.float32
            optimizer.step(Step(**request["step"]), math.sqrt(squares), products)
            load = self._balancer.step(request["step"]["lr"])
        optimizer.zero_grad()
        peak = 0
        if device.type == "cuda":
            torch.cuda.synchronize(device)  # The bridge times the step.
            peak = torch.cuda.max_memory_allocated(device)
        flops = self._flops.count(rows) / self._ranks.size
        return load | {
            "seconds_at_peak": flops / peak_flops(device, is_narrow),
            "loss_sum": _for_json(loss),
            "grad_norm": _for_json(squares**0.5),
            "memory_bytes": peak,
            "memory_total_bytes": self._placement.memory_bytes,
        }

    def _evaluate(self, request: Message, rows: torch.Tensor) -> Message:
        self._model.eval()
        with torch.no_grad():
            (loss,) = self._sum(self._passes(request, rows)[None])
        return {"loss_sum": _for_json(loss)}

    def _is_narrow(self, request: Message) -> bool:
        return bool(request["bf16"] and self._has_bf16)

    def _sum(self, values: torch.Tensor) -> list[float]:
        if self._ranks.size > 1:
            dist.all_reduce(values)
        return values.tolist()

    def _passes(self, request: Message, rows: torch.Tensor) -> torch.Tensor:
        """Returns the sum of this rank's losses. In training, it leaves their gradients.

        `rows` has the ids, the targets and perhaps the positions of all sequences.
        """
        ranks, (_, sequences, length) = self._ranks, rows.shape
        own = rows.tensor_split(ranks.size, dim=1)[ranks.rank].to(self._placement.device).long()
        largest = math.ceil(sequences / ranks.size)
        micro_batch = self._micro_batch(request, length)
        self._attention.choose(length, is_masked=len(rows) > 2)
        while True:
            count = math.ceil(largest / micro_batch.sequences)
            self._prepare(request, micro_batch.recomputed)
            try:
                losses = []
                with self._weights.lent(self._is_narrow(request)):
                    for number, part in enumerate(own.tensor_split(count, dim=1), 1):
                        self._weights.before_pass(is_last=number == count)
                        losses.append(self._pass(request, part))
                return torch.stack(losses).sum()
            except (RuntimeError, MemoryError) as error:
                if not needs_smaller_pass(error):
                    raise
            # The exception has kept the failed pass's tensors until here.
            micro_batch.shrink(math.ceil(largest / count))
            self._balancer.reset()
            gc.collect()
            torch.cuda.empty_cache()  # NCCL allocates outside PyTorch's cache.

    def _micro_batch(self, request: Message, length: int) -> MicroBatch:
        key = (length, self._is_narrow(request))
        if key not in self._micro_batches:
            assert self._optimizer
            memory = self._placement.memory_bytes + self._optimizer.spared_bytes
            placement = replace(self._placement, memory_bytes=memory)
            self._micro_batches[key] = MicroBatch(self._machine, placement, self._ranks, *key)
            logger.info("passes of %d tokens a sequence use %s", length, self._micro_batches[key])
            if request["bf16"] and not self._has_bf16:
                logger.warning("%s has no bf16, so it computes in fp32", self._placement.device)
        return self._micro_batches[key]

    def _prepare(self, request: Message, recomputed: int) -> None:
        if not self._model.training:
            return
        assert self._optimizer
        self._optimizer.zero_grad()
        self._balancer.reset()
        self._blocks.recomputed = recomputed
        # Dropout depends on nothing that a restart could lose.
        torch.manual_seed(zlib.crc32(f"{self._seed} {request['position']}".encode()))

    def _pass(self, request: Message, rows: torch.Tensor) -> torch.Tensor:
        """Runs one micro-batch, with a backward pass in training, and returns its summed loss."""
        share = rows.size(1) / request["shape"][1]
        if not share and not self._placement.is_sharded:
            return rows.new_zeros((), dtype=torch.float64)
        if not share:  # The other ranks need this one's weights, so it makes a pass of no weight.
            rows = rows.new_zeros((2, 1, rows.size(2)))
            rows[1] = NOT_COUNTED
        ids, targets, *positions = rows
        inputs: dict[str, object] = {"position_ids": positions[0]} if positions else {}
        balances = self._model.training and self._router_factor > 0
        if hasattr(self._model.config, "output_router_logits"):
            inputs["output_router_logits"] = balances
        is_narrow = self._is_narrow(request)
        # FSDP2 averages the ranks' gradients.
        scale = self._ranks.size if self._placement.is_sharded else 1
        # The loss is the model's output, since FSDP2 begins its backward pass at that.
        to_loss = functools.partial(self._loss, request, targets, scale)
        with (
            self._balancer.watching(len(ids) if share and self._model.training else 0) as losses,
            # Autocast's cache would keep a copy of every gathered weight.
            torch.autocast(rows.device.type, torch.bfloat16, is_narrow, cache_enabled=False),
            deferred_logits(self._model),
            self._model.register_forward_hook(to_loss, prepend=True),
        ):
            loss, objective, router_loss = self._model(input_ids=ids, use_cache=False, **inputs)
        if self._model.training:
            if balances and router_loss is not None:
                objective = objective + router_loss * (scale * self._router_factor * share)
            if losses:
                objective = objective + torch.stack(losses).sum() * (scale / request["shape"][1])
            objective.backward()
        return loss.double()  # type: ignore[no-any-return]

    def _loss(self, request: Message, targets: torch.Tensor, scale: float, *call: Any) -> Any:
        output, z_loss = call[-1], request.get("z_loss", 0)
        scale /= request.get("tokens", 1)
        sums = summed_loss(output.logits, targets, z_loss, scale, self._compiler)
        return *sums, getattr(output, "aux_loss", None)


def _for_json(value: float) -> float | None:
    return value if math.isfinite(value) else None
