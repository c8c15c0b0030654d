"""`diloco.Worker`, the public class that ties a user's training loop to a run.

The worker hooks the optimiser's `step()`, collects what the loop logs, and reports each step to its
`Session`, which synchronises. The adapters at the top of the package build on this class.
"""

import contextlib
import os
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import torch

from .._base.bridge import Message
from .._base.errors import DilocoError, TemporaryDilocoError
from .._base.log import logger
from .._base.ranks import world_size
from .._base.retry import request_retry
from .._base.signals import on_sigterm
from .._data.loader import Loader
from .._data.random import random_state, set_random_state
from .._data.reader import Batch, Reader, repeated
from .._data.repeats import LOST_PLACE, NOT_RESUMED
from .._model.entries import Treatment
from .._model.optimizers import OneOrMore, Optimizers
from .._model.shards import Shards
from .._model.tensors import Exclude, Model, as_module, check_finite, exclusions, local_part
from .._resume.resume import Parts
from .figures import Number
from .flatten import Patterns, flatten_patterns
from .own_schedule import OwnSchedule
from .session import Session
from .session_options import Options

_STALLED_COUNT = 1000
_LATE_STEPS = 10
_MAX_UNTRAINED = 100  # Neither a GradScaler nor a script's look at its data takes so many steps.


@dataclass(frozen=True)
class Sync:
    """What a hook gets just after a sync.

    Attributes:
        version: The number of outer steps in the global model, summed over its fragments.
        model: The worker's model, which holds that version until the hook returns.
        finished: The run has ended, so this is its final version.
        worker: For `log`, `progress` and `stop`.
    """

    version: int
    model: torch.nn.Module
    finished: bool
    worker: "Worker"


SyncHook = Callable[[Sync], object]


