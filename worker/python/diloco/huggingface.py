"""Joins a run from Hugging Face's Trainer, or from one that derives from it, such as TRL's.

A script either calls `train(trainer)`, which lets the run decide the length and the evaluations, or
adds `DilocoCallback` and keeps those decisions. `diloco.sft` uses `train`.
"""

import contextlib
import dataclasses
import functools
import inspect
import re
import traceback
import zlib
from typing import Any, Unpack

import torch
from transformers import IntervalStrategy, Trainer, TrainerCallback, set_seed

from ._adapters.callback import end_if_undone, enter, leave, leave_data_alone, log_metrics
from ._adapters.frameworks import replaced
from ._adapters.trainer_schedule import TrainerSchedule
from ._base.errors import DilocoError
from ._base.log import logger
from ._base.watchdog import notify
from ._data.fingerprint import dataset_digest
from ._data.loader import Loader
from ._data.reader import Reader
from ._data.repeats import FURTHER_PASS
from ._worker.options import WorkerOptions, check_options
from ._worker.worker import Sync, Worker

# The run has these figures already, or they describe only the Trainer's speed.
_OWN_LOGS = re.compile(r"^(loss|learning_rate|epoch)$|_(runtime|time|per_second)$")
_EPOCH_PARTS = ("get_batch_samples", "training_step", "_maybe_log_save_evaluate")
_ENDLESS = 10**9  # The Trainer bounds its loops by max_steps before the worker can join.


def train(trainer: Any, **options: Unpack[WorkerOptions]) -> Worker:
    """Runs `trainer.train()`, and returns the worker once the model is the run's final one.

    The run's length replaces the Trainer's, the worker's name goes into the data seed, and
    evaluations measure the global model. `options` are the keyword arguments of `diloco.Worker`.

    Raises:
        DilocoError: Training has ended before the run. After SIGTERM, a restore or a rollback, the
            error is a `TemporaryDilocoError`, and a restart resumes at the right row.
    """
    args, callbacks = trainer.args, trainer.callback_handler.callbacks
    if any(isinstance(each, DilocoCallback) for each in callbacks):
        raise DilocoError("train() joins the run by itself; remove DilocoCallback")
    _check_arguments(args)
    owner = _Owner(**options)
    callbacks.insert(0, owner)  # The other callbacks then see the true length.
    try:
        with replaced(args, "max_steps", _ENDLESS), contextlib.closing(owner):
            trainer.train(resume_from_checkpoint=args.resume_from_checkpoint)
    finally:
        callbacks.remove(owner)
    owner._worker._require_finish("of the data or of a callback")
    return owner._worker


def _check_arguments(args: Any) -> None:
    if args.metric_for_best_model:  # The other settings in the message imply this one.
        settings = "load_best_model_at_end, metric_for_best_model and any schedule that uses it"
        raise DilocoError(f"a site cannot act on its own validation loss; remove {settings}")


