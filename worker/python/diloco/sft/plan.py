"""What `diloco.sft init` plans for the sites, and how a site sizes its batches from that.

`init` stores a `Plan` in the initial file. A site's command calls `train`, which fetches the plan
from the coordinator before it joins.
"""

import contextlib
import json
import math
import random
from collections.abc import Iterator
from typing import Any, TypedDict

import torch
from torch.utils.data import IterableDataset, RandomSampler, SequentialSampler
from transformers import TrainerCallback

from .. import huggingface
from .._adapters.frameworks import replaced
from .._base.bridge import Bridge
from .._base.errors import Cause, DilocoError, TemporaryDilocoError
from .._base.log import logger
from .._base.ranks import Ranks
from .._base.signals import on_sigterm
from .._base.watchdog import notify
from .coverage import Coverage

PLAN_FILE = "site-plan.json"  # The initial file carries it, and the coordinator serves it.
PLAN_FORMAT = 4
_SAMPLED_ROWS = 2000
_MAX_STREAMED_ROWS = 20_000  # Every rank holds them in memory.


class Plan(TypedDict, total=False):
    """The contents of site-plan.json. It is empty in a run whose initial file has no plan."""

    command: str  # `dilococtl invite` prints it.
    format: int  # A plan without it is legacy: its sites keep their rows, order and batches.
    steps: int
    examples: int
    ranks: int  # A site's batch is so many times that of the recipe.
    fits_adapter: bool  # The adapter is the one of `fitted_adapter`, if that returns any.
    untrained: list[str]  # The checkpoint has these tensors, and transformers does not load them.
    epoch_steps: int  # If it is 0, every site has the recipe's batch and the same weight.


def train(trainer: Any) -> Coverage:
    """Sizes the batches as the run has planned, reports the passes, and joins."""
    plan = _fetch_plan()
    trainer.untrained = plan.get("untrained", [])  # `save_model` adds them.
    legacy = "format" not in plan
    if plan.get("format", 1) < PLAN_FORMAT:
        trainer.use_legacy_rows(plan.get("format", 1))
    is_whole_pass = False
    if epoch_steps := plan.get("epoch_steps"):
        if not hasattr(trainer.train_dataset, "__len__"):
            trainer.train_dataset = list(trainer.train_dataset.take(_MAX_STREAMED_ROWS + 1))
            if len(trainer.train_dataset) > _MAX_STREAMED_ROWS:
                raise DilocoError(
                    "this run weighs sites by their data, and cannot count a stream of over "
                    f"{_MAX_STREAMED_ROWS} rows; turn streaming off, or give init --equal_sites"
                )
        trainer.add_callback(_Weigher(trainer, _trained_tokens(trainer) / epoch_steps))
        count, steps = len(trainer.train_dataset), epoch_steps
        if legacy and trainer.packs_known_rows:  # Its --examples counted rows before packing.
            steps = math.ceil(epoch_steps * (count / trainer.rows_read))
        elif trainer.is_world_process_zero() and (
            count > 2 * plan.get("examples", count) or (trainer.args.packing and count < steps)
        ):
            logger.warning(
                "this site has %d sequences, and init was given --examples %s. That should be the "
                "sum of the sites' sequences after packing, or their batches are not the recipe's",
                count,
                plan.get("examples"),
            )
        _spread_rows(trainer, steps)
    if hasattr(trainer.train_dataset, "__len__"):
        batches = len(trainer.get_train_dataloader())
        steps = max(1, math.ceil(batches / trainer.args.gradient_accumulation_steps))
        text = f"this site reads its rows once in {steps} steps"
        if "steps" in plan:
            text += f", so the planned {plan['steps']} steps are {plan['steps'] / steps:.2f} passes"
            # The releases that wrote earlier plans kept no record of the rows.
            is_whole_pass = plan["steps"] >= steps and plan.get("format", 1) >= 3
        if trainer.is_world_process_zero():
            notify(f"{text}; sites weigh {'by their data' if epoch_steps else 'equally'}")
    elif not legacy and trainer.args.train_sampling_strategy != "sequential":
        trainer.train_dataset = _ShuffledStream(trainer.train_dataset)
    coverage = Coverage(trainer, is_whole_pass and not trainer.args.dataloader_drop_last)
    trainer.add_callback(coverage)
    huggingface.train(trainer)
    return coverage


