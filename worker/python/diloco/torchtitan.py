"""Joins a run from torchtitan's Trainer, in any of its parallel layouts.

trainer = config.build()
diloco.torchtitan.train(trainer, coordinator="host:7600", name="site-a")
"""

import contextlib
from typing import Any, Unpack

import torchtitan

from ._adapters.callback import leave_data_alone
from ._adapters.frameworks import FrameworkWorker, inspected, replaced
from ._worker.options import WorkerOptions, check_options
from ._worker.worker import Worker

_TESTED = ("0.5",)


def train(trainer: Any, **options: Unpack[WorkerOptions]) -> Worker:
    """Runs `trainer.train()` and returns the worker once the model is the run's final one.

    The schedule of `training.steps` steps is stretched over the run. A checkpoint supplies the
    optimiser's state and the place in the data, but the weights are always the run's. A worker
    that stops early saves one. `options` are the keyword arguments of `diloco.Worker`.

    Raises:
        DilocoError: Training has ended before the run. After a stop, the error is temporary.
    """
    check_options(options)
    engine = inspected("torchtitan", torchtitan.__version__, _TESTED, lambda: trainer.engine)
    engine.load_checkpoint()  # train() would load it over the global model.
    saved_step = engine.num_completed_steps
    with _Worker(trainer, options) as worker, contextlib.ExitStack() as overrides:
        microbatches, save = trainer.microbatch_generator, engine.save_checkpoint
        has_checkpoint = engine.num_completed_steps > 0
        if has_checkpoint:
            leave_data_alone(worker, "torchtitan resumes from its own checkpoint")

        def read(loader: Any) -> Any:
            return microbatches(loader if has_checkpoint else worker.batches(loader))

        def save_if_due(**_: object) -> None:
            nonlocal saved_step
            if save(last_step=worker.finished):
                saved_step = engine.num_completed_steps

        for owner, name, method in (
            (engine, "load_checkpoint", lambda: False),
            (engine, "save_checkpoint", save_if_due),
            (trainer, "microbatch_generator", read),
            (trainer, "should_continue_training", lambda: worker.running),
        ):
            overrides.enter_context(replaced(owner, name, method))
        trainer.train()
    is_unsaved = engine.num_completed_steps > saved_step
    if is_unsaved and not worker.finished and hasattr(engine, "checkpointer"):
        # With last_step=True, torchtitan would save only the model.
        with replaced(engine.checkpointer, "interval", 1):
            engine.save_checkpoint()
    worker._require_finish("of the data")
    return worker


class _Worker(FrameworkWorker):
    """The worker of `train`, whose inner step is one call of the Trainer's `train_step`."""

    def __init__(self, trainer: Any, options: Any) -> None:
        self._trainer, self._engine = trainer, trainer.engine
        # Each rank logs the tokens of the whole step.
        optimizers = self._engine.optim.optimizers
        super().__init__(self._engine.model_parts, optimizers, data_parallel=1, **options)
        self._step_method = trainer, "train_step"

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        Worker.__exit__(self, failure)  # `train` saves a checkpoint before it raises.

    def _observe_steps(self, cleanup: contextlib.ExitStack) -> None:
        super()._observe_steps(cleanup)
        engine, own = self._engine, self._engine.forward_backward
        loss_mesh = engine.parallelism_context.get_optional_mesh("loss")

        def forward_backward(**inputs: Any) -> Any:
            result = own(**inputs)
            self.log(tokens=inputs["global_loss_token_counts"].flatten()[0])
            if engine.pp_has_last_stage:  # A rank has its share of the mean loss.
                self.log(loss=result.loss * (loss_mesh.size() if loss_mesh else 1))
            return result

        cleanup.enter_context(replaced(engine, "forward_backward", forward_backward))

    def _set_rates(self) -> None:
        step = self._schedule_step(self._trainer.config.training.steps)
        for scheduler in self._engine.optim.lr_schedulers:
            if scheduler.last_epoch != step:
                scheduler.last_epoch = step - 1
                scheduler._step_count += 1  # Otherwise PyTorch warns of a step before the first.
                scheduler.step()

    def _end_step(self, result: Any) -> bool:
        self._reporter = None  # The sync comes before torchtitan's checkpoint and validation.
        return True
