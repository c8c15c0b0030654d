"""The session, which connects one worker's ranks to the run between two training steps.

`Worker` and train/site.py each drive a `Session`. The session does not talk to the coordinator. Its
child process, the bridge, does that, and decides when to sync. After each step, the session makes
one exchange:

1. Rank 0, the leader, reports the step to its bridge.
2. The bridge may ask to read or write ranges of the model, or to show a version to the hooks.
   The leader passes each request on as an `Order`, and all ranks carry it out together.
3. The bridge grants the next step, or ends the session.

Joining and leaving are exchanges too. bridge/README.md lists the messages.
"""

import contextlib
import math
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import torch

from .._base.bridge import Bridge, Message
from .._base.errors import Cause, DilocoError
from .._base.hosts import placement
from .._base.invitations import with_own_token
from .._base.log import logger
from .._base.ranks import Order, Ranks, group_timeout
from .._base.retry import withdraw_retry
from .._base.streams import Streams
from .._base.watchdog import Watchdog
from .._data.repeats import Repeats
from .._export import model_settings
from .._model.entries import Entries
from .._model.frozen import Checksums, frozen_checksums, refused_among, table_checksums
from .._model.legacy import LegacySelected
from .._model.mapping import check_mapping
from .._model.parameters import Parameters
from .._model.replicas import TIE_ADVICE
from .._model.select import Selected
from .._model.shards import overwrite
from .._model.tensors import listed_names, reshard
from .._resume.related_runs import state_directory
from .._resume.resume import Resume
from .drift import Drift
from .figures import Figures
from .flatten import Flattener
from .session_options import Options
from .tokens import Tokens
from .trained_tensors import Membership

_TINY_LOSS = 1e-30  # This stands for a loss of 0, which the run would take for a missing loss.


@dataclass(frozen=True)
class Site:
    """The worker's name, directory and schedule, which the bridge sends with each version."""

    name: str = ""
    scratch: str = ""
    length: int = 1  # The steps that the whole schedule takes at this round's pace.
    warmup: float = 0.0  # The share of a restarted schedule that should warm up; 0 in the first.
    run_step: int = 0  # The steps of the rounds so far, which all sites count alike.
    run_share: float = 0.0  # The share of the run's tokens that the global model has seen.
    fragments: int = 1
    stride: int = 1  # The versions of one round, where a hook's `every` counts rounds.


