"""Returns a restarted reader to its place, if the data is demonstrably the same.

`Resume` calls `seek` with the saved place. If the loader has changed so that the place means
nothing, the loader stays as the script has set it up, and the `Outcome` says why.
"""

import math
from dataclasses import dataclass, field
from typing import Any

from .loader import Layout
from .random import set_random_state
from .reader import Place, Reader, Start

# Up to here, earlier epochs are read again too, which also restores a generator that is hidden.
_MOST_REPLAYED = 1000
OTHER_BEGINNING = "it does not begin with the same samples as before"


@dataclass
class Outcome:
    """The result of `seek`, which `Resume` turns into the warnings of a restart."""

    refusal: str = ""  # Why the loader was left as the script has set it up.
    # How the data will differ from that of a worker that had not restarted.
    differences: list[str] = field(default_factory=list)


def seek(reader: Reader[Any], place: Place, rank: int) -> Outcome:
    """Moves the reader to `place`, which after a change in the number of ranks is rank 0's."""
    old, new = place.layout, reader.loader.layout
    if refusal := _obstacle(old, new, reader.loader.stateful is not None):
        return Outcome(refusal)
    is_recut = (old.batch_size, old.shares) != (new.batch_size, new.shares)
    # Such a rank has other samples than before, so only rank 0 can recognise the data.
    is_blind = rank > 0 and new.shares > 1 and is_recut
    if is_blind and (old.length, old.sampler) != (new.length, new.sampler):
        return Outcome(OTHER_BEGINNING)
    if is_blind:
        reader.open(0, Start(place.opening.epochs, [], None))
    elif not _open_as_before(reader, place.opening, is_recut):
        return Outcome(OTHER_BEGINNING)

    outcome = Outcome()
    samples = place.batches * old.stride
    has_ended = is_recut and old.length is not None and samples >= old.length == new.length
    wanted = math.inf if has_ended else samples // new.stride
    reader.is_resumed = True
    if _can_use_snapshot(reader, place):
        reader.open(place.epoch, place.start, place.snapshot)
        if reader.loader.has_shuffle_buffer:
            outcome.differences.append("the samples that were in the shuffle buffer are skipped")
    elif place.epoch:
        replay(reader, place.epoch, place.total)
        reader.open(place.epoch, Start(place.start.epochs, [], None) if is_blind else place.start)
        if not (is_blind or _begins_like(reader, place.start, is_recut)):
            outcome.differences.append(
                "this epoch begins with other samples than before, so some may be repeated and "
                "others skipped; seed the loader's shuffling and augmentation"
            )
    reader.skip_to(wanted)
    if old.length != new.length:
        outcome.differences.append(f"it has {new.length} samples now, and had {old.length}")
    elif not has_ended and reader.used < wanted:
        outcome.differences.append(f"the epoch has ended after {reader.used} of {wanted} batches")
    elif not has_ended and (again := samples % new.stride):
        outcome.differences.append(
            f"the new batches do not divide the {samples} samples that were read in this epoch, "
            f"so {again} of them are repeated"
        )
    if place.random and not is_blind:
        set_random_state(place.random)
    reader.total = place.total * old.stride // new.stride
    reader.most_per_step = math.ceil(place.most_per_step * old.stride / new.stride)
    leave_finished_epoch(reader)
    return outcome


def _obstacle(old: Layout, new: Layout, is_stateful: bool) -> str:
    """Names a change after which a count of samples no longer says which ones were trained on."""
    if old.ranks != new.ranks:
        are_dealt = old.shares == old.ranks and new.shares == new.ranks
        if not (are_dealt and old.batch_size and new.batch_size and old.sampler == new.sampler):
            return (
                f"the number of ranks has changed from {old.ranks} to {new.ranks}, and no "
                "DistributedSampler divides the data among them both times"
            )
    elif old.shares != new.shares:
        return f"its sampler has {new.shares} replicas now, and had {old.shares}"
    if new.is_stream and max(old.processes, 1) != max(new.processes, 1):
        return f"the stream has {new.processes} loader processes now, and had {old.processes}"
    is_interleaved = new.is_stream and (new.processes > 1 or new.ranks > 1)
    if old.batch_size != new.batch_size and (
        is_interleaved or not (old.batch_size and new.batch_size)
    ):
        return f"the batch size has changed from {old.batch_size} to {new.batch_size}"
    if old.seeds != new.seeds and not is_stateful:
        return "its generator has another seed than before"
    return ""


def _begins_like(reader: Reader[Any], start: Start, is_recut: bool) -> bool:
    reader.peek()
    return reader.start.sample == start.sample if is_recut else reader.start.batch == start.batch


def _open_as_before(reader: Reader[Any], opening: Start, is_recut: bool) -> bool:
    """Opens the first epoch. If its data is not the same, it is as the script has set it up.

    Random shuffling and augmentation repeat only with the earlier states of the generators. Other
    loaders may hold a position that the script has set, so they are read just once, untouched.
    """
    if not reader.loader.is_rewindable or reader.has_begun_unseen:
        reader.open(0)
        return _begins_like(reader, opening, is_recut)
    own = reader.coming_start()
    reader.open(0, opening)
    if _begins_like(reader, opening, is_recut):
        return True
    reader.open(0, own)
    return False


def _can_use_snapshot(reader: Reader[Any], place: Place) -> bool:
    old, new = place.layout, reader.loader.layout
    if not place.snapshot or reader.loader.stateful is None:
        return False
    if reader.loader.is_accelerate and not new.is_stream:  # Its state loses a shuffled order.
        return False
    if reader.loader.has_shuffle_buffer and place.batches <= _MOST_REPLAYED:
        return False
    keys = ("ranks", "batch_size", "processes", "length")
    return all(getattr(old, key) == getattr(new, key) for key in keys)


def replay(reader: Reader[Any], epoch: int, total: int) -> None:
    """Reads the epochs before `epoch`, if that is cheap."""
    # A framework's place in format 1 has no total.
    while 0 < total <= _MOST_REPLAYED:
        reader.skip_to(_MOST_REPLAYED)
        if reader.epoch + 1 == epoch:
            return
        reader.open(reader.epoch + 1)


def leave_finished_epoch(reader: Reader[Any]) -> None:
    """Opens the next epoch if this one is used up, which a framework would take for the end."""
    if not reader.peek():
        reader.open(reader.epoch + 1)
        reader.peek()  # This fixes the order, before the framework numbers its first epoch 0.
