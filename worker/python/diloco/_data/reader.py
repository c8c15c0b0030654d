"""Goes through a loader epoch after epoch, and knows how far training has come in it.

`Worker.batches` yields from `repeated`, and the Trainer adapters put a `Reader` under their
framework's loader. `Resume` saves the reader's `Place`, and seek.py returns to that place.
"""

import io
import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

import torch

from .._base.log import logger
from .fingerprint import batch_digest, sample_digest
from .loader import Layout, Loader
from .random import RandomState, quick_random_state, random_state, set_random_state, with_numpy

Batch = TypeVar("Batch")
Snapshot = tuple[int, torch.Tensor]  # The batches read in the epoch, and the serialised state.

_MOST_HELD = 64  # A loop may read so many batches ahead of its first backward pass.


@dataclass
class Start:
    """What decides the order of an epoch, and the digests of its first batch."""

    epochs: list[int]  # What each shuffler's set_epoch was given.
    generators: list[torch.Tensor]
    random: RandomState | None  # None if the epoch had begun before the worker saw the loader.
    batch: str = ""
    sample: str = ""


@dataclass
class Place:
    """How far a loop had trained after a step."""

    layout: Layout
    opening: Start  # The start of the first epoch.
    start: Start  # The start of this epoch.
    epoch: int
    batches: int  # The batches that were used in this epoch.
    total: int  # The batches that were used in all epochs.
    most_per_step: int  # The most batches that the loop has taken for one step.
    # The generators before the next batch was read. NumPy's state may be a later one.
    random: RandomState | None = None
    snapshot: Snapshot | None = None


class Reader(Generic[Batch]):
    """Reads a loader for the training loop, and counts the batches that are trained on.

    Each iteration is the next epoch. A framework reads ahead, so the owner calls `use` for each
    batch that reaches the loop. `note_step` fixes the place after a step, and `place` returns it.
    """

    def __init__(
        self,
        loader: Loader,
        iterate: Callable[[], Iterator[Batch]] | None = None,
        set_epoch: Callable[[int], None] | None = None,
    ) -> None:
        """`set_epoch` is given if a framework numbers the epochs, and overrides its number."""
        self.loader = loader
        self.epoch = -1
        self.used = 0  # The batches of this epoch that have reached the loop.
        self.total = 0  # The same count over all epochs.
        self.most_per_step = 0
        self.opening = self.start = Start([], [], None)
        self.is_resumed = False
        self.has_begun_unseen = False  # The first iterator has already drawn its order.
        self.limit: int | None = None  # A framework ends each epoch after so many batches.
        self._iterate = iterate or (lambda: iter(loader.source))
        self._set_epoch = set_epoch
        self._read = self._since_step = 0
        self._batches: Iterator[Batch] = iter(())
        self._ahead: list[Batch] = []
        self._is_open = self._is_exhausted = False
        self._stepped: Place | None = None
        self._snapshots: list[tuple[int, Snapshot]] = []  # Each snapshot follows its epoch.
        self._can_snapshot = loader.stateful is not None

    def __iter__(self) -> Iterator[Batch]:
        if not self._is_open:
            self.open(self.epoch + 1)
        self._is_open = False
        while self._ahead or self._fetch():
            yield self._ahead.pop()

    def use(self, count: int = 1) -> None:
        self.used += count
        self.total += count
        self._since_step += count

    def note_step(self) -> None:
        self.most_per_step = max(self.most_per_step, self._since_step)
        self._since_step = 0
        self._stepped = Place(
            self.loader.layout,
            self.opening,
            self.start,
            self.epoch,
            self.used,
            self.total,
            self.most_per_step,
        )

    def place(self) -> Place | None:
        """Returns the place after the last step, or None if a restart could not return to it."""
        place = self._stepped
        if place is None or not place.start.batch or place.batches < 0:
            return None
        place.random = with_numpy(place.random or quick_random_state())
        self._take_snapshot()
        for epoch, snapshot in self._snapshots:
            if epoch == place.epoch and snapshot[0] <= place.batches:
                place.snapshot = snapshot
        return place

    def open(self, epoch: int, like: Start | None = None, snapshot: Snapshot | None = None) -> None:
        """Begins an epoch, in the order that `like` had. The next iteration continues it."""
        self._keep_random_state()
        advance = epoch - max(self.epoch, 0)
        self.epoch = epoch
        if self._set_epoch is None:
            self._tell_epoch(advance, like)
        elif self.is_resumed:
            self._set_epoch(epoch)
        if like:
            self.draw_like(like)
        self.start = self.coming_start()
        if self.has_begun_unseen:
            self.start.random, self.has_begun_unseen = None, False
        self._read = 0
        saved = _load_snapshot(snapshot) if snapshot else {}
        if like and snapshot:
            self.loader.stateful.load_state_dict(saved["loader"])
            self.start, self._read = like, snapshot[0]
        if epoch == 0:
            self.opening = self.start
        self.used, self._ahead = self._read, []
        self._batches = self._iterate()
        self._is_open = True
        self._is_exhausted = False
        # torchdata restores this epoch's order, but not the generator that draws the next one's.
        if saved and self.loader.is_torchdata:
            self._set_generators(saved["generators"])

    def coming_start(self) -> Start:
        epochs = [_epoch_of(each, max(self.epoch, 0)) for each in self.loader.shufflers]
        return Start(epochs, [each.get_state() for each in self.loader.generators], random_state())

    def draw_like(self, start: Start) -> None:
        """Returns the random generators to their states at that start."""
        if start.random is None:
            return
        set_random_state(start.random)
        self._set_generators(start.generators)

    def peek(self) -> list[Batch]:
        """Returns a list with the next batch of the open epoch, which is empty at the end."""
        if not self._ahead and (self.limit is None or self._read < self.limit):
            self._fetch()
        return self._ahead[:]

    def skip_to(self, count: float) -> None:
        """Reads and drops batches, until the open epoch has given `count` or has ended."""
        while self.used < count and self.peek():
            self._ahead.pop()
            self.used += 1

    def _set_generators(self, states: list[torch.Tensor]) -> None:
        if len(states) == len(self.loader.generators):
            for generator, state in zip(self.loader.generators, states, strict=True):
                generator.set_state(state)

    def _fetch(self) -> bool:
        self._keep_random_state()
        self._ahead += itertools.islice(self._batches, 1)
        if not self._ahead:
            self._is_exhausted = True
            return False
        self._read += 1
        if self._read == 1:  # The loop may change the batch in place, so this cannot wait.
            self.start.batch = batch_digest(self._ahead[0])
            self.start.sample = sample_digest(self._ahead[0])
        return True

    def _keep_random_state(self) -> None:
        if self._stepped and self._stepped.random is None:
            self._stepped.random = quick_random_state()

    def _take_snapshot(self) -> None:
        """Keeps the loader's own state_dict(). One that is ahead serves a later place."""
        if not self._can_snapshot or self._is_exhausted or not self._read:
            return
        buffer = io.BytesIO()
        try:
            generators = [each.get_state() for each in self.loader.generators]
            state = {"loader": self.loader.stateful.state_dict(), "generators": generators}
            torch.save(state, buffer)
            snapshot = self._read, torch.frombuffer(bytearray(buffer.getvalue()), dtype=torch.uint8)
            if not self._snapshots:
                _load_snapshot(snapshot)
        except Exception as error:  # A loader's state may hold anything.
            self._can_snapshot = False
            logger.warning(
                "cannot keep the loader's state_dict() for a restart, which will read and drop "
                "batches instead; keep only tensors and plain values in it (%s)",
                type(error).__name__,
            )
            return
        self._snapshots = [*self._snapshots[-1:], (self.epoch, snapshot)]

    def _tell_epoch(self, advance: int, like: Start | None) -> None:
        shufflers = self.loader.shufflers
        if like and len(like.epochs) == len(shufflers):
            numbers = like.epochs
        elif advance:
            # All are read first, because a loader may pass the call on to its sampler.
            numbers = [_epoch_of(each, self.epoch - advance) + advance for each in shufflers]
        else:
            return
        for shuffler, number in zip(shufflers, numbers, strict=True):
            shuffler.set_epoch(number)


