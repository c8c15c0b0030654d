"""Joins a run from Lightning's Trainer, to which a script adds `DilocoCallback`."""

import itertools
import math
import sys
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Unpack

import torch

from ._adapters.callback import end_if_undone, enter, leave, leave_data_alone, log_metrics
from ._base.errors import DilocoError
from ._data.loader import Loader
from ._data.reader import Reader
from ._data.repeats import FURTHER_PASS
from ._worker.options import WorkerOptions, check_options
from ._worker.scheduler import scheduler
from ._worker.worker import Worker

# The two packages have separate classes, and a Trainer accepts only its own.
if TYPE_CHECKING:
    Callback = object
elif "pytorch_lightning" in sys.modules and "lightning.pytorch" not in sys.modules:
    from pytorch_lightning import Callback
else:
    from lightning.pytorch import Callback

_LIMITS = "max_steps or max_epochs"


class DilocoCallback(Callback):
    """Takes Worker's keyword arguments. If training ends before the run, `fit` raises.

    Args:
        schedule: Keyword arguments of `diloco.scheduler`, which then sets the learning rates.
        validation_metric: The name under which the module logs its validation loss.
    """

    def __init__(
        self,
        *,
        schedule: Mapping[str, Any] | None = None,
        validation_metric: str = "val_loss",
        **options: Unpack[WorkerOptions],
    ) -> None:
        self._validation_metric = validation_metric
        self._schedule = schedule
        check_options(options)
        self._options = options
        self.worker: Worker | None = None
        self._data: _Data | None = None

    def on_train_start(self, trainer: Any, module: Any) -> None:
        if "DeepSpeed" in type(trainer.strategy).__name__:
            raise DilocoError("DeepSpeed keeps its own copy of the weights; use DDP or FSDP2")
        if self._schedule is not None and trainer.lr_scheduler_configs:
            raise DilocoError(
                "schedule= and the scheduler from configure_optimizers would both set the learning "
                "rate; remove one of them"
            )
        worker = self.worker = Worker(module, trainer.optimizers, **self._options)
        enter(worker)
        worker._reporter = self
        if self._schedule is not None:
            scheduler(trainer.optimizers, worker, **self._schedule)
        self._data = _data_of(trainer, worker)

    def on_train_batch_start(self, trainer: Any, module: Any, batch: Any, index: int) -> None:
        if self._data:
            self._data.reader.use()
        # A loader that the Trainer has reloaded may hold new data.
        elif self.worker and trainer.current_epoch:
            if trainer.reload_dataloaders_every_n_epochs != 1:
                self.worker._session.repeats.note(FURTHER_PASS)

    def on_before_optimizer_step(self, trainer: Any, module: Any, optimizer: Any) -> None:
        # Lightning makes one step even if the run was already over. It must change nothing.
        if self.worker and not self.worker._session.running:
            optimizer.zero_grad(set_to_none=True)

    def on_train_batch_end(
        self, trainer: Any, module: Any, outputs: Any, batch: Any, index: int
    ) -> None:
        assert self.worker
        loss = outputs.get("loss") if isinstance(outputs, Mapping) else outputs
        if isinstance(loss, torch.Tensor):
            # Lightning has divided the loss for the accumulation.
            self.worker.log(loss=loss * trainer.accumulate_grad_batches)
        self.worker._report_step()
        end_if_undone(self.worker)
        if not self.worker.running:
            trainer.should_stop = True
            trainer.fit_loop.min_epochs = trainer.fit_loop.epoch_loop.min_steps = None

    def on_validation_end(self, trainer: Any, module: Any) -> None:
        if self.worker and self.worker._session.running and not trainer.sanity_checking:
            metrics = trainer.callback_metrics
            if (loss := metrics.get(self._validation_metric)) is not None:
                self.worker.log(validation_loss=loss)
            log_metrics(self.worker, metrics)

    def on_train_epoch_end(self, trainer: Any, module: Any) -> None:
        if self.worker:
            log_metrics(self.worker, trainer.callback_metrics)

    def on_train_end(self, trainer: Any, module: Any) -> None:
        self._leave(None)
        if self.worker:
            self.worker._require_finish(_LIMITS)

    def on_exception(self, trainer: Any, module: Any, exception: BaseException) -> None:
        # Lightning raises this between two batches, so the steps are whole.
        drained = type(exception).__name__ == "SIGTERMException"
        self._leave(None if drained else type(exception))

    def _leave(self, failure: type[BaseException] | None) -> None:
        if self._data:
            self._data.remove()
        self._data = None
        if self.worker:
            leave(self.worker, failure)


