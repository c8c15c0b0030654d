"""Inspects the user's data loader without reading from it.

`Worker.batches` and the adapters wrap their loader in a `Loader`. `Reader` uses the samplers and
generators that it finds to repeat an epoch's order, and `seek` compares layouts after a restart.
"""

import contextlib
import itertools
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch.utils.data import DataLoader, Dataset, DistributedSampler, IterableDataset, Sampler

# The usual attributes by which loaders, samplers and datasets hold one another. They may be
# properties, which vars() does not list.
_LINKS = ("base_dataloader", "batch_sampler", "sampler", "dataset", "data_source")
_MOST_LINKS = 8  # The search follows at most so many links from the loader inwards.
# The samplers of these packages keep no position between two iterations.
_KNOWN_PACKAGES = ("torch", "torchdata", "accelerate")


@dataclass(frozen=True)
class Layout:
    """How a loader cuts its data into batches. None stands for unknown."""

    ranks: int  # The ranks that read from a loader.
    batch_size: int | None = None
    shares: int = 1  # The sampler deals the samples out to this many readers.
    processes: int = 0
    is_stream: bool = False
    length: int | None = None
    sampler: str = ""  # The sampler's class and its own seed.
    seeds: tuple[int, ...] = ()  # The seeds of the loader's torch.Generators.

    @property
    def stride(self) -> int:
        """The samples that all readers together take with one batch each."""
        return (self.batch_size or 1) * self.shares


class Loader:
    """Any iterable of batches, with the samplers, generators and state that are found in it."""

    def __init__(self, source: Any, ranks: int) -> None:
        self.source = source
        parts = list(_parts(source, {}, _MOST_LINKS))
        self.shufflers = [part for part in parts if callable(getattr(part, "set_epoch", None))]
        generators = (getattr(part, "generator", None) for part in parts)
        self.generators = list(
            {id(each): each for each in generators if isinstance(each, torch.Generator)}.values()
        )
        outer = source.iterable if _package(source) == "tqdm" else source
        inner = getattr(outer, "base_dataloader", outer)
        self.layout = Layout(ranks)
        # Reading such a loader again from its beginning loses nothing that a script has set.
        self.is_rewindable = False
        holders = [outer] if getattr(outer, "use_stateful_dataloader", True) else []
        if isinstance(inner, DataLoader):
            self._describe(inner, ranks)
            # A dataset's state is up to date only in the process that reads it.
            if self.layout.is_stream and not inner.num_workers and inner is outer:
                holders.append(inner.dataset)
        self.stateful: Any = next(filter(_is_stateful, holders), None)
        self.is_torchdata = any(
            kind.__module__.startswith("torchdata.") for kind in type(inner).mro()
        )
        self.is_accelerate = hasattr(outer, "use_stateful_dataloader")
        self.has_shuffle_buffer = any(map(_has_shuffle_buffer, parts))

    def _describe(self, loader: DataLoader[Any], ranks: int) -> None:
        chain: list[Any] = [
            loader.sampler if loader.batch_sampler is None else loader.batch_sampler
        ]
        for link in ("batch_sampler", "sampler"):
            if (inner := getattr(chain[-1], link, None)) is not None:
                chain.append(inner)
        first, last = chain[0], chain[-1]
        is_stream = isinstance(loader.dataset, IterableDataset)
        is_known = all(_package(each) in _KNOWN_PACKAGES for each in chain)
        # Other batch samplers may group the samples by their batch size.
        is_even = loader.batch_sampler is not None and all(
            _package(each) in _KNOWN_PACKAGES for each in chain[:-1] or chain
        )
        size = getattr(first, "batch_size", None) if is_even else None
        shares = getattr(first, "num_processes", 1)  # Accelerate deals out whole batches.
        if size and getattr(first, "split_batches", False):
            size //= shares
        if isinstance(last, DistributedSampler):
            shares *= last.num_replicas
        length = None
        with contextlib.suppress(TypeError, NotImplementedError):
            length = len(loader.dataset)  # type: ignore[arg-type]
        seed = getattr(last, "seed", getattr(last, "initial_seed", None))
        self.layout = Layout(
            ranks,
            batch_size=size,
            shares=shares,
            processes=loader.num_workers,
            is_stream=is_stream,
            length=length,
            sampler=f"{type(last).__name__} {seed if isinstance(seed, int) else ''}",
            # A sampler with a seed of its own reseeds its generator in every epoch.
            seeds=() if seed is not None else tuple(g.initial_seed() for g in self.generators),
        )
        was_loaded = getattr(loader, "next_iter_state", None) is not None  # As in torchdata.
        self.is_rewindable = is_known and not is_stream and not was_loaded


def _package(value: object) -> str:
    return type(value).__module__.partition(".")[0]


def _is_stateful(value: object) -> bool:
    return all(callable(getattr(value, name, None)) for name in ("state_dict", "load_state_dict"))


def _has_shuffle_buffer(value: object) -> bool:
    """Whether it is a stream of `datasets` with a buffer, which its state leaves out."""
    if _package(value) != "datasets":
        return False
    links = vars(value)
    inner = [links.get("_ex_iterable"), links.get("ex_iterable"), *links.get("ex_iterables", ())]
    return "BufferShuffled" in type(value).__name__ or any(map(_has_shuffle_buffer, inner))


def _parts(source: Any, seen: dict[int, object], links: int) -> Iterator[Any]:
    """Yields the loader and the samplers and datasets in it, from the outside in."""
    if source is None or id(source) in seen or links < 0:
        return
    seen[id(source)] = source
    yield source
    parts = [getattr(source, name, None) for name in _LINKS]
    for value in getattr(source, "__dict__", {}).values():
        if isinstance(value, dict):
            items: Any = value.values()
        else:
            items = value if isinstance(value, list | tuple) else [value]
        # A long list of samples ends the search at its first.
        parts += itertools.takewhile(_is_source, items)
    for part in parts:
        yield from _parts(part, seen, links - 1)


def _is_source(value: object) -> bool:
    """Whether it may be a loader, a sampler or a dataset, or a wrapper such as tqdm."""
    if isinstance(value, torch.Tensor | torch.nn.Module | Mapping | type):
        return False
    if isinstance(value, DataLoader | Dataset | Sampler) or hasattr(type(value), "set_epoch"):
        return True
    inside = getattr(value, "__dict__", {}).values()
    return any(isinstance(each, DataLoader | Dataset | Sampler) for each in inside)