def _load_snapshot(snapshot: Snapshot) -> Any:
    return torch.load(io.BytesIO(snapshot[1].numpy().tobytes()), weights_only=True)


def repeated(reader: Reader[Batch], may_seek: Callable[[], bool]) -> Iterator[Batch]:
    """Yields epoch after epoch.

    `may_seek` says that the script has asked for its position, and has yet to train.
    """
    batches = _forever(reader)
    yield from _skipped_once(reader, batches, may_seek)
    for batch in batches:
        reader.use()
        yield batch


def _skipped_once(
    reader: Reader[Batch], batches: Iterator[Batch], may_seek: Callable[[], bool]
) -> Iterator[Batch]:
    """Serves a loop that drops the trained batches itself, although they are gone already."""
    held: list[Batch] = []
    for _ in range(reader.total):
        if not may_seek():
            return
        more = list(itertools.islice(batches, 1)) if len(held) < _MOST_HELD else []
        if more:
            held += more
            reader.use()
        if not held:
            return
        yield held[-1]
    if may_seek():
        # The held batches may span epochs, and a count below zero gives no place to restart from.
        reader.use(-len(held))
        for batch in held:
            reader.use()
            yield batch


def _forever(reader: Reader[Batch]) -> Iterator[Batch]:
    while True:
        is_empty = True
        for batch in reader:
            is_empty = False
            yield batch
        if is_empty and reader.total == 0:
            raise ValueError(
                "the loader has no batches; check the dataset, and that drop_last leaves a batch"
            )
        if is_empty:
            logger.warning(
                "the data has ended before the run, so this worker leaves. An iterator is read "
                "only once; to repeat the data, give batches() the loader itself"
            )
            return


def _epoch_of(shuffler: Any, default: int) -> int:
    epoch = getattr(shuffler, "epoch", None)
    return int(epoch) if isinstance(epoch, int | torch.Tensor) else default
