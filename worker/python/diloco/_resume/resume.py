"""Keeps what a restart needs in the scratch directory, and reports what a restart got back.

The run gives a restarted worker the global model and its position, which is the number of tokens
that it has trained on. Everything else is saved here, in two kinds of file:

- `state-RANK.pt` has the optimiser's state, the local tensors and the modules' extra states.
- `data-RANK-at-POSITION.pt` has a place in the data. _data/marks.py describes these files.
"""

import contextlib
import functools
import os
import shutil
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Literal

import torch

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.private import private_file
from .._base.ranks import Ranks
from .._base.watchdog import notify
from .._data.marks import FORMAT, Marks, load_saved
from .._data.reader import Place, Reader
from .._data.seek import Outcome, seek
from .._model.entries import Entries
from .._model.extra_state import ExtraState
from .._model.finite import is_finite, is_poisoned
from .._model.optimizers import Optimizers
from .._model.tensors import Selection, listed_names
from . import format_1
from .local_state import LocalState
from .optimizer_state import OptimizerState
from .related_runs import RUN_DIGITS

Parts = bool | Literal["state", "data"]

_SMALL_BYTES = 1 << 20  # A smaller state is saved at every sync.
_BYTES_PER_SECOND = 200e6  # This speed is assumed until a save has been timed.
_PAUSE_FACTOR = 50  # Saving takes at most 2% of the time.
_OPTIMIZER, _LOCAL, _DATA = "the optimiser's state", "local tensors", "the place in the data"


def _has_local_tensors(directory: Path) -> bool:
    paths = [*directory.glob("state-*.pt"), *directory.glob("optimizer*.pt")]
    try:
        return any(torch.load(path, "cpu", weights_only=True, mmap=True)["local"] for path in paths)
    except Exception:  # A file that this release cannot read may have some.
        return True


