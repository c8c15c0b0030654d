"""Watches how the weights move, to notice what would spoil an update or undo a sync.

Typical faults are a checkpoint that is loaded after joining, an optimiser that trains another
model, and one that keeps its own copy of the weights.

Samples are taken before and after every step, and stay on their device until a sync. A gap is the
time between two steps. Many correct loops change weights there, for example by clipping them, so
only a change that is rare, broad and large is suspected of being an overwrite. It is certain to be
one if it comes before the first step, replaces most of the values or brings earlier ones back.
"""

from dataclasses import dataclass, field
from typing import TypeVar

import numpy as np
import torch

from .._base.errors import DilocoError
from .._base.log import logger
from .._model.optimizers import Optimizers
from .._model.samples import Values, on_host, sample
from .._model.select import Selected
from .._model.tensors import Slot, has_values, listed, local_part

T = TypeVar("T")

_FIRST_STEPS = 4
_WATCHED_AT_FIRST = 256
_WATCHED = 4  # Each costs two small kernels a step.
_HABIT = 3  # A loop that changes a tensor in this many gaps does so on purpose.
_MOST_SAMPLES = 128
_MOST_REMEMBERED = 1 << 16


@dataclass(eq=False)
class _Track:
    """The samples of one watched parameter, and what they have shown so far."""

    slot: Slot
    tensor: torch.Tensor
    is_master: bool = False  # The tensor is part of the slot's master weights.
    # One from the last sync, and then one from before and one from after each step.
    samples: list[torch.Tensor] = field(default_factory=list)
    start: Values = field(default_factory=lambda: np.zeros(0))  # The values after the last sync.
    own: Values = field(default_factory=lambda: np.zeros(0))  # The values before it.
    last_step: Values | None = None
    trained: Values | float = 0.0  # The sum of the steps since the last sync.
    trained_before: float = 0.0  # The norm of that sum in the interval before.
    jump: float = 0.0  # The largest broad change in a gap since the last sync.
    was_replaced: bool = False  # That change was no mere noise.
    seen: set[int] = field(default_factory=set)  # Hashes of the values after earlier steps.
    steps: int = 0
    changed_gaps: int = 0
    moved: bool = False

    def digest(self) -> None:
        """Replaces the samples by their statistics."""
        rows = on_host(self.samples)
        del self.samples[:-1]
        self.own = rows[-1]
        if len(rows) == 1:
            return
        changes = rows[1:] - rows[:-1]
        gaps = changes[0::2]
        self.trained = self.trained + changes[1::2].sum(0)
        self.moved = self.moved or bool(changes.any())
        if len(rows) > 3:
            # An optimiser with master weights may write them back in the gap.
            step = rows[-1] - rows[-3]
            self.last_step = step if step.any() else rows[-3] - rows[-4]
        if len(self.seen) > _MOST_REMEMBERED:
            self.seen.clear()
        self.seen.update(map(hash, map(np.ndarray.tobytes, rows[0::2])))
        if gaps.any():
            self._judge(gaps, rows[1::2])
        self.steps += (len(rows) - 1) // 2

    def _judge(self, gaps: Values, results: Values) -> None:
        self.changed_gaps += int(gaps.any(1).sum())
        # Pruning, scaling and rounding keep what has been learnt.
        gaps = np.where(results == 0, 0, gaps)
        norms = np.linalg.norm(results, axis=1)
        along = np.abs((gaps * results.conj()).sum(1)) / norms
        sizes = np.sqrt(np.linalg.norm(gaps, axis=1) ** 2 - along**2)
        broad = ((gaps != 0).mean(1) > 0.5) & (sizes > torch.finfo(self.tensor.dtype).eps * norms)
        self.jump = max(self.jump, float(np.where(broad, sizes, 0).max()))
        certain = (sizes > norms / 2) | [hash(row.tobytes()) in self.seen for row in results]
        certain[0] |= self.steps == 0
        self.was_replaced = self.was_replaced or bool((broad & certain).any())

    def is_overwritten(self) -> bool:
        training = max(_norm(self.trained), self.trained_before)
        return self.jump > training and self.changed_gaps < _HABIT

    def restart(self) -> None:
        self.samples = [sample(self.tensor)]
        self.start = on_host(self.samples)[0]


