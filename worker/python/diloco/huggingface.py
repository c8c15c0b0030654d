"""Joins a run from Hugging Face's Trainer, or from one that derives from it, such as TRL's."""

import inspect
import re
import threading
import traceback
from collections.abc import Callable
from types import CodeType
from typing import Any

from transformers import TrainerCallback, TrainerControl, TrainerState, TrainingArguments
from typing_extensions import Unpack

from ._options import WorkerOptions, check_options
from ._bridge import logger
from ._callback import enter, leave, leave_data_alone, log_metrics
from ._data import Reader
from ._errors import DilocoError
from ._frameworks import replaced
from ._loader import Loader
from ._repeats import FURTHER_PASS
from ._scheduler import RunScheduler
from ._stack import frames_of
from ._worker import Worker

# The run has these figures already, or they describe only the Trainer's speed.
_OWN_LOGS = re.compile(r"^(loss|learning_rate|epoch)$|_(runtime|time|per_second)$")

# A thread's outermost function at a prompt's next statement, and while Python waits to exit.
_LATER_ROOTS = ("<module>", "_shutdown")


class DilocoCallback(TrainerCallback):
    """Takes Worker's keyword arguments. Training ends with the run or at the Trainer's limit."""

    def __init__(self, **options: Unpack[WorkerOptions]) -> None:
        check_options(options)
        self._options = options
        self.worker: Worker | None = None

    def on_train_begin(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kwargs: Any
    ) -> None:
        engine = _deepspeed_engine(kwargs["optimizer"])
        if engine is None:
            worker = Worker(kwargs["model"], kwargs["optimizer"], **self._options)
        else:
            from .deepspeed import Worker as EngineWorker

            worker = EngineWorker(engine, **self._options)
        self.worker = worker
        enter(worker)
        worker._session.is_abandoned = _has_returned("_inner_training_loop")
        _follow_run(worker, kwargs.get("lr_scheduler"), args, state)
        self._data = _Data(worker, kwargs.get("train_dataloader"), args, state)
        self._steps_early = engine is not None
        if self._steps_early:
            self._precede_steps(worker, engine)

    def _precede_steps(self, worker: Worker, engine: Any) -> None:
        """DeepSpeed steps in the backward pass, when on_pre_optimizer_step is yet to come."""
        own = engine.step

        def step() -> None:
            self._data.count_batch()
            if worker._session.running:
                own()

        assert worker._cleanup
        worker._cleanup.enter_context(replaced(engine, "step", step))

    def on_substep_end(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kwargs: Any
    ) -> None:
        self._data.count_batch()

    def on_pre_optimizer_step(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kwargs: Any
    ) -> None:
        if not self._steps_early:
            self._data.count_batch()
        # Trainer makes one step even if the run was already over. It must change nothing.
        if self.worker and not self.worker._session.running:
            kwargs["model"].zero_grad(set_to_none=True)

    def on_step_end(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kwargs: Any
    ) -> None:
        if state.global_step == 1:
            control.should_log = True  # Otherwise the run has no loss until logging_steps.
        if self.worker and not self.worker.running:
            control.should_training_stop = True
        elif self.worker and not self.worker._reader and (state.epoch or 0) > 1:
            self.worker._session.repeats.note(FURTHER_PASS)

    def on_log(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kwargs: Any
    ) -> None:
        if "train_runtime" in kwargs["logs"]:
            # The last event before load_best_model_at_end, whose weights must not be submitted.
            self.on_train_end(args, state, control)
        elif self.worker:
            _pass_on(self.worker, kwargs["logs"])

    def on_train_end(
        self, args: TrainingArguments, state: TrainerState, control: TrainerControl, **kwargs: Any
    ) -> None:
        if self.worker:
            leave(self.worker, None, "max_steps or num_train_epochs")


def _deepspeed_engine(optimizer: Any) -> Any:
    """The Trainer does not give its callbacks the engine, so this finds it among the callers."""
    if "DeepSpeed" not in type(optimizer).__name__:
        return None
    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        if (engine := getattr(frame.f_locals.get("self"), "deepspeed", None)) is not None:
            return engine
    raise DilocoError("cannot find the Trainer's DeepSpeed engine; use diloco.deepspeed.Worker")


def _pass_on(worker: Worker, logs: dict[str, Any]) -> None:
    worker.log(loss=logs.get("loss"), validation_loss=logs.get("eval_loss"))
    log_metrics(worker, {key: value for key, value in logs.items() if not _OWN_LOGS.search(key)})