class Resume:
    """Saves and restores one rank's own state. The session owns it.

    After joining, the session calls `restore`. The worker then calls `seek` with its reader, and
    `note_step` after each step. Before each update or checkpoint, the session calls `mark`, and
    `save` if `save_is_due`.

    Every rank makes the same calls. A failure to save or to load is only a warning, unless it
    loses trained weights.
    """

    def __init__(
        self,
        directory: Path,
        parts: Parts,
        selection: Selection,
        entries: Entries,
        optimizers: Optimizers,
        ranks: Ranks,
    ) -> None:
        self.reader: Reader[Any] | None = None  # This reader served the last step.
        self.has_lost_place = False  # It is final after the first step.
        self._directory = directory
        self._ranks = ranks
        self._optimizers = optimizers
        # A tensor that has an infinity from the start is taken for a mask, and may keep it.
        self._masks = {id(each) for each in optimizers.tensors() if not is_finite(each)}
        self._keeps_state = parts != "data"
        self._keeps_data = parts != "state"
        self._optimizer = OptimizerState(selection, optimizers, ranks)
        self._local = LocalState(selection, entries, self._optimizer.named(), ranks)
        self._is_sharded = self._optimizer.is_sharded or self._local.is_sharded
        self._extra = ExtraState(selection, ranks, self._is_sharded)
        self._state_path = directory / f"state-{ranks.rank if self._is_sharded else 0}.pt"
        self._old_state_path = format_1.state_path(directory, self._optimizer, ranks)
        self._finished_path = directory / "finished"
        # Replicas have equal states, so one for each machine is enough.
        self._writes = self._is_sharded or os.environ.get("LOCAL_RANK", str(ranks.rank)) == "0"
        self._marks = Marks(directory, ranks.rank, ranks.size)
        self._pending: Place | format_1.OldPlace | None = None  # The place to return to.
        self._position = 0  # The position of the restart. `report` resets it.
        self._restored: list[str] = []  # The report names these parts as restored.
        self._left_out: list[str] = []  # The report names these parts as not restored.
        self._outcome: Outcome | None = None  # The result of the last `seek`.
        self._where = ""  # The epoch and the batch that `seek` has reached.
        self._seeks = False
        self._has_stepped = False
        self._has_unused_state = False  # A saved state may exist that `restore` could not use.
        self._is_place_stale = False  # The saved place is earlier than the restart's position.
        self._saved_at = time.monotonic()
        self._save_seconds: float | None = None
        self._failed: set[str] = set()  # These kinds of failure have had their one warning.

    def restore(self, position: int, lineage: str, finished: bool) -> None:
        """Loads the saved state, and finds the place in the data that `seek` will return to."""
        # A finished run frees its scratch directory for another, but may also be extended.
        is_foreign = False
        with self._reported("read"):
            path = self._finished_path
            is_foreign = path.exists() and path.read_text()[:RUN_DIGITS] != lineage[:RUN_DIGITS]
        if any(self._ranks.collect(position == 0 or is_foreign)):
            self._clear()
        elif not finished:
            with self._reported("write"):
                self._finished_path.unlink(missing_ok=True)
        self._position = position
        if not self._keeps_state:
            self._left_out.append(f'{_OPTIMIZER} and {_LOCAL} (resume="data")')
        elif position:
            self._restore_state(position, finished)
        elif finished and self._local.trainable:
            self._warn(f"the run has finished without this worker; {self._untrained()}")
        if position and not finished and self._keeps_data:
            self._find_place(position)
        elif not self._keeps_data:
            self._left_out.append(f'{_DATA} (resume="state")')
        self._seeks = self._keeps_data and not finished

    def return_to_undone(self, lineage: str, version: int) -> None:
        """Makes `seek` go back to the steps that a rollback has undone, and the run passes over."""
        if not (self._position and self._seeks):
            return
        position = None
        with self._reported("read"):
            position = self._marks.drop_undone(lineage[:RUN_DIGITS], lineage, version)
        position = self._ranks.collect(position)[0]
        if position is not None:
            self._pending = None
            self._find_place(position)
            self._seeks = bool(position)  # Otherwise the data begins again with its first row.

    def rewind(self, reader: Reader[Any], lineage: str, version: int) -> bool:
        """Moves a new reader to the first undone step of a loop that has kept running.

        Only the ranks whose loaders can begin again call this. It returns whether it has succeeded.
        """
        outcome = Outcome("no place in the data was saved")
        if not self._keeps_data:
            return False
        with self._reported("read"):
            self._marks.drop_undone(lineage[:RUN_DIGITS], lineage, version)
            at, ranks, place = self._marks.newest(sys.maxsize) or (0, self._ranks.size, None)
            if place and ranks == self._ranks.size:
                with self._ranks.activity.excused():
                    outcome = seek(reader, place, self._ranks.rank)
            elif not at and "write" not in self._failed:
                outcome = Outcome()
        if outcome.refusal:
            self._warn(f"the batches of the undone steps are skipped, because {outcome.refusal}")
        elif self._ranks.leads:
            notify("the run has lost steps of this worker, which returns to their batches")
        for difference in outcome.differences:
            self._warn(f"the data does not continue exactly: {difference}", on_every_rank=True)
        return not outcome.refusal

    def seek(self, reader: Reader[Any], framework: str = "") -> None:
        """Returns the reader to the saved place. `framework` describes its data for format 1.

        A script may look at other batches first, so the last call before the first step counts.
        """
        if not (self._position and self._seeks):
            return
        with self._ranks.activity.excused():
            if isinstance(self._pending, Place):
                self._outcome = seek(reader, self._pending, self._ranks.rank)
            elif self._pending:
                self._outcome = format_1.seek(reader, self._pending, framework)
            else:
                self._outcome = Outcome("no place in the data was saved")
        self._where = f"epoch {reader.epoch}, batch {reader.used}"

    def leave_data_alone(self, reason: str, is_fault: bool = False) -> None:
        """Keeps `seek` from moving the reader. With `is_fault`, the report warns of that."""
        if is_fault and self._seeks:
            self._outcome = Outcome(reason)
        elif self._seeks:
            self._left_out.append(f"{_DATA} ({reason})")
        self._seeks = False

    def note_step(self, reader: Reader[Any] | None) -> None:
        """Records a step. The first step also prints the report of the restart."""
        if not self._has_stepped:
            self._has_stepped = True
            if self._outcome is None:
                self.leave_data_alone("the loop does not use batches()", bool(self._pending))
            self.report()
        if reader and self._keeps_data:
            reader.note_step()
            self.reader = reader

    def report(self) -> None:
        """Prints the one line that says what was restored, after any warnings about the data."""
        position, self._position = self._position, 0
        self._pending = None
        if position and self._outcome:
            self._report_data(self._outcome)
        if position and self._ranks.leads:
            restored = ", ".join(self._restored) or "only the global model"
            left_out = f"; not restored: {', '.join(self._left_out)}" if self._left_out else ""
            notify(f"resumed at {position} tokens with {restored}{left_out}")

    def _report_data(self, outcome: Outcome) -> None:
        self.has_lost_place = bool(outcome.refusal) or self._is_place_stale
        if outcome.refusal:
            self._left_out.append(_DATA)
            self._warn(
                f"the loader is not moved to where this worker stopped, because {outcome.refusal}, "
                "so the data may be repeated. If the script finds its own place, pass "
                'resume="state"',
                on_every_rank=True,
            )
        else:
            self._restored.append(f"{_DATA} ({self._where})")
        for difference in outcome.differences:
            self._warn(f"the data does not continue exactly: {difference}", on_every_rank=True)

    def mark(self, position: int, lineage: str, version: int) -> None:
        """Records the place in the data, since a restart may begin at any update or checkpoint."""
        place = self.reader.place() if self.reader else None
        if place:
            contents = functools.partial(self._marks.contents, place, lineage, version)
            self._write(self._marks.path(position), contents)
            with self._reported("write"):
                self._marks.prune(position)

    def save_is_due(self) -> bool:
        """Whether the state is small, or so much time has passed that a save costs little."""
        size = self._optimizer.nbytes() + self._local.nbytes()
        seconds = self._save_seconds or size / _BYTES_PER_SECOND
        return size < _SMALL_BYTES or time.monotonic() - self._saved_at > _PAUSE_FACTOR * seconds

    def save(self, position: int) -> None:
        """Writes the state file, unless training has diverged.

        A start that has made no step keeps the earlier file, which it may have failed to use.
        """
        begin = time.monotonic()
        saves = self._keeps_state and self._has_stepped and self._is_sound()
        extra = self._extra.states() if saves else []
        if saves and self._writes:
            if self._has_unused_state:
                self._keep_unused_state()
            self._write(self._state_path, lambda: self._state(position, extra))
            if self._state_path.exists():
                with self._reported("write"):
                    self._old_state_path.unlink(missing_ok=True)
        self._saved_at = time.monotonic()
        self._save_seconds = self._saved_at - begin

    def _is_sound(self) -> bool:
        """Whether training is finite on all ranks. The bridge checks only a sync's fragments."""
        states = [member.state for member in self._optimizer.members]
        # An infinity in the state may be a bound. One that does harm reaches the weights.
        is_sound = is_finite(states, allow_infinity=True) and all(
            is_finite(each, allow_infinity=id(each) in self._masks)
            for each in self._optimizers.tensors()
        )
        if not self._ranks.any(not is_sound or self._local.has_new_nan()):
            return True
        if "check" not in self._failed:
            self._failed.add("check")
            self._warn(
                f"the weights or {_OPTIMIZER} are not finite, so a restart will use the last "
                "state that was; check the data and the learning rate"
            )
        return False

    def _keep_unused_state(self) -> None:
        """Renames a state file that may hold local tensors, because the run has no copy of them."""
        self._has_unused_state = False
        if self._state_path.exists() and _has_local_tensors(self._directory):
            kept = self._directory / f"unused-{uuid.uuid4().hex[:8]}-{self._state_path.name}"
            with self._reported("write"):
                self._state_path.rename(kept)
                self._warn(f"the state that was not restored is kept as {kept}", on_every_rank=True)

    def note_finish(self, lineage: str) -> None:
        """Records that the run has finished, so that another run may use the directory."""
        if self._directory.exists():
            with self._reported("write"):
                private_file(self._finished_path).write_text(lineage)

    def _clear(self) -> None:
        """Makes room for a new start. Local tensors are set aside, as the run has no copy."""
        names = self._ranks.collect(_has_local_tensors(self._directory) and uuid.uuid4().hex[:8])
        problem = ""
        if name := next(filter(None, names), None):
            problem = self._set_aside(self._directory.with_suffix(f".old-{name}"))
        else:
            shutil.rmtree(self._directory, ignore_errors=True)
        # No rank writes before all have finished clearing.
        if problem := max(self._ranks.collect(problem)):
            raise DilocoError(problem)

    def _set_aside(self, kept: Path) -> str:
        """Renames the directory to `kept`, and returns what went wrong, if anything."""
        try:
            self._directory.rename(kept)
        except FileNotFoundError:
            return ""  # Another rank has moved it, or this machine has none.
        except OSError as error:
            return (
                f"{self._directory} holds {_LOCAL} of an earlier start, and cannot be renamed "
                f"({error}); move it away, or pass another scratch="
            )
        untrained = f", so {self._untrained()}" if self._local.trainable else ""
        self._warn(
            f"the saved {_LOCAL} are from another run or an earlier start{untrained}. They have "
            f"been moved to {kept}. To get them back, load the entry "
            f'["local"][NAME]["values"] of torch.load("{kept / self._state_path.name}") into each '
            "tensor before the `with` block; otherwise delete that directory",
            on_every_rank=True,
        )
        return ""

    def _state(self, position: int, extra: object) -> dict[str, Any]:
        return {
            "format": FORMAT,
            "position": position,
            "shards": self._shards(),
            "optimizers": self._optimizer.state(),
            "local": self._local.state(),
            "extra_by_rank": extra,
            "is_checked": True,  # Earlier releases saved states that were not finite.
        }

    def _shards(self) -> int:
        return self._ranks.size if self._is_sharded else 1

    def _read_state(self) -> dict[str, Any] | None:
        if self._state_path.exists():
            return load_saved(self._state_path)
        return format_1.read_state(self._old_state_path, self._optimizer, self._shards())

    def _restore_state(self, position: int, finished: bool) -> None:
        """Loads the optimiser's state and the local tensors, if all ranks have the same save."""
        if not all(self._ranks.collect(self._optimizer.is_unused())):
            self._left_out.append(
                f"{_OPTIMIZER} and {_LOCAL} (the script has loaded or stepped the optimiser)"
            )
            return
        saved = None
        with self._reported("read"):
            saved = self._read_state()
        if saved and not saved.get("is_checked") and is_poisoned(saved["optimizers"]):
            self._warn(f"{self._state_path} is not finite, so it is not used", self._is_sharded)
            saved = None
        found = self._ranks.collect(saved and (saved["shards"], saved["position"]))
        if not saved or len(set(found)) > 1 or saved["shards"] != self._shards():
            self._has_unused_state = True
            self._report_missing_state(found[0][0] if found[0] else None, finished)
            return
        problems: list[str] = []
        if not finished:
            problems = self._restore_optimizer(saved)
        names, lost = self._local.restore(saved["local"])
        unset = self._ranks.collect(self._extra.restore(saved.get("extra_by_rank", [{}])))
        lost += sorted(set().union(*unset))
        if names:
            self._restored.append(f"{_LOCAL} ({listed_names(names)})")
        if lost:
            self._left_out.append(f"some {_LOCAL}")
        if saved["position"] is None and not finished:
            problems.append(
                "an earlier release saved the optimiser's state without names or options, so it "
                "is matched by position; that is right only if the optimiser is built as before"
            )
        elif saved["position"] != position and not finished:
            problems.append(
                f"{_OPTIMIZER} and {_LOCAL} were saved at {saved['position']} tokens, but the "
                f"worker continues at {position}"
            )
        for problem in problems + lost:
            self._warn(problem, on_every_rank=self._is_sharded)

    def _restore_optimizer(self, saved: dict[str, Any]) -> list[str]:
        """Loads the state of each parameter that fits on all ranks, and returns the problems."""
        own_misfits = None  # It stays None if this rank cannot read its state.
        with self._reported("read"):
            own_misfits = self._optimizer.misfits(saved["optimizers"])
        reports = self._ranks.collect(own_misfits)
        is_warm = False
        problems: list[str] = []
        if None not in reports:
            misfits = {name: why for each in reports for name, why in (each or {}).items()}
            with self._reported("read"):
                is_warm, problems = self._optimizer.restore(saved["optimizers"], misfits)
        if is_warm:
            self._restored.append(_OPTIMIZER)
        else:
            self._left_out.append(_OPTIMIZER)
        return problems

    def _report_missing_state(self, shards: int | None, finished: bool) -> None:
        self._left_out.append(f"{_OPTIMIZER} and {_LOCAL}")
        if shards is None:
            cause = f"{self._directory} has no usable state"
        elif shards != self._shards():
            cause = f"the number of ranks that share it changed from {shards} to {self._shards()}"
        else:
            cause = "the ranks do not all have the same save"
        if trained := sorted(set().union(*self._ranks.collect(self._local.trainable))):
            raise DilocoError(
                f"the training of {listed_names(trained)} (exclude=) would be lost, because "
                f"{cause}. Start with the earlier scratch directory and ranks, or pass "
                'resume="data" to continue with the script\'s values'
            )
        if not finished:
            self._warn(f"the optimiser starts without its state, because {cause}")

    def _untrained(self) -> str:
        return f"{listed_names(self._local.trainable)} (exclude=) keep the script's values"

    def _find_place(self, position: int) -> None:
        """Chooses the mark to return to. After a change in the ranks, all use that of rank 0."""
        own: tuple[int, int, Place | format_1.OldPlace] | None = None
        with self._reported("read"):
            self._marks.prune(position)
            own = self._marks.newest(position)
            if own is None:
                own = format_1.newest_place(self._directory, self._ranks, position)
        first = self._ranks.collect(own if self._ranks.leads else None)[0]
        if first is None:
            return
        at, ranks, place = first
        if ranks != self._ranks.size:
            self._pending = place
        elif own and own[:2] == (at, ranks):
            self._pending = own[2]
        if at != position:
            self._is_place_stale = True
            self._warn(
                f"{_DATA} was saved at {at} tokens, but the worker continues at {position}, so "
                "the data in between may be repeated"
            )

    def _warn(self, text: str, on_every_rank: bool = False) -> None:
        if on_every_rank or self._ranks.leads:
            logger.warning("%s", text)

    def _write(self, path: Path, contents: Callable[[], object]) -> None:
        partial = path.with_name(f".{path.name}.{self._ranks.rank}")
        with self._reported("write"):
            private_file(partial)
            try:
                torch.save(contents(), partial)
                partial.replace(path)
            finally:
                partial.unlink(missing_ok=True)

    @contextlib.contextmanager
    def _reported(self, verb: str) -> Iterator[None]:
        """Turns any failure in the block into a warning, which is given once for each verb."""
        try:
            yield
        except Exception as error:  # An optimiser's state may hold anything.
            if verb not in self._failed:
                logger.warning(
                    "cannot %s the state for restarts in %s; training continues without it "
                    "(resume=False turns it off): %s",
                    verb,
                    self._directory,
                    error,
                )
            self._failed.add(verb)