class Worker:
    """Takes part in a run for the duration of a `with` block.

    Entering joins the run, loads the global model into `model` and waits for a round. Each
    `optimizer.step()` is then an inner step. Leaving submits the remaining steps, unless the
    block raised. Under torchrun, all ranks do this together and count as one worker.

    Args:
        model: The model, or a list of this rank's pipeline stages.
        optimizer: The optimiser, or a list of all of them in the order in which they step.
        coordinator: HOST:PORT. Defaults to DILOCO_COORDINATOR or the invitation's address.
        name: Unique in the run. Defaults to DILOCO_NAME, the invited name or the host name.
        token: An invitation. Defaults to DILOCO_JOIN_TOKEN. A `Coordinator` of this process or of
            its parents invites the worker by itself.
        scratch: Directory for credentials and checkpoints. Defaults to DILOCO_SCRATCH, the
            worker file's, or one in diloco-scratch that the name or the token identifies.
        config: A worker file, for its other keys.
        connect_timeout: Seconds to keep trying to join.
        drain_timeout: Seconds that a stopping worker has to submit its steps.
        idle_timeout: Seconds without work after which the worker leaves a run that is paused or
            waits for more workers. See `left_idle`.
        take_over: Replace a running worker of the same name.
        proxy: The URL of a proxy for the connection. Defaults to DILOCO_PROXY.
        exclude: Tensors that stay local: names, patterns such as "*.bias", tensors or modules.
            Give `save_initial` the same.
        resume: What `scratch` keeps for a restart: "state" for the optimiser's state and the local
            tensors, "data" for the place in the data, or True for both.
        on_sync: A hook for every version of the global model, as for the method `on_sync`.
        flatten: Names or patterns of the matrices that `sync.flatten` applies to. Defaults to the
            hidden linear layers. Give every worker the same.
        shards: For tensors that a trainer splits, renames or keeps master weights of. This function
            gets the name and tensor of each parameter and buffer, and returns the `Shard`s that
            this rank holds of it, or None for the default. It is called again before every sync.
        data_parallel: How many different batches the ranks train on in a step, so that `log`
            counts each once. The default follows from DTensors and pipeline stages.
    """

    _hidden: list[str] | None = None  # An adapter's default for `flatten`.
    _rates_follow_run = False  # `diloco.scheduler` or an adapter sets them.

    def __init__(
        self,
        model: Model,
        optimizer: OneOrMore,
        coordinator: str | None = None,
        name: str | None = None,
        *,
        token: str | None = None,
        scratch: str | os.PathLike[str] | None = None,
        config: str | os.PathLike[str] | None = None,
        connect_timeout: float | None = None,
        drain_timeout: float | None = None,
        idle_timeout: float | None = None,
        take_over: bool = False,
        proxy: str | None = None,
        exclude: Exclude = (),
        resume: Parts = True,
        on_sync: SyncHook | None = None,
        flatten: Patterns = None,
        shards: Shards | None = None,
        data_parallel: int | None = None,
    ) -> None:
        self._cleanup: contextlib.ExitStack | None = None
        self._listeners: list[Callable[[], None]] = []  # These run when `progress` has changed.
        self._on_leaving: list[Callable[[], None]] = []
        self._sync_hooks: list[tuple[SyncHook, int]] = []
        try:
            model = as_module(model)
            is_count = isinstance(data_parallel, int) and data_parallel >= 1
            if not (data_parallel is None or is_count):
                raise ValueError(f"data_parallel={data_parallel!r}: expected a number, at least 1")
            if isinstance(resume, str) and resume not in ("state", "data"):
                raise ValueError(f'resume={resume!r}: expected True, False, "state" or "data"')
            given = {"coordinator": coordinator, "name": name, "scratch": scratch, "config": config}
            settings: Message = {key: str(value) for key, value in given.items() if value}
            settings["take_over"] = bool(take_over)
            timeouts = {"connect": connect_timeout, "drain": drain_timeout, "idle": idle_timeout}
            for key, seconds in timeouts.items():
                if seconds is not None:
                    settings[f"{key}_timeout"] = f"{round(float(seconds) * 1000)}ms"
            secrets = {"DILOCO_JOIN_TOKEN": token, "DILOCO_PROXY": proxy}
            environment = {key: value for key, value in secrets.items() if value}
            self._options = Options(
                model,
                Optimizers(optimizer),
                exclusions(exclude),
                resume,
                settings,
                environment,
                flatten=flatten_patterns(flatten),
                shards=shards,
                data_parallel=data_parallel,
                hidden=self._hidden,
            )
            if on_sync is not None:
                self.on_sync(on_sync)
        except (TypeError, ValueError) as error:
            if world_size() == 1:
                raise
            self._options = Options.refused(error)
        self._reset()

    def _reset(self) -> None:
        self._session = Session(self._options)
        self._session.hooks_for = self._hooks_for
        self._in_hook = False
        # If the run had ended on entering, this counts the hooks that have seen the final version.
        self._caught_up: int | None = None
        self._thread = threading.get_ident()
        self._losses: list[float | torch.Tensor] = []
        self._tokens: list[int | torch.Tensor] = []
        self._unreported_lr: float | None = None  # The rate of a step that awaits its report.
        # If this is set, that object calls `_report_step`. Otherwise the optimiser's hook does.
        self._reporter: object = None
        self._reader: Reader[Any] | None = None
        self._stepped_lr: float | None = None
        self._stepping = False
        self._idle: dict[str, int] = {}  # What has happened since the last step, and how often.
        self._warned_of_stall = False
        self._late_steps = 0
        self._position_was_read = False
        self._has_stepped = False
        self._own_schedule: OwnSchedule | None = None
        self._has_quit = False  # The loop has ended although the run wanted another step.

    @property
    def progress(self) -> float:
        """The share of the run, from 0 to 1, that is done after the coming step.

        When the run is extended, it runs from 0 to 1 again over the remaining tokens.
        """
        return self._session.progress

    @property
    def position(self) -> int:
        """The tokens that this worker has trained on before the coming step, across restarts."""
        self._position_was_read = True
        return self._session.position

    @property
    def version(self) -> int:
        """The version of the global model that this worker has last received."""
        return self._session.version

    @property
    def running(self) -> bool:
        """Whether the run wants another step from this worker."""
        if self._in_hook:
            return True
        self._count_idle("checks of worker.running")
        return self._session.running

    @property
    def finished(self) -> bool:
        """Whether the run has ended, and the model is its final version."""
        return self._session.finished

    @property
    def left_idle(self) -> bool:
        """Whether `idle_timeout` has ended the loop. A batch job should then exit with 75."""
        return self._session.left_idle

    @property
    def flattened(self) -> tuple[str, ...]:
        """The names of the matrices whose updates are flattened. It is empty until joining."""
        return self._session.flattened

    @property
    def entries(self) -> dict[str, Treatment]:
        """Whether each entry of this rank's `state_dict()` is synchronised, constant or local.

        It is empty until joining. A constant that training changes is an error.
        """
        return dict(self._session.entries.treatments) if self._session.entries else {}

    def __enter__(self) -> "Worker":
        if self._cleanup:
            raise DilocoError("this Worker has already joined a run; leave its `with` block first")
        self._reset()
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(self._session.close)
            cleanup.callback(self._announce_leaving)
            cleanup.enter_context(on_sigterm(self.stop))
            self._observe_steps(cleanup)
            self._session.join()
            self._announce_progress()
            if self._session.finished:
                self._caught_up = 0
                self._catch_up()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        cleanup, self._cleanup = self._cleanup, None
        with cleanup or contextlib.nullcontext():
            # After an exception, the model may be in the middle of a step.
            if failure is None:
                self._report_step()
                self._has_quit = self._session.running
                self._session.leave()
                self._catch_up()

    def batches(self, loader: Iterable[Batch]) -> Iterator[Batch]:
        """Yields batches, epoch after epoch, until the run ends or this worker is stopped.

        An iterator, which cannot be restarted, also ends the loop when it is exhausted. After a
        restart, a loader with the same data is advanced to where the worker stopped. After a
        restore or a rollback, it returns to the batches of the undone steps.
        """
        if not self._cleanup:
            raise DilocoError("call batches() inside `with diloco.Worker(...) as worker:`")
        self._report_step()
        if not self._session.running:
            self._catch_up()
            return
        # The report waits for the end of the loop's body, which may call log() after the step.
        reader: Reader[Batch] = Reader(Loader(loader, self._session.ranks.size))
        self._reporter = reader
        try:
            self._read_with(reader)
            usual = reader.most_per_step if reader.is_resumed else -1
            batches = enumerate(repeated(reader, self._may_seek))
            while numbered := next(batches, None):
                taken, batch = numbered
                if usual > 0 and taken in (usual, _MAX_UNTRAINED * usual):
                    self._check_for_second_seek(is_certain=taken > usual)
                self._count_idle("batches")
                yield batch
                self._report_step()
                if not self._session.running:
                    return
                if self._session.take_new_lineage() and (rewound := self._rewound(reader)):
                    if self._reporter is reader:
                        self._reporter = rewound
                    reader = self._reader = rewound
                    batches = enumerate(repeated(reader, self._may_seek))
        finally:
            # A notebook keeps an interrupted loop alive, perhaps until the next one has begun.
            if self._reporter is reader:
                self._reporter = None

    def on_sync(self, hook: SyncHook, every: int = 1) -> SyncHook:
        """Calls `hook` after each sync, while the model is the global one that all sites share.

        The hook runs on every rank, in evaluation mode and without gradients. Afterwards the
        synchronised tensors, the mode and the random generators are as they were before.

        Args:
            every: Call it only for every so many versions, and for the final one. With
                `sync.transfer: fast` it counts rounds.
        """
        if not callable(hook):
            raise TypeError(f"the hook must be a function of a diloco.Sync, not {hook!r}")
        if not isinstance(every, int) or every < 1:
            raise ValueError(f"every={every!r}: expected a number of versions, at least 1")
        self._sync_hooks.append((hook, every))
        return hook

    def log(
        self,
        loss: Number | None = None,
        tokens: int | torch.Tensor | None = None,
        *,
        validation_loss: Number | None = None,
        validation_tokens: int | torch.Tensor | None = None,
        **metrics: Number,
    ) -> None:
        """Describes this rank's batch. Within a step, losses are averaged and tokens summed.

        Ranks that share a batch may each log its tokens, which then count once.

        Args:
            validation_loss: A mean loss on held-out data, which counts for `version`. Log it in
                a hook of `on_sync`, where the model is that version.
            validation_tokens: Its weight among the calls, ranks and sites. The default is 1.
            metrics: Further numbers, which the run's status shows for this worker.
        """
        if validation_loss is not None:
            self._session.figures.add_validation(validation_loss, validation_tokens)
        elif validation_tokens is not None:
            raise ValueError("log(validation_tokens=...) needs the validation_loss that it weighs")
        for name, value in metrics.items():
            self._session.figures.add_metric(name, value)
        if self._in_hook and not (loss is None and tokens is None):
            raise ValueError(
                "loss= and tokens= describe a training step; in a sync hook, log validation_loss="
            )
        if loss is None and tokens is None and (metrics or validation_loss is not None):
            return
        self._count_idle("calls of log()")
        # Reducing a tensor also copies it: the loop or a CUDA graph may overwrite the original.
        if isinstance(loss, torch.Tensor):
            self._losses.append(loss.detach().mean(dtype=torch.float32))
        elif loss is not None:
            self._losses.append(float(loss))
        if tokens is not None:
            self._tokens.append(tokens.sum() if isinstance(tokens, torch.Tensor) else tokens)

    def stop(self) -> None:
        """Drains the worker as SIGTERM does. Safe on any one rank, and in any thread."""
        self._session.stop()

    def _require_finish(self, limits: str) -> None:
        """Keeps a trainer's script from saving a local model. `limits` names what ends it early."""
        if self.finished:
            return
        problem = (
            f"training has ended before the run, which is at {self.progress:.0%} and has not "
            "finished, so the model is only this worker's local one"
        )
        if self._has_quit and not self._session.stopping:
            raise DilocoError(f"{problem}; raise the limit ({limits}), and start it again")
        if self.left_idle:  # The script cannot reach its own exit with 75.
            request_retry()
        raise TemporaryDilocoError(f"{problem}; start it again to resume")

    def _observe_steps(self, cleanup: contextlib.ExitStack) -> None:
        """Hooks the optimiser's steps until `cleanup` closes."""
        optimizer = self._options.optimizers.last
        for register, hook in (
            (optimizer.register_step_pre_hook, self._before_step),
            (optimizer.register_step_post_hook, self._after_step),
        ):
            eager = torch.compiler.disable(hook)  # type: ignore[no-untyped-call]
            cleanup.enter_context(register(eager))

    def _count_idle(self, what: str) -> None:
        """Counts a sign that the loop goes round, to notice one whose optimiser never steps."""
        count = self._idle[what] = self._idle.get(what, 0) + 1
        if count == 1 or not self._session.running or threading.get_ident() != self._thread:
            return
        self._session.poll()
        if count % _STALLED_COUNT:
            return
        # A GradScaler skips every step of a diverged model, so no sync would ever check it.
        for name, parameter in self._options.model.named_parameters():
            if parameter.requires_grad:
                check_finite(name, local_part(parameter.detach()))
        if not self._warned_of_stall:
            self._warned_of_stall = True
            logger.warning(
                "the optimiser given to diloco.Worker has made no step in %d %s; "
                "the run is waiting for it. Check that the loop steps this optimiser",
                count,
                what,
            )

    def _before_step(self, *_: object) -> None:
        if self._in_hook:
            raise DilocoError("a sync hook must not step the optimiser; train a copy of the model")
        if self._unreported_lr is not None:  # This loop makes several steps on a batch.
            self._reporter = None
            self._report_step()
        # The hooks run twice if a subclass calls super().step().
        if not self._stepping and self._session.running and self._session.drift:
            self._session.drift.before_step()
        self._stepping = True

    def _after_step(self, *_: object) -> None:
        if self._stepping:
            self._note_step(self._options.optimizers.learning_rate())

    def _note_step(self, rate: float) -> None:
        """Records an inner step, and reports it unless a reporter will do so later."""
        is_first = not self._has_stepped
        self._stepping = False
        self._warned_of_stall = False
        self._has_stepped = True
        self._idle.clear()
        session = self._session
        session.streams.note_step()
        if not session.running:
            self._count_late_step()
        elif session.drift:
            session.drift.after_step()
        if session.entries and session.running:
            session.entries.note_step()
        if session.resume and session.running:
            session.resume.note_step(self._reader)
        if session.running:
            self._check_for_repeats(is_first)
        if session.running and not self._rates_follow_run:
            self._own_schedule = self._own_schedule or OwnSchedule(self._options.optimizers)
            self._own_schedule.check(session.progress, is_extended=session.site.warmup > 0)
        self._unreported_lr = self._stepped_lr = rate
        if self._reporter is None:
            self._report_step()

    def _check_for_repeats(self, is_first_step: bool) -> None:
        session, reader = self._session, self._reader
        if session.resume and session.resume.has_lost_place:
            session.repeats.note(LOST_PLACE)
        if reader is None:
            return
        if is_first_step and session.position and not self._options.resume:
            # A script that has read its position may have found its own place.
            if reader.loader.is_rewindable and not self._position_was_read:
                session.repeats.note(NOT_RESUMED)
        session.repeats.note_step(reader)

    def _count_late_step(self) -> None:
        self._late_steps += 1
        if self._late_steps == _LATE_STEPS:
            logger.warning(
                "the loop has made %d steps since this worker left the run, and they train only "
                "its own copy of the model; end the loop when worker.running is false",
                _LATE_STEPS,
            )

    def _report_step(self) -> None:
        """Hands the last step to the session, which may sync before it grants the next one."""
        lr, self._unreported_lr = self._unreported_lr, None
        if lr is None:
            return
        self._session.streams.await_step()
        losses, tokens = list(map(float, self._losses)), list(map(int, self._tokens))
        self._losses, self._tokens = [], []
        if tokens and min(tokens) < 0:
            raise ValueError(f"log(tokens={min(tokens)}): tokens cannot be negative")
        if self._session.running:
            self._session.step(losses, tokens, lr)
            self._announce_progress()

    def _announce_progress(self) -> None:
        for listener in self._listeners:
            listener()

    def _announce_leaving(self) -> None:
        for listener in self._on_leaving:
            listener()

    def _hooks_for(self, before: int, finished: bool) -> Callable[[], None] | None:
        """Returns a function that runs the hooks that are due since version `before`, if any."""
        now, before = (version // self._session.site.stride for version in (self.version, before))
        due = [
            hook
            for hook, every in self._sync_hooks
            if finished or now // every != before // every
        ]
        sync = Sync(self.version, self._options.model, finished, self)
        return (lambda: self._run_hooks(due, sync)) if due else None

    def _catch_up(self) -> None:
        """Shows the final version to each hook once, if the run ended before this worker began."""
        if self._caught_up is None:
            return
        due = [hook for hook, _ in self._sync_hooks[self._caught_up :]]
        self._caught_up = len(self._sync_hooks)
        if due:
            sync = Sync(self.version, self._options.model, True, self)
            self._session.show_final(lambda: self._run_hooks(due, sync))

    def _run_hooks(self, hooks: list[SyncHook], sync: Sync) -> None:
        modes = [(module, module.training) for module in sync.model.modules()]
        generators = random_state()
        self._in_hook = True
        try:
            sync.model.eval()
            with torch.no_grad():
                for hook in hooks:
                    hook(sync)
        finally:
            self._in_hook = False
            set_random_state(generators)
            sync.model.train(modes[0][1])
            for module, mode in modes:
                module.training = mode

    def _read_with(self, reader: Reader[Any], framework: str = "") -> None:
        """Makes `reader` the source of batches, and returns it to its place after a restart."""
        self._reader = reader
        if self._session.resume:
            self._session.resume.seek(reader, framework)

    def _rewound(self, reader: Reader[Batch]) -> Reader[Batch] | None:
        """Returns a reader of the same loader that is at the first undone step, if it can be."""
        session = self._session
        if not (session.resume and reader.loader.is_rewindable):
            return None
        rewound: Reader[Batch] = Reader(reader.loader)
        if not session.resume.rewind(rewound, session._lineage, session.version):
            return None
        session.repeats.note_return(rewound)
        return rewound

    def _is_untrained(self) -> bool:
        tensors = self._options.optimizers.tensors()
        return not self._has_stepped and all(tensor.grad is None for tensor in tensors)

    def _may_seek(self) -> bool:
        return self._position_was_read and self._is_untrained()

    def _check_for_second_seek(self, is_certain: bool) -> None:
        if self._position_was_read or not self._is_untrained():
            return
        problem = (
            "the loop passes over batches without training, although batches() has already "
            "skipped the data that was trained on. If the script skips it too, data is lost: "
            'pass resume="state"'
        )
        if is_certain:
            raise DilocoError(problem)
        logger.warning("%s", problem)