class Session:
    """One worker's part in a run, from joining to leaving.

    The owner calls `join`, then `step` after each optimiser step while `running` is true, then
    `leave`, and finally `close`. Every rank makes these calls at the same points.
    """

    def __init__(self, options: Options) -> None:
        self.progress = 0.0
        self.position = 0
        self.running = False
        self.finished = False
        self.left_idle = False
        self.flattened: tuple[str, ...] = ()
        self.version = 0
        self.site = Site()
        self.figures = Figures()
        self.repeats = Repeats()
        self.streams = Streams(options.model)
        # Given the version before, it returns what is to run on the new global model, if anything.
        self.hooks_for: Callable[[int, bool], Callable[[], None] | None] = lambda *_: None
        self.drift: Drift | None = None  # Only the leader has one.
        self.resume: Resume | None = None
        self.entries: Entries | None = None
        self._options = options
        self._ranks: Ranks | None = None
        self._bridge: Bridge | None = None
        self._watchdog: Watchdog | None = None
        self._joined = False
        self.stopping = False
        self._lineage = ""
        self._is_new_lineage = False
        self._stepped_on = "", 0  # The lineage and the version of the last step.
        self._reached = 0  # The position after the last step.
        self._was_saved = False  # This exchange has saved the state for a restart.
        self._hooks: Callable[[], None] | None = None
        self._is_final = False  # The hooks are those of the run's last version.
        self._is_in_callback = False  # A hook or a task runs. It stays set if that raises.
        self._batch_tokens = 0
        self.may_exceed_batch = False  # Otherwise the first step with more tokens warns.
        self._has_stepped = False
        self._is_open = False  # The ranks have found their shards, and wait for transfers.

    def join(self) -> None:
        """Joins the run, loads the global model and restores what a restart needs."""
        ranks = self._ranks = Ranks()
        ranks.activity.is_stopping = self.stopping
        withdraw_retry()
        self.repeats.prints = ranks.leads
        self.streams.synchronize()
        with torch.inference_mode(False):
            self._options.check(ranks)
            self._select(ranks, Selected)
            self._introduce(ranks)
            self._joined = True
            selection = self._selected.selection
            self.entries = Entries(selection, ranks)
            self.flattened = tuple(self._flattener.names[ranks.collect(self._flattener.rule)[0]])
            if ranks.leads:
                self._flattener.report()
            parts, optimizers = self._options.resume, self._options.optimizers
            if parts and (self.running or self.finished) and self.site.scratch:
                directory = state_directory(Path(self.site.scratch), self._lineage, self.position)
                self.resume = Resume(directory, parts, selection, self.entries, optimizers, ranks)
                with ranks.activity.excused():
                    self.resume.restore(self.position, self._lineage, self.finished)
                self.resume.return_to_undone(self._lineage, self.version)
                self.entries.check()  # A tensor that has been restored must be saved again.
                if self.finished:
                    self.resume.note_finish(self._lineage)
                    self.resume.report()
        self.streams.synchronize()

    def step(self, losses: list[float], tokens: list[int], lr: float) -> None:
        """Reports one step, serves any sync, and returns when the next step may begin."""
        # The losses include those of any batches that a GradScaler has skipped.
        losses = list(filter(math.isfinite, losses)) or losses
        self._has_stepped = True
        self._stepped_on = self._lineage, self.version
        # Summed over the ranks, the two flags count the ranks that log tokens and that stop.
        flags = [1 if tokens else 0, 1 if self.stopping else 0]
        own = [sum(losses), len(losses), sum(tokens), *flags, *self.figures.take_validation()]
        loss_sum, loss_count, token_sum, loggers, stopping, *validation = self.ranks.sum(own)
        if stopping and not self.stopping:
            self.stop()
        loss = (loss_sum / loss_count or _TINY_LOSS) if loss_count else 0.0
        # The coordinator refuses an update without tokens.
        counted = self._batch_tokens
        if loggers and self.ranks.leads:
            counted = max(1, round(token_sum * self._tokens.share(loggers)))
        if self._bridge and counted > self._batch_tokens and not self.may_exceed_batch:
            self.may_exceed_batch = True
            logger.warning(
                "a step has %d tokens, but the run counts at most train.batch_tokens (%d) a step; "
                "set it to the largest batch",
                counted,
                self._batch_tokens,
            )
        report = {"loss": loss if math.isfinite(loss) else None, "tokens": counted, "lr": lr}
        figures = self._figures(*validation)
        self._exchange(report | figures | {"data_repeats": self.repeats.cause})

    def take_new_lineage(self) -> bool:
        """Whether a restore, rollback or fork has come since the last call, and steps follow."""
        is_new, self._is_new_lineage = self._is_new_lineage, False
        return is_new and self.running

    def check_mapping(self, when: str) -> None:
        self.streams.synchronize()
        reshard(self._options.model)
        self.ranks.agree(lambda: check_mapping(self._selected.selection, when))

    def show_final(self, hooks: Callable[[], None]) -> None:
        """Runs hooks without the bridge, on a model that already holds the final version."""
        with torch.inference_mode(False):
            self._parameters.refresh()
            # No step follows, so the device has the room of the gradients.
            kept = [shard.values.clone() for shard in self._parameters.shards]
            hooks()
            self.streams.synchronize()
            self._parameters.refresh()
            for shard, values in zip(self._parameters.shards, kept, strict=True):
                overwrite(shard.values, values)

    @property
    def _parameters(self) -> Parameters:
        return self._selected.synced

    @property
    def ranks(self) -> Ranks:
        assert self._ranks
        return self._ranks

    def poll(self) -> None:
        """Notices between steps that the bridge has gone. Several ranks meet only at a step."""
        if self.ranks.size == 1 and self._bridge and self._bridge.exited:
            self.leave()

    def leave(self) -> None:
        """Asks the bridge to submit the remaining steps, and serves it until it ends."""
        while self.running:
            self._exchange({"leave": True} | self._figures(*self.figures.take_validation()))

    def stop(self) -> None:
        """Asks the bridge to drain. A signal handler or any thread may call this."""
        self.stopping = True
        if self._ranks:
            self._ranks.activity.is_stopping = True
        bridge = self._bridge  # Another thread may reset the attribute.
        if bridge and self.ranks.leads:
            bridge.drain()

    def request_checkpoint(self) -> None:
        bridge = self._bridge
        if bridge and self.ranks.leads:
            bridge.request_checkpoint()

    def close(self) -> None:
        self.running = False
        if self.resume:
            self.resume.report()
        self.drift = self.resume = None
        self._close_bridge()
        if self._ranks:
            self._ranks.close()

    def _figures(self, loss_sum: float, tokens: float, loggers: float) -> Message:
        share = self._tokens.share(loggers) if self.ranks.leads else 1
        return self.figures.take_message(self.version, loss_sum * share, tokens * share)

    def _select(self, ranks: Ranks, kind: type[Selected]) -> None:
        """Finds the run's tensors, and raises on every rank if the model is unusable on any."""
        options = self._options
        self._selected = kind(options.model, options.exclude, options.shards, ranks)
        selection = self._selected.selection
        self._membership = Membership(selection, options.optimizers, leads=ranks.leads)
        ranks.agree(self._membership.check)
        self._tokens = Tokens(options.data_parallel, selection, self._parameters, ranks)
        self._flattener = Flattener(self._selected, ranks, options.flatten, options.hidden)
        if options.tasks:
            options.tasks.attach(selection, ranks)

    def _introduce(self, ranks: Ranks) -> None:
        """Sends the settings and the tensor list, and retries after refusals that it can mend."""
        settings = dict(self._options.settings)
        frozen = frozen_checksums(self._selected.frozen)
        tables = table_checksums(self._selected.selection, ranks)
        mismatch = None  # The coordinator's first refusal of the tensor list.
        place = placement(ranks) | {"group_timeout": group_timeout()}
        chat = model_settings.chat_settings(self._options.tokenizer)
        configured = ranks.share(model_settings.model_settings(self._selected.selection) | chat)
        adds_end_tokens = False
        while True:
            settings["hidden"] = self._flattener.names
            if ranks.leads:
                self.drift = Drift(self._selected, self._options.optimizers)
            checksums = frozen | tables | model_settings.setting_checksums(configured)
            tensors = _describe(self._parameters, checksums)
            try:
                self._exchange({**settings, **place, **tensors})
                break
            except DilocoError as refusal:
                self._close_bridge()
                if self._options.tasks:  # These attempts are all for a user's own model.
                    raise
                cause = refusal._cause
                if cause in (Cause.TENSORS_DIFFER, Cause.EXTRA_TENSORS):
                    if mismatch:
                        raise mismatch from None
                    mismatch = refusal
                    if ranks.size > 1 and cause == Cause.EXTRA_TENSORS:
                        mismatch = DilocoError(f"{refusal}\n{TIE_ADVICE}")
                    self._select(ranks, LegacySelected)
                    if _describe(self._parameters, checksums) == tensors:
                        raise mismatch from None
                elif different := refused_among(refusal, configured):
                    if adds_end_tokens or model_settings.END_TOKENS not in different:
                        raise model_settings.settings_error(different, configured) from None
                    adds_end_tokens = True
                    model_settings.admit_added_end_tokens(configured)
                elif different := refused_among(refusal, tables):
                    raise DilocoError(
                        f"the integers in {listed_names(different)} are not those that "
                        "save_initial saw, which exports have. Seed them if they are random, or "
                        "name them in exclude="
                    ) from None
                elif cause != Cause.OTHER_RUN:  # After OTHER_RUN, the bridge has a new scratch.
                    raise  # A rank may be gone, so the others must not meet again.
        if adds_end_tokens and ranks.leads:
            ends = configured[model_settings.END_TOKENS]["value"]
            logger.warning("exports lack an end token; generate with eos_token_id=%s", ends)

    def _close_bridge(self) -> None:
        if self._watchdog:
            self._watchdog.close()
        bridge, self._bridge = self._bridge, None
        if bridge:
            self.ranks.failure = None
            bridge.close(self.ranks.is_broken)

    def _exchange(self, message: Message) -> None:
        """Sends `message` to the bridge, and serves it until it grants a step or ends."""
        if torch.is_inference_mode_enabled():
            with torch.inference_mode(False):
                return self._exchange(message)
        ranks = self.ranks
        self.running = self._was_saved = self._is_open = False
        take_part = self._lead if ranks.leads else self._follow
        order, first, second = take_part(ranks, message)
        if order == Order.STEP:
            self.running = True
            self.progress, self.position = first, int(second)
            self._selected.replicas.note_start()
        else:
            self._end(ranks, order, has_finished=bool(first), position=int(second))

    def _end(self, ranks: Ranks, order: Order, has_finished: bool, position: int) -> None:
        """Saves the last state for a restart, once the bridge has ended."""
        if self._watchdog:
            self._watchdog.close()
        ranks.limit_waits()
        self.left_idle = order == Order.END_IDLE
        if has_finished:
            self.finished, self.progress = True, 1.0
        if self.entries and self._has_stepped:
            reshard(self._options.model)
            if self.entries.check(in_full=True):  # The last save lacks a newly local tensor.
                self._was_saved = False
        if self.resume and not self._was_saved:
            self._mark(position, saves=True)
        if self.resume and self.finished:
            self.resume.note_finish(self._lineage)
        if self.resume:  # A launcher may kill the ranks that still save once the first has exited.
            ranks.most(0)

    def _lead(self, ranks: Ranks, message: Message) -> tuple[Order, float, float]:
        """Makes rank 0's side of an exchange, and returns the last order with its numbers."""
        try:
            request = self._serve_transfers(ranks, message)
        except DilocoError as error:
            # The followers take no orders during a hook, so they learn of it when the group closes.
            if not self._is_in_callback:
                with contextlib.suppress(DilocoError):  # A rank may be gone.
                    ranks.order(Order.FAIL)
                    ranks.share(error)
            raise
        if request["op"] == "step":
            self._batch_tokens = request["tokens"]
            outcome = Order.STEP, request["progress"], request["position"]
        else:
            end = Order.END_IDLE if request.get("idle") else Order.END
            outcome = end, request["finished"], self._reached
        ranks.order(*outcome)
        return outcome

    def _serve_transfers(self, ranks: Ranks, message: Message) -> Message:
        """Sends `message`, and returns the first request that is not a transfer."""
        bridge = self._bridge or self._start_bridge()
        drift, watchdog = self.drift, self._watchdog
        assert drift and watchdog
        if "lr" in message:
            drift.check_step()
        self._reached = self.position + message.get("tokens", 0)
        watchdog.begin(waiting=True)
        bridge.send(message)
        lent = False  # The bridge has read or written the model in this exchange.
        written = False
        is_settled = False  # No later read of this exchange is a place to restart from.
        while (request := bridge.receive())["op"] not in ("step", "end"):
            if request["op"] == "meet":
                ranks.order(Order.MEET)
                self._meet(ranks, request | {"host": message["host"]})
                bridge.send({})
                continue
            if request["op"] == "version":
                is_settled = True  # The reads that follow are for the hooks.
                ranks.order(Order.VERSION)
                self._note_version(ranks.share(request))
                bridge.send({"show": self._hooks is not None})
                continue
            if request["op"] == "show":
                self._is_open = False
                ranks.order(Order.SHOW)
                watchdog.begin(waiting=False)
                bridge.send(self._show(ranks))
                watchdog.begin(waiting=True)
                continue
            if request["op"] in ("start", "train", "evaluate"):
                data = bridge.receive_bytes(request.get("bytes", 0))
                ranks.order(Order.TASK)
                watchdog.begin(waiting=False)
                bridge.send(self._run_task(*ranks.share((request, data))))
                watchdog.begin(waiting=True)
                continue
            if not lent:
                self.streams.synchronize()
                self._open(ranks)
                drift.lend()
            # A restart continues from an update or a checkpoint, not from the end of an overlap.
            if self.resume and not is_settled and request["op"] == "read":
                is_settled = self._reads_weights(request)
                saves = is_settled and self.resume.save_is_due()
                ranks.order(Order.MARK, self._reached, saves)
                self._mark(self._reached, saves)
            lent = True
            if request["op"] == "write":
                written = True
            self._open(ranks)
            ranks.order(Order.TRANSFER)
            self._transfer(ranks, request)
        if lent:
            drift.take_back(written)
            self.streams.synchronize()
        watchdog.begin(waiting=False)
        return request

    def _run_task(self, request: Message, data: bytearray) -> Message:
        assert self._options.tasks
        self._is_open, self._is_in_callback = False, True
        reply = self._options.tasks.run(request, data)
        self._is_in_callback = False
        return reply

    def _reads_weights(self, request: Message) -> bool:
        """Whether a read is for an update or a checkpoint. A merge reads only buffers."""
        tensors = self._parameters.catalog.tensors
        return any(tensors[name].kind != "buffer" for own in request["slices"] for name, *_ in own)

    def _meet(self, ranks: Ranks, message: Message) -> None:
        """Starts the other ranks' bridges. The leader's message says where its own listens."""
        hello = message | ranks.share(message)

        def start() -> None:
            if not ranks.leads:
                # The leader's bridge relays every share, so only it uses all of its CPUs.
                sharers = {"DILOCO_CPU_SHARERS": str(message["cpu_sharers"])}
                self._bridge = Bridge(sharers, ranks.activity, ranks.rank)
                self._bridge.send(hello)

        ranks.agree(start)
        assert self._bridge
        ranks.failure = self._bridge.failure

    def _transfer(self, ranks: Ranks, given: Message | None) -> None:
        """Copies values between the model and this rank's window, as the bridges have asked.

        The leader has already received its request, which is `given`. Any other rank receives its
        own here.
        """
        bridge, device = self._bridge, self._parameters.device
        assert bridge
        request: Message = {}
        with contextlib.suppress(DilocoError):
            request = given or bridge.receive()
        # No rank enters a collective of the default group unless all have heard from their bridges.
        if ranks.any("slices" not in request):
            return  # A bridge has ended, so the leader's ends too and says why.
        operation, slices = request["op"], request["slices"]
        self._flattener.rule = request["flatten"]
        parameters, tasks = self._parameters, self._options.tasks
        if tasks and request.get("buffer", "local") != "local":
            parameters = tasks.moments(request["buffer"])
        bridge.pin(device)
        window = bridge.window[: sum(count for _, _, _, count in slices[ranks.rank])]
        if operation == "write":
            parameters.write(slices, window.to(device), request.get("keep"))
        elif operation == "put_update":
            self._flattener.put(slices, request["roots"], window.to(device))
        else:
            values = window if device.type == "cpu" else torch.empty_like(window, device=device)
            if operation == "read":
                parameters.read(slices, values)
            else:
                self._flattener.get(slices, request["roots"], values)
            window.copy_(values)
        bridge.send({})

    def _open(self, ranks: Ranks) -> None:
        """Has every rank check its model and find its shards, which a step or a hook may move."""

        def prepare() -> None:
            reshard(self._options.model)
            if self._joined:
                self._membership.check()
            self._parameters.refresh()

        if ranks.leads:
            if self._is_open:
                return
            ranks.order(Order.OPEN)
        ranks.agree(prepare)
        if self._has_stepped:
            self._selected.replicas.check_trained_alike()
        if self.entries:
            self.entries.check()
        self._is_open = True

    def _note_version(self, request: Message) -> None:
        """Records a new version of the global model, and finds the hooks that are due."""
        before, self.version = self.version, request["version"]
        self._is_new_lineage |= self._joined and request["lineage"] != self._lineage
        self._lineage, self.site = request["lineage"], Site(**request["site"])
        if self._joined:
            self._hooks = self.hooks_for(before, request["finished"])
            self._is_final = request["finished"]
        else:
            self.position = request["position"]

    def _show(self, ranks: Ranks) -> Message:
        """Runs the due hooks on the global model, and returns the figures that they logged."""
        ranks.activity.has_final_model = self._is_final
        if self._hooks:
            self._is_in_callback = True
            with ranks.activity.excused():
                self._hooks()
            self.streams.synchronize()
            self._is_in_callback = False
        sums = ranks.sum(self.figures.take_validation())  # Another rank may still be saving.
        ranks.activity.has_final_model = False
        return self._figures(*sums)

    def _start_bridge(self) -> Bridge:
        rank = 0 if self.ranks.size > 1 else None
        environment = with_own_token(self._options.environment, self._options.settings)
        bridge = self._bridge = Bridge(environment, self.ranks.activity, rank)
        if self.stopping:
            bridge.drain()
        self._watchdog = Watchdog(lambda: bridge.status)
        return bridge

    def _mark(self, position: int, saves: bool) -> None:
        """Records the place in the data, and with `saves` the other state for a restart."""
        assert self.resume
        self.resume.mark(position, *self._stepped_on)
        if saves:
            reshard(self._options.model)
            with self.ranks.activity.excused():
                self.resume.save(position)
            self._was_saved = True

    def _follow(self, ranks: Ranks, message: Message) -> tuple[Order, float, float]:
        """Makes another rank's side of an exchange, by carrying out the leader's orders."""
        lent = False
        while True:
            order, first, second = ranks.next_order()
            if order == Order.FAIL:
                raise ranks.share(DilocoError())
            if order in (Order.STEP, Order.END, Order.END_IDLE):
                if lent:
                    self.streams.synchronize()
                return order, first, second
            if not lent:
                lent = True
                self.streams.synchronize()
            if order == Order.MARK:
                self._mark(int(first), bool(second))
            elif order == Order.VERSION:
                self._note_version(ranks.share({}))
            elif order == Order.SHOW:
                self._show(ranks)
            elif order == Order.TASK:
                self._run_task(*ranks.share((message, bytearray())))
            else:
                with contextlib.suppress(DilocoError):  # The leader raises too, and orders FAIL.
                    if order == Order.MEET:
                        self._meet(ranks, message)
                    elif order == Order.OPEN:
                        self._open(ranks)
                    else:
                        self._transfer(ranks, None)


def _describe(parameters: Parameters, checksums: Checksums) -> Message:
    """Returns the tensor list for joining. The checksums travel as its last entry."""
    wholes = parameters.catalog.tensors
    tensors: list[object] = [(name, whole.shape, whole.kind) for name, whole in wholes.items()]
    return {
        "tensors": [*tensors, checksums] if checksums else tensors,
        "dtypes": {name: str(whole.dtype) for name, whole in wholes.items()},
    }