class _Data:
    """Puts a Reader under the Trainer's loader, and counts the batches that are trained on."""

    def __init__(
        self, worker: Worker, loader: Any, args: TrainingArguments, state: TrainerState
    ) -> None:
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
            reader = self._reader = _interpose(loader, 1 if is_dispatched else ranks.size)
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


def _interpose(loader: Any, ranks: int) -> Reader[Any]:
    """Makes Accelerate's loader draw its batches from a Reader, which draws them from its base."""
    base = loader.base_dataloader
    kind = getattr(type(base), "diloco_base", type(base))  # An earlier train() has been here.

    def set_epoch(epoch: int) -> None:
        loader.set_epoch(epoch)
        inner = getattr(loader.batch_sampler, "batch_sampler", None)
        if inner is not None and hasattr(inner, "set_epoch"):
            inner.set_epoch(epoch)

    reader: Reader[Any] = Reader(Loader(base, ranks), lambda: kind.__iter__(base), set_epoch)
    members = {"__iter__": lambda _: iter(reader), "diloco_base": kind}
    base.__class__ = type(kind.__name__, (kind,), members)
    return reader


def _follow_run(worker: Worker, own: Any, args: TrainingArguments, state: TrainerState) -> None:
    """Stretches the Trainer's schedule over the run. A script's own schedule is left alone."""
    own = getattr(own, "scheduler", own)
    shape = next(iter(getattr(own, "lr_lambdas", [])), None)
    shape = getattr(shape, "shape", shape)  # An earlier train() has been here.
    if getattr(getattr(shape, "func", None), "__module__", "") != "transformers.optimization":
        return
    is_ratio = 0 < args.warmup_steps < 1 or bool(getattr(args, "warmup_ratio", None))
    factor = _Factor(worker, shape, state.max_steps, is_ratio)
    own.lr_lambdas = [factor.at_step()] * len(own.lr_lambdas)
    follower = RunScheduler(
        worker._options.optimizers, worker, lambda: factor(worker.progress), is_shared=True
    )
    own._last_lr = follower.get_last_lr()


class _Factor:
    """A schedule of transformers, as a function of the run's progress.

    The decay ends with the run. A warm-up that is given in steps keeps its length, because
    max_steps is often just a large number.
    """

    def __init__(self, worker: Worker, shape: Any, max_steps: int, warmup_is_ratio: bool) -> None:
        self._worker = worker
        self._shape = shape
        self._warmup = shape.keywords.get("num_warmup_steps", 0)
        ends = {"num_training_steps", "num_decay_steps"} & shape.keywords.keys()
        self._length = shape.keywords.get("num_training_steps", max_steps) if ends else None
        self._max_steps = max_steps
        self._warmup_is_ratio = warmup_is_ratio
        self._first = self._last = worker.progress
        self._steps = 0

    def __call__(self, progress: float) -> float:
        if progress < self._last:  # The schedule has restarted, or the run was rolled back.
            self._first, self._last, self._steps = progress, progress, 0
        elif progress > self._last:
            self._last, self._steps = progress, self._steps + 1
        stretched = max(0.0, progress * (self._length or self._max_steps) - 1)
        if self._warmup_is_ratio:
            return float(self._shape(stretched))
        if progress > self._first:  # The steps that a worker would have made since the start.
            steps = round(progress * self._steps / (progress - self._first)) - 1
        else:  # The pace is not known yet, but one step is less than a tenth of a run.
            steps = round(stretched) if progress > 0.1 else 0
        if self._length is None:
            return float(self._shape(steps))
        rise = self._shape(min(steps, self._warmup))
        return float(rise * self._shape(max(stretched, self._warmup)))

    def at_step(self) -> Callable[[int], float]:
        """For the Trainer's scheduler, which saves any callable but a plain function."""

        def factor(_: int) -> float:
            return self(self._worker.progress)

        factor.shape = self._shape  # type: ignore[attr-defined]
        return factor


def _has_returned(function: str) -> Callable[[], bool]:
    """Returns a test of whether this thread has left that function, which is calling us.

    Trainer does not tell its callbacks when train() raises, and a notebook's process lives on.
    """
    thread = threading.get_ident()

    def stack() -> list[CodeType]:
        return [frame.f_code for frame in frames_of(thread)]

    def is_inside(codes: list[CodeType]) -> bool:
        return any(code.co_name == function for code in codes)

    def is_whole(codes: list[CodeType]) -> bool:
        """A generator that yields during the walk loses its callers, and a greenlet has none."""
        return not codes or codes[-1] is first[-1] or codes[-1].co_name in _LATER_ROOTS

    if not is_inside(first := stack()):
        return lambda: False
    return lambda: is_whole(codes := stack()) and not is_inside(codes)
