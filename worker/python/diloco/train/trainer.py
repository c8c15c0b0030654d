"""The forward and backward passes of the trainer `transformers`.

site.py creates one `Trainer` on each rank. The bridge owns the data and the loop, and asks the
trainer for one step or one validation batch at a time.
"""

import gc
import math
import zlib
from typing import Any

import torch
import torch.distributed as dist
from torch.nn import functional

from .._base.bridge import Message
from .._base.log import logger
from .._base.ranks import Ranks
from .._model.parameters import Parameters
from .._model.tensors import Selection, reshard
from .architecture import Description, router_loss_factor
from .micro_batch import MicroBatch, does_not_fit, is_out_of_memory
from .optimizer import Optimizer, Step
from .placement import Machine, Placement, has_bf16
from .routers import Balancer

_NOT_COUNTED = -1  # A position with this target has no loss.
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
        self._description = description
        self._machine = machine
        self._placement = placement
        self._balancer = Balancer(model, description.get("routers", {}), description["is_new"])
        # A run of format 1 keeps the auxiliary loss that transformers computes.
        self._router_factor = 0 if "routers" in description else router_loss_factor(model)
        self._has_bf16 = has_bf16(placement.device)
        self._optimizer: Optimizer | None = None
        self._micro_batches: dict[int, MicroBatch] = {}  # The key is the length of a sequence.
        self._recomputes = False
        self._seed = ""

    def attach(self, selection: Selection, ranks: Ranks) -> None:
        self._selection, self._ranks = selection, ranks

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
            if is_out_of_memory(error):
                raise does_not_fit(self._placement, "the optimiser") from error
            # A collective fails when another rank has died, and the bridges know which.
            is_collective = isinstance(error, dist.DistError) or _is_gloo(error)
            failure = self._ranks.failure if is_collective else None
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
        loss, squares = self._sum(torch.stack([loss_sum, optimizer.reduce_gradients()]))
        load: Message = {}
        if math.isfinite(loss + squares):
            is_narrow = request["bf16"] and self._has_bf16 and device.type == "cuda"
            products = torch.bfloat16 if is_narrow else torch.float32
            optimizer.step(Step(**request["step"]), math.sqrt(squares), products)
            load = self._balancer.step(request["step"]["lr"])
        optimizer.zero_grad()
        peak = 0
        if device.type == "cuda":
            torch.cuda.synchronize(device)  # The bridge times the step.
            peak = torch.cuda.max_memory_allocated(device)
        return load | {
            "loss_sum": _for_json(loss),
            "grad_norm": _for_json(squares**0.5),
            "memory_bytes": peak,
            "memory_total_bytes": self._placement.memory_bytes,
        }

    def _evaluate(self, request: Message, rows: torch.Tensor) -> Message:
        self._model.eval()
        with torch.no_grad():
            (loss,) = self._sum(self._passes(request, rows)[None])
        reshard(self._model)
        return {"loss_sum": _for_json(loss)}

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
        while True:
            count = math.ceil(largest / micro_batch.sequences)
            self._prepare(request, micro_batch.recomputes)
            try:
                parts = own.tensor_split(count, dim=1)
                return torch.stack([self._pass(request, part) for part in parts]).sum()
            except (RuntimeError, MemoryError) as error:
                if not is_out_of_memory(error):
                    raise
            # The exception has kept the failed pass's tensors until here.
            micro_batch.shrink(math.ceil(largest / count))
            gc.collect()
            torch.cuda.empty_cache()  # NCCL allocates outside PyTorch's cache.

    def _micro_batch(self, request: Message, length: int) -> MicroBatch:
        if length not in self._micro_batches:
            self._micro_batches[length] = MicroBatch(
                self._description, self._machine, self._placement, self._ranks, length
            )
            if request["bf16"] and not self._has_bf16:
                logger.warning("%s has no bf16, so it computes in fp32", self._placement.device)
        return self._micro_batches[length]

    def _prepare(self, request: Message, recomputes: bool) -> None:
        if not self._model.training:
            return
        assert self._optimizer
        self._optimizer.zero_grad()
        self._balancer.reset()
        if recomputes and not self._recomputes:
            self._recomputes = True
            self._model.activation_checkpointing_enable({"use_reentrant": False})
        # Dropout depends on nothing that a restart could lose.
        torch.manual_seed(zlib.crc32(f"{self._seed} {request['position']}".encode()))

    def _pass(self, request: Message, rows: torch.Tensor) -> torch.Tensor:
        """Runs one micro-batch, with a backward pass in training, and returns its summed loss."""
        share = rows.size(1) / request["shape"][1]
        if not share and not self._placement.is_sharded:
            return rows.new_zeros((), dtype=torch.float64)
        if not share:  # The other ranks need this one's weights, so it makes a pass of no weight.
            rows = rows.new_zeros((2, 1, rows.size(2)))
            rows[1] = _NOT_COUNTED
        ids, targets, *positions = rows
        inputs: dict[str, object] = {"position_ids": positions[0]} if positions else {}
        balances = self._model.training and self._router_factor > 0
        if hasattr(self._model.config, "output_router_logits"):
            inputs["output_router_logits"] = balances
        is_narrow = request["bf16"] and self._has_bf16
        with (
            self._balancer.watching(len(ids) if share and self._model.training else 0) as losses,
            torch.autocast(rows.device.type, torch.bfloat16, enabled=is_narrow),
        ):
            output = self._model(input_ids=ids, use_cache=False, **inputs)
        logits, targets = output.logits.flatten(0, 1).float(), targets.flatten()
        router_loss = getattr(output, "aux_loss", None) if balances else None
        del output
        loss = functional.cross_entropy(logits, targets, ignore_index=_NOT_COUNTED, reduction="sum")
        if self._model.training:
            objective = loss / request["tokens"]
            if request["z_loss"]:
                squares = logits.logsumexp(-1).square() * (targets != _NOT_COUNTED)
                objective = objective + squares.sum() * (request["z_loss"] / request["tokens"])
            if router_loss is not None:
                objective = objective + router_loss * (self._router_factor * share)
            if losses:
                objective = objective + torch.stack(losses).sum() / request["shape"][1]
            del logits
            # FSDP2 averages the ranks' gradients.
            torch.autograd.backward(
                objective * (self._ranks.size if self._placement.is_sharded else 1)
            )
        return loss.detach().double()


def _is_gloo(error: BaseException) -> bool:
    """Gloo's errors have no class of their own."""
    return "gloo" in str(error)


def _for_json(value: float) -> float | None:
    return value if math.isfinite(value) else None