def _data_of(trainer: Any, worker: Worker) -> "_Data | None":
    if trainer.global_step:
        leave_data_alone(worker, "the Trainer resumes from its own checkpoint")
    elif len(trainer.fit_loop._combined_loader.flattened) != 1:
        leave_data_alone(worker, "there are several training loaders", is_fault=True)
    elif trainer.reload_dataloaders_every_n_epochs:
        leave_data_alone(worker, "the Trainer reloads its loaders", is_fault=True)
    elif not hasattr(trainer.fit_loop._data_fetcher, "batches"):
        leave_data_alone(worker, "training_step reads from dataloader_iter", is_fault=True)
    elif worker._session.resume:
        return _Data(trainer, worker)
    return None


class _Data:
    """Puts a Reader between Lightning's fetcher and its one training loader."""

    def __init__(self, trainer: Any, worker: Worker) -> None:
        self._combined, fetcher = trainer.fit_loop._combined_loader, trainer.fit_loop._data_fetcher
        (self._loader,) = self._combined.flattened
        # Lightning has made the first iterator, and has read from it if it has no length.
        ahead = self._prefetched(fetcher)
        self._first = [itertools.chain(ahead, self._combined._iterator.iterators[0])]
        loader = Loader(self._loader, worker._session.ranks.size)
        self.reader: Reader[Any] = Reader(loader, self._iterate, self._set_epoch)
        self.reader.has_begun_unseen = bool(ahead or loader.layout.processes)
        if math.isfinite(trainer.num_training_batches):
            self.reader.limit = trainer.num_training_batches
        worker._read_with(self.reader, f"Lightning {trainer.num_training_batches}")
        # The public setter would also replace trainer.train_dataloader.
        kind = _SizedEpochs if fetcher.length is not None else _Epochs
        self._combined._flattened = [kind(self._loader, self.reader)]
        iter(fetcher)
        if self.reader.used:
            _count_as_done(trainer.fit_loop.epoch_loop, self.reader.used)

    def remove(self) -> None:
        self._combined._flattened = [self._loader]

    def _prefetched(self, fetcher: Any) -> list[Any]:
        """The fetcher keeps each batch in the structure that the loader was given in."""
        return [self._combined._spec.flatten_up_to(batch)[0] for batch, *_ in fetcher.batches]

    def _iterate(self) -> Iterator[Any]:
        return self._first.pop() if self._first else iter(self._loader)

    def _set_epoch(self, epoch: int) -> None:
        """Reaches the same samplers as Lightning does."""
        for owner in (self._loader, getattr(self._loader, "batch_sampler", None)):
            if set_epoch := getattr(getattr(owner, "sampler", None), "set_epoch", None):
                set_epoch(epoch)


class _Epochs:
    """Stands in for the loader, whose other attributes Lightning still finds."""

    def __init__(self, loader: Any, reader: Reader[Any]) -> None:
        self._loader = loader
        self._reader = reader
        # Lightning looks for these two without __getattr__ when it writes a checkpoint.
        for name in ("state_dict", "load_state_dict"):
            if hasattr(loader, name):
                setattr(self, name, getattr(loader, name))

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._loader, name)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._reader)


class _SizedEpochs(_Epochs):
    """Stands in for a loader that has a length."""

    def __len__(self) -> int:
        return len(self._loader)


def _count_as_done(loop: Any, batches: int) -> None:
    """Lightning's count of an epoch's batches decides when it validates and ends an accumulation.

    The loop resets that count after the last hook before the epoch, so this follows the reset.
    """

    def reset() -> None:
        del loop.reset
        loop.reset()
        loop.batch_progress.increment_by(batches)

    loop.reset = reset
