"""Gives the passes their weights in bf16, and sums the ranks' gradients in fp32.

The model's parameters are fp32 masters, which the optimiser and the sync read and write. `Trainer`
runs the passes of a batch inside `lent`, calls `before_pass` for each, and `finish` after all.
"""

import contextlib
import functools
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

import torch
import torch.distributed as dist
from torch import nn
from torch.distributed.fsdp import FSDPModule

from .._model.tensors import reshard
from .architecture import stacked_experts

_LAYERS = re.compile(r"Linear|Embedding|Conv|Norm")


def narrow_parameters(model: Any, routers: Iterable[str], with_layers: bool) -> set[nn.Parameter]:
    """Returns the parameters of ordinary layers and of experts, which may be rounded to bf16.

    The others stay in fp32: routers, what the family keeps so, and loose ones such as `A_log`.
    Some families fail with layers in bf16. Autocast then rounds the products' operands, except
    those of stacked experts.
    """
    kept = [*(model._keep_in_fp32_modules or ()), *(model._keep_in_fp32_modules_strict or ())]
    patterns = [rf"(^|\.){re.escape(name)}($|\.)" for name in (*kept, *routers)]
    experts = {module for module, _ in stacked_experts(model)}
    narrow: set[nn.Parameter] = set()
    wide: set[nn.Parameter] = set()
    for path, module in model.named_modules():
        is_layer = with_layers and any(_LAYERS.search(k.__name__) for k in type(module).__mro__)
        for name, parameter in module.named_parameters(path, recurse=False):
            is_kept = any(re.search(pattern, name) for pattern in patterns)
            is_narrow = module in experts or (is_layer and name.endswith((".weight", ".bias")))
            (narrow if is_narrow and not is_kept else wide).add(parameter)
    return narrow - wide


@contextlib.contextmanager
def replaced(model: nn.Module, copies: dict[nn.Parameter, nn.Parameter]) -> Iterator[None]:
    """Puts copies in the place of some parameters."""
    tables = [module._parameters for module in model.modules()]
    places = [(table, name, p) for table in tables for name, p in table.items() if p in copies]
    for table, name, parameter in places:
        table[name] = copies[parameter]
    try:
        yield
    finally:
        for table, name, parameter in places:
            table[name] = parameter


class Replica:
    """A whole model. The ranks sum each gradient as soon as the last pass has completed it.

    Every rank sums every gradient once a step, in one order. If a rank repeats its passes after a
    lack of memory, it therefore keeps the gradients that it has already sent.
    """

    def __init__(self, model: Any, narrow: set[nn.Parameter], ranks: int) -> None:
        self._model = model
        self._narrow = narrow
        self._order = [each for each in model.parameters() if each.requires_grad][::-1]
        self._is_alone = ranks == 1
        self._is_last = False
        self._complete: set[nn.Parameter] = set()
        self._sent: dict[nn.Parameter, tuple[torch.Tensor, Any]] = {}
        for master in self._order:
            master.register_post_accumulate_grad_hook(functools.partial(self._collect, master))

    @contextlib.contextmanager
    def lent(self, is_narrow: bool) -> Iterator[None]:
        masters = self._narrow if is_narrow else ()
        copies: dict[nn.Parameter, Any] = {
            each: nn.Parameter(each.detach().bfloat16(), each.requires_grad) for each in masters
        }
        for master, copy in copies.items():
            if copy.requires_grad:
                copy.register_post_accumulate_grad_hook(functools.partial(self._collect, master))
        with replaced(self._model, copies):
            yield

    def before_pass(self, is_last: bool) -> None:
        self._is_last = is_last and not self._is_alone
        self._complete.clear()

    def finish(self) -> None:
        if self._is_alone:
            return
        self._complete.update(self._order)
        self._send()
        for master, (gradient, work) in self._sent.items():
            work.wait()
            master.grad = gradient
        self._sent.clear()

    def _collect(self, master: nn.Parameter, used: torch.Tensor) -> None:
        gradient, used.grad = used.grad, None
        if master in self._sent or gradient is None:
            return
        master.grad = gradient.float() if master.grad is None else master.grad.add_(gradient)
        if self._is_last:
            self._complete.add(master)
            self._send()

    def _send(self) -> None:
        for master in self._order[len(self._sent) :]:
            if master not in self._complete:
                return
            # An expert has no gradient if no token has visited it on this rank.
            gradient = torch.zeros_like(master) if master.grad is None else master.grad
            self._sent[master] = (gradient, dist.all_reduce(gradient, async_op=True))


class Shards:
    """A model under FSDP2, which gathers the weights and reduces the gradients of each pass."""

    def __init__(self, model: Any, narrow: set[nn.Parameter]) -> None:
        self._model = model
        self._is_narrow = False
        units = [each for each in model.modules() if isinstance(each, FSDPModule)]
        self._groups = [g for each in units for g in each._get_fsdp_state()._fsdp_param_groups]
        self._narrow = [
            each
            for group in self._groups
            for each in group.fsdp_params
            if getattr(each._module_info.module, each._module_info.param_name) in narrow
        ]

    @contextlib.contextmanager
    def lent(self, is_narrow: bool) -> Iterator[None]:
        if is_narrow != self._is_narrow:
            self._is_narrow = is_narrow
            self._gather_in(torch.bfloat16 if is_narrow else None)
        yield
        reshard(self._model)

    def before_pass(self, is_last: bool) -> None:
        self._model.set_requires_all_reduce(is_last)  # Nodes exchange gradients once a step.

    def finish(self) -> None:
        pass

    def _gather_in(self, dtype: torch.dtype | None) -> None:
        """FSDP2 has no call for this, but a run's precision arrives late, and may change."""
        for each in self._narrow:
            each.mp_policy = replace(each.mp_policy, param_dtype=dtype)
            each.all_gather_outputs = []
            vars(each).pop("_unsharded_param", None)
        for group in self._groups:
            group._init_mp_dtypes()