class Drift:
    """Follows a few parameters on rank 0, and warns or raises if they move as they should not.

    The worker calls `before_step` and `after_step` around each step. The session calls `check_step`
    before it reports the step, `lend` before the bridge touches the model, and `take_back`
    afterwards.
    """

    def __init__(self, selected: Selected, optimizers: Optimizers) -> None:
        self._optimizers = optimizers
        stepped = set(map(id, optimizers.last_tensors()))
        tensors = [
            (slot, shard.values, True)
            for shard, slot in zip(selected.synced.shards, selected.synced.owners, strict=True)
            if shard.master and shard.values.numel()
        ] or [
            (slot, slot.held, False)
            for slot in selected.selection.synced
            if slot.kind != "buffer" and has_values(slot.held) and local_part(slot.held).numel()
            if vars(slot.owner).get("max_norm") is None  # Its forward pass rescales rows.
        ]
        # Another optimiser's steps would look like changes in a gap.
        own = [(slot, t, master) for slot, t, master in tensors if master or id(t) in stepped]
        self._owns = bool(own)
        self._tracks = [_Track(*each) for each in _spread(own or tensors, _WATCHED_AT_FIRST)]
        self._steps = 0
        self._saw_gradient = False
        self._saw_rate = False
        self._after_sync = False
        self._copies: list[tuple[_Track, str, Values]] = []  # States that looked like weights.
        self._warned: set[str] = set()
        for track in self._tracks:
            track.restart()

    def before_step(self) -> None:
        self._sample()

    def after_step(self) -> None:
        self._sample()
        self._steps += 1
        if not self._saw_gradient:
            self._saw_gradient = any(each.grad is not None for each in self._optimizers.tensors())
        self._saw_rate = self._saw_rate or any(
            group.get("lr") != 0 for group in self._optimizers.groups()
        )

    def check_step(self) -> None:
        """Raises if the step that is about to be reported has shown a fault."""
        if not self._tracks:
            return
        if self._after_sync:
            self._after_sync = False
            self._check_sync_was_kept()
            self._check_copies()
        if self._steps == _FIRST_STEPS or len(self._tracks[0].samples) > _MOST_SAMPLES:
            self._digest()
        if self._steps == _FIRST_STEPS:
            self._narrow()

    def lend(self) -> None:
        for track in self._tracks:
            if len(track.samples) % 2:  # Otherwise a step has failed, and its gap is closed.
                track.samples.append(sample(track.tensor))
        self._digest()
        if self._steps < _HABIT or not self._tracks:
            return
        self._check_gaps()
        self._check_training()
        if self._optimizers.custom and "copies" not in self._warned:
            self._find_copies()

    def take_back(self, written: bool) -> None:
        for track in self._tracks:
            if not track.is_master:
                track.tensor = track.slot.held
            track.restart()
            if written:
                track.trained_before, track.trained = _norm(track.trained), 0.0
        # PyTorch's own optimisers always start from the tensors that they were given.
        self._after_sync = written and bool(self._optimizers.custom or not self._owns)

    def _sample(self) -> None:
        for track in self._tracks:
            track.samples.append(sample(track.tensor))

    def _digest(self) -> None:
        # A tensor that has been resized is reported when the bridge reads it.
        self._tracks = [t for t in self._tracks if t.samples[0].shape == t.samples[-1].shape]
        with np.errstate(all="ignore"):
            for track in self._tracks:
                track.digest()

    def _narrow(self) -> None:
        """Checkpoints are mostly loaded at the start, so more is watched then, and more keenly."""
        suspects = [track for track in self._tracks if track.is_overwritten()]
        for track in suspects:
            track.jump = np.inf  # The verdict waits for the sync, in case a habit shows.
        moving = [track for track in self._tracks if track.moved]
        kept = _spread(moving or self._tracks, _WATCHED) + suspects[:1]
        self._tracks = [track for track in self._tracks if track in kept]

    def _check_gaps(self) -> None:
        changed = [track for track in self._tracks if track.is_overwritten()]
        replaced = [track for track in changed if track.was_replaced]
        for track in self._tracks:
            track.jump, track.was_replaced = 0.0, False
        if not changed or not self._owns:
            return
        problem = f"{listed([track.slot for track in changed])} changed outside optimizer.step()"
        effect = "the other sites would get that change as this worker's training"
        advice = "before the `with` block: joining replaces them with the run's model"
        moved = [track for track in self._tracks if track.moved]
        # An initialisation from the first batch sets scales and biases, but a checkpoint sets all.
        if 2 * len(replaced) >= len(moved) and _has_most_matrices(replaced, moved):
            raise DilocoError(
                f"{problem}, as if a checkpoint had been loaded, and {effect}. Load checkpoints "
                f"{advice}"
            )
        self._warn(
            "gap",
            f"{problem}, and {effect}. That is right if the loop means to change them, as with "
            f"noise or an initialisation from the first batch. Otherwise set weights {advice}",
        )

    def _check_training(self) -> None:
        if any(track.moved for track in self._tracks):
            return
        names = listed([track.slot for track in self._tracks])
        if not self._owns:
            raise DilocoError(
                f"{names} have not changed in {self._steps} steps, and the optimiser has none of "
                "the model's parameters; pass the model that it trains"
            )
        if self._saw_rate and not self._saw_gradient:
            raise DilocoError(
                f"{names} have not changed in {self._steps} steps, because the optimiser has seen "
                "no gradient; call backward() before step(), and zero_grad() after it"
            )
        if not self._saw_rate:
            self._warn(
                "rate",
                f"{names} have not changed in {self._steps} steps, because the learning rate is "
                "0; if an earlier schedule has left it there, set it again",
            )

    def _check_sync_was_kept(self) -> None:
        """Asks whether this step has started from the run's weights or from the earlier ones."""
        rows, slots = [], []
        for track in self._tracks:
            now, step = on_host([sample(track.tensor)])[0], track.last_step
            if now.shape != track.own.shape:
                continue
            # A weight that rests against a bound returns to it in any case.
            tells = (track.start != track.own) & (True if step is None else step != 0)
            step = np.zeros_like(now) if step is None else step
            rows.append(np.stack([now - track.own, now - track.start, step])[:, tells])
            if tells.any():
                slots.append(track.slot)
        if sum(row.shape[1] for row in rows) < 8:
            return
        from_own, from_run, step = np.concatenate(rows, axis=1)
        own, run = (min(_norm(d), _norm(d - step)) for d in (from_own, from_run))
        if own < run / 2:
            raise DilocoError(
                f"the optimiser has undone the last sync of {listed(slots)}, so it seems to keep "
                "master weights. Let it train the model's own parameters (in fp32, with autocast "
                "for speed), or copy them to the masters before each step"
            )

    def _find_copies(self) -> None:
        """Looks for state that follows the weights, as Lookahead's or an average does."""
        self._copies = []
        for track in self._tracks:
            for key in self._optimizers.state_of(track.tensor):
                kept = self._state_sample(track, key)
                if kept is None:
                    continue
                distance = _norm(kept - track.own)
                if distance < min(_norm(kept - track.start), _norm(track.own) / 2):
                    self._copies.append((track, key, kept))

    def _check_copies(self) -> None:
        """A copy does no harm if the step after a sync has made it anew, as SAM's does."""
        copies, self._copies = self._copies, []
        for track, key, before in copies:
            kept, now = self._state_sample(track, key), on_host([sample(track.tensor)])[0]
            if kept is None or kept.shape != now.shape:
                continue
            if _norm(kept - before) < min(_norm(kept - track.start), _norm(kept - now)):
                self._warn(
                    "copies",
                    f"the optimiser {self._optimizers.custom} keeps a second set of weights "
                    f"({key!r} of {track.slot.name}), which the run does not synchronise. It "
                    "pulls each site back to its own model; prefer one without, such as AdamW",
                )

    def _state_sample(self, track: _Track, key: str) -> Values | None:
        value = self._optimizers.state_of(track.tensor).get(key)
        if not isinstance(value, torch.Tensor) or value.shape != track.tensor.shape:
            return None
        if not has_values(value) or len(track.own) < 8:
            return None
        kept: Values = on_host([sample(value)])[0]
        return kept if kept.shape == track.own.shape else None

    def _warn(self, topic: str, text: str) -> None:
        if topic not in self._warned:
            self._warned.add(topic)
            logger.warning("%s", text)


def _norm(values: Values | float) -> float:
    return float(np.linalg.norm(values))


def _has_most_matrices(some: list[_Track], tracks: list[_Track]) -> bool:
    matrices = [track for track in tracks if sum(size > 1 for size in track.tensor.shape) > 1]
    return not matrices or 2 * sum(track in some for track in matrices) > len(matrices)


def _spread(tracks: list[T], count: int) -> list[T]:
    """Returns at most `count` tracks, evenly spaced from the first to the last."""
    if len(tracks) <= count:
        return tracks
    return [tracks[i * (len(tracks) - 1) // (count - 1)] for i in range(count)]