class DilocoCallback(TrainerCallback):
    """Takes Worker's keyword arguments. If training ends before the run, `train` raises."""

    def __init__(self, **options: Unpack[WorkerOptions]) -> None:
        check_options(options)
        self._options = options
        self._depth = 0  # The guarded calls that are in progress.
        self.worker: Worker | None = None

    def on_train_begin(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        trainer = self._trainer = _trainer_of(state)
        if args.load_best_model_at_end:
            raise DilocoError(
                "load_best_model_at_end would replace the run's model with a local one; remove it"
            )
        if trainer.is_deepspeed_enabled:
            from .deepspeed import Worker as EngineWorker

            worker: Worker = EngineWorker(trainer.deepspeed, **self._options)
        else:
            worker = Worker(kwargs["model"], kwargs["optimizer"], **self._options)
        if isinstance(self, _Owner):  # A callback's script may have its own template at each site.
            tokenizer = trainer.processing_class
            worker._options = dataclasses.replace(worker._options, tokenizer=tokenizer)
        if args.process_index == 0:  # The run refuses a second site with the same rows.
            worker._options.settings["data_digest"] = dataset_digest(trainer.train_dataset)
        self.worker = self._worker = worker
        enter(worker)
        worker._reporter = self  # DeepSpeed steps before training_step returns the loss.
        self._guarded(self._prepare, kwargs["train_dataloader"])

    def on_pre_optimizer_step(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        # Trainer makes one step even if the run was already over. It must change nothing.
        if not self._worker._session.running:
            kwargs["model"].zero_grad(set_to_none=True)

    def on_optimizer_step(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        self._worker._report_step()

    def on_step_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        self._follow_run()
        end_if_undone(self._worker)
        if not self._worker.running:
            control.should_training_stop = True
        elif not self._worker._reader and (state.epoch or 0) > 1:
            self._worker._session.repeats.note(FURTHER_PASS)

    def on_log(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        logs = kwargs["logs"]
        if self.worker and "train_runtime" not in logs:
            log_metrics(self.worker, {key: logs[key] for key in logs if not _OWN_LOGS.search(key)})

    def on_train_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        if self.worker:
            leave(self.worker, None)
            self.worker._require_finish("max_steps, num_train_epochs or a callback's")

    def close(self) -> None:
        if self.worker:
            leave(self.worker, DilocoError)

    def _prepare(self, loader: Any) -> None:
        trainer, session = self._trainer, self._worker._session
        self._schedule = TrainerSchedule(trainer, session)
        self._worker._rates_follow_run |= self._schedule.follows_run
        self._follow_run()
        self._data = _Data(self._worker, loader, trainer.args, trainer.state)
        self._wrap(trainer, "training_step", self._training_step)
        calls = [(trainer, name) for name in (*_EPOCH_PARTS, "_run_epoch", "_evaluate")]
        calls += [(each, "on_train_begin") for each in trainer.callback_handler.callbacks]
        for owner, name in [*calls, (trainer.callback_handler, "call_event")]:
            with contextlib.suppress(AttributeError):  # The method is missing or read-only.
                self._wrap(owner, name, self._guarded)
        if trainer.is_deepspeed_enabled:
            self._wrap(trainer.deepspeed, "step", lambda step: session.running and step())

    def _follow_run(self) -> None:
        self._schedule.follow()

    def _wrap(self, owner: object, name: str, wrapper: Any) -> None:
        _override(self._worker, owner, name, functools.partial(wrapper, getattr(owner, name)))

    def _guarded(self, method: Any, *arguments: Any, **options: Any) -> Any:
        """Calls `method`, and leaves the run if it raises.

        The Trainer does not tell its callbacks of an exception, and a notebook lives on after one.
        """
        self._depth += 1
        try:
            return method(*arguments, **options)
        except BaseException:
            if self._depth == 1:  # Otherwise the script may still handle it.
                self.close()
            raise
        finally:
            self._depth -= 1

    def _training_step(self, method: Any, *arguments: Any, **options: Any) -> Any:
        self._data.count_batch()
        share = method(*arguments, **options)  # The batches' shares add up to the step's loss.
        self._worker.log(loss=share * self._trainer.current_gradient_accumulation_steps)
        return share


class _Owner(DilocoCallback):
    """The callback of `train`, which also sets the length and the seed, and evaluates."""

    on_optimizer_step = TrainerCallback.on_optimizer_step  # The sync waits for global_step.

    def on_log(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        for logs in (kwargs["logs"], state.log_history[-1]):
            if "train_samples_per_second" in logs:  # The Trainer derives it from both lengths.
                logs["train_samples_per_second"] *= state.max_steps / _ENDLESS
        super().on_log(args, state, control, **kwargs)

    def on_train_end(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        leave(self._worker, None)  # The other callbacks end before `train` raises.

    def _prepare(self, loader: Any) -> None:
        worker, args, site = self._worker, self._trainer.args, self._worker._session.site
        seed = zlib.crc32(f"{site.name} {args.seed} {args.data_seed}".encode())
        set_seed((seed + torch.initial_seed()) % 2**32)  # GRPO's ranks must sample differently.
        parts = Loader(loader, 1)
        for generator in parts.generators:
            generator.manual_seed(seed)
        for sampler in parts.shufflers:
            if hasattr(sampler, "initial_seed"):
                sampler.initial_seed = seed
        if worker._session.running and worker._session.ranks.leads:
            notify(f"joined as {site.name}; the run sets max_steps to {site.length}")
        self._strategy, self._version = args.eval_strategy, worker.version
        self._period = self._evaluation_period()
        _override(worker, args, "eval_strategy", IntervalStrategy.NO)
        _override(worker, args, "max_steps", site.length)
        self._wrap(self._trainer, "get_batch_samples", self._next_batches)
        if self._trainer.eval_dataset is not None:
            worker.on_sync(self._evaluate)
        super()._prepare(loader)

    def _follow_run(self) -> None:
        self._worker._report_step()
        super()._follow_run()
        state, length = self._trainer.state, self._worker._session.site.length
        left = 0 if self._worker.finished else length - self._schedule.step
        state.max_steps = max(1, state.global_step + left)
        state.compute_steps(self._trainer.args, length)

    def _next_batches(self, method: Any, *arguments: Any) -> Any:
        """Ends the epoch when a stream has ended, or the Trainer would ask max_steps times."""
        batches, count = method(*arguments)
        self._trainer.control.should_epoch_stop |= not batches
        return batches, count

    def _evaluation_period(self) -> int:
        """Returns the number of the current period between two evaluations.

        All sites must choose the same versions, so their own steps and epochs do not count.
        """
        site = self._worker._session.site
        every = self._trainer.args.eval_steps if self._strategy == "steps" else 0.1
        return int(round((site.run_share if every < 1 else site.run_step) / every, 9))

    def _evaluate(self, sync: Sync) -> None:
        fragments = self._worker._session.site.fragments
        before = self._period
        if sync.version // fragments != self._version // fragments:
            self._version, self._period = sync.version, self._evaluation_period()
        if sync.finished or (self._strategy != "no" and self._period != before):
            self._validate(sync)

    def _validate(self, sync: Sync) -> None:
        metrics, sets = self._trainer.evaluate(), self._trainer.eval_dataset
        for prefix in [f"eval_{name}" for name in sets] if isinstance(sets, dict) else ["eval"]:
            if self._worker._session.ranks.leads and f"{prefix}_loss" in metrics:
                sync.worker.log(validation_loss=metrics[f"{prefix}_loss"])

    def on_epoch_begin(self, args: Any, state: Any, control: Any, **kwargs: Any) -> None:
        """Evaluates the base model, if that is what this site has before its first step."""
        worker = self._worker
        is_base = worker.running and not (worker.version or worker.position or state.global_step)
        if is_base and self._strategy != "no" and self._trainer.eval_dataset is not None:
            worker._run_hooks([self._validate], Sync(0, worker._options.model, False, worker))


def _trainer_of(state: Any) -> Any:
    """Finds the Trainer that owns `state` among the callers, since a callback is not given it."""
    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        caller = frame.f_locals.get("self")
        if isinstance(caller, Trainer) and caller.state is state:
            return caller
    raise DilocoError("DilocoCallback needs a transformers.Trainer; use diloco.Worker")


def _override(worker: Worker, owner: object, name: str, value: object) -> None:
    """Replaces an attribute until the worker leaves."""
    assert worker._cleanup
    worker._cleanup.enter_context(replaced(owner, name, value))


class _Data:
    """Puts a Reader under the Trainer's loader, and counts the batches that are trained on."""

    def __init__(self, worker: Worker, loader: Any, args: Any, state: Any) -> None:
        self._reader: Reader[Any] | None = None
        base = getattr(loader, "base_dataloader", None)
        # Rank 0 then reads one batch for each rank, and sends it there.
        is_dispatched = hasattr(loader, "split_batches")
        ranks = worker._session.ranks
        self._reads = ranks.size if is_dispatched and not loader.split_batches else 1
        if state.global_step:
            leave_data_alone(worker, "the Trainer resumes from its own checkpoint")
        elif getattr(loader, "skip_batches", 0):
            leave_data_alone(worker, "the script skips batches itself")
        elif base is None:
            leave_data_alone(worker, "the Trainer's loader is not Accelerate's", is_fault=True)
        elif is_dispatched and not ranks.leads:
            leave_data_alone(worker, "rank 0 reads it")
        elif worker._session.resume:
            reader = self._reader = _reader_of(loader, 1 if is_dispatched else ranks.size)
            _override(worker, base, "__iter__", reader.__iter__)  # Accelerate calls it by name.
            length = reader.loader.layout.length
            name = f"Trainer {length} {args.train_batch_size} {args.seed} {args.data_seed}"
            worker._read_with(reader, name)
            self._check_accumulation(reader, loader, args.gradient_accumulation_steps)

    def count_batch(self) -> None:
        if self._reader:
            self._reader.use(self._reads)

    def _check_accumulation(self, reader: Reader[Any], loader: Any, steps: int) -> None:
        """The Trainer steps an incomplete accumulation only at the end of a whole epoch."""
        if not reader.used or reader.loader.layout.length is None:
            return
        if rest := (len(loader) - reader.used // self._reads) % steps:
            logger.warning(
                "the data does not continue exactly: the last %d batches of this epoch do not "
                "fill an accumulation, so the Trainer adds them to the next epoch's first step",
                rest,
            )


def _reader_of(loader: Any, ranks: int) -> Reader[Any]:
    def set_epoch(epoch: int) -> None:
        loader.set_epoch(epoch)
        inner = getattr(loader.batch_sampler, "batch_sampler", None)
        if inner is not None and hasattr(inner, "set_epoch"):
            inner.set_epoch(epoch)

    return Reader(Loader(loader.base_dataloader, ranks), set_epoch=set_epoch)