def _fetch_plan() -> Plan:
    with contextlib.closing(Ranks("run diloco.sft")) as ranks:
        answer = ranks.share(_ask_bridge(ranks) if ranks.leads else "")
    if isinstance(answer, DilocoError):
        raise answer
    plan: Plan = json.loads(answer or "{}")
    return plan


def _ask_bridge(ranks: Ranks) -> str | DilocoError:
    try:
        bridge = Bridge({}, ranks.activity, None)
        with contextlib.closing(bridge), on_sigterm(bridge.drain):
            bridge.send({"wants_plan": True})
            reply = bridge.receive()
    except DilocoError as error:  # After OTHER_RUN, the bridge has replaced the scratch.
        return _ask_bridge(ranks) if error._cause == Cause.OTHER_RUN else error
    if reply["op"] != "plan":
        return TemporaryDilocoError("this site was stopped before joining; start it again")
    return str(reply["text"])


def _trained_tokens(trainer: Any) -> float:
    """Estimates the tokens that have a loss in one pass, which is what pooled training weighs."""
    rows = trainer.train_dataset
    sample = random.Random(0).sample(range(len(rows)), min(len(rows), _SAMPLED_ROWS))
    counts = (int((trainer.data_collator([rows[n]])["labels"] >= 0).sum()) for n in sample)
    return sum(counts) * len(rows) / len(sample)


def _spread_rows(trainer: Any, steps: int) -> None:
    """Cuts the rows into micro-batches so that a pass takes `steps` steps.

    No micro-batch is larger than the recipe's, so a large site accumulates more of them. None is
    empty either, so a site with too few rows finishes its pass sooner.
    """
    args, rows, collate = trainer.args, trainer.train_dataset, trainer.data_collator
    at_once = trainer.get_total_train_batch_size(args) // args.gradient_accumulation_steps
    accumulation = args.gradient_accumulation_steps = math.ceil(len(rows) / (steps * at_once))
    if trainer.is_deepspeed_enabled:
        trainer.accelerator.state.deepspeed_plugin.deepspeed_config.update(
            gradient_accumulation_steps=accumulation, train_batch_size=accumulation * at_once
        )
    count = min(len(rows), steps * accumulation * at_once // args.train_batch_size)
    shuffles = args.train_sampling_strategy != "sequential"
    order = torch.arange(len(rows))
    if shuffles:
        order = torch.randperm(len(rows), generator=torch.Generator().manual_seed(args.seed))

    def micro_batch(numbers: list[int]) -> Any:
        first, end = ((numbers[0] + n) * len(rows) // count for n in (0, 1))
        return collate([rows[n] for n in order[first:end].tolist()])

    def loader() -> Any:
        sampler = RandomSampler if shuffles else SequentialSampler
        with replaced(trainer, "data_collator", micro_batch):
            return trainer._get_dataloader(range(count), "Training", 1, sampler, is_training=True)

    trainer.get_train_dataloader = loader


class _ShuffledStream(IterableDataset[Any]):
    """Shuffles a stream's files and rows. Joining sets `initial_seed` to the site's own."""

    def __init__(self, rows: Any) -> None:
        self._rows, self.initial_seed, self.epoch = rows, 0, 0

    def set_epoch(self, epoch: int) -> None:
        self.epoch = epoch

    def __iter__(self) -> Iterator[Any]:
        yield from self._rows.shuffle(seed=self.initial_seed + self.epoch)


class _Weigher(TrainerCallback):
    """A callback that reports an epoch's tokens evenly, so that repeated rows add no weight."""

    def __init__(self, trainer: Any, tokens_per_step: float) -> None:
        self._trainer, self._tokens = trainer, math.ceil(tokens_per_step)

    def on_step_begin(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        worker = self._trainer.callback_handler.callbacks[0].worker
        worker._session.may_exceed_batch = True
        if state.is_world_process_zero:
            worker.log(tokens=self._tokens)
