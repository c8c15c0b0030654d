"""Returning to a place in the data, for many kinds of loader. No run is needed for that."""

import itertools
import random
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import datasets
import numpy as np
import support  # noqa: F401  It puts the package on the path.
import torch
from torch.utils.data import DataLoader, Dataset, DistributedSampler, IterableDataset

from diloco._data.loader import Loader
from diloco._data.marks import Marks
from diloco._data.reader import Reader, repeated
from diloco._data.seek import seek

ROWS = torch.arange(24)


class Augmented(Dataset):
    def __len__(self):
        return len(ROWS)

    def __getitem__(self, row):
        return row + (random.random() + np.random.rand() + float(torch.rand(()))) / 4


class Stream(IterableDataset):
    def __init__(self, first=0):
        self.first, self.reads = first, 0

    def __iter__(self):
        info = torch.utils.data.get_worker_info()
        share, shares = (info.id, info.num_workers) if info else (0, 1)
        for self.row in range(self.first + share, len(ROWS), shares):  # noqa: B020
            self.reads += 1
            yield self.row
        self.first = 0


class StatefulStream(Stream):
    def state_dict(self):
        return {"first": self.row + 1}

    def load_state_dict(self, state):
        self.first = state["first"]


def seeded(seed=0):
    return torch.Generator().manual_seed(seed)


def read(loader, steps, place=None, rank=0, ranks=1):
    """One process. Returns the samples, the place as it comes back from disk, and the outcome."""
    reader, samples = Reader(Loader(loader, ranks)), []
    outcome = place and seek(reader, place, rank)
    for batch in itertools.islice(repeated(reader, lambda: False), steps):
        samples += (batch["row"] if isinstance(batch, dict) else batch).tolist()
        torch.rand(1)  # As dropout does.
        reader.note_step()
    with tempfile.TemporaryDirectory() as directory:
        marks = Marks(Path(directory), rank, ranks)
        torch.save(marks.contents(reader.place(), "", 0), marks.path(1))
        return samples, marks.newest(1)[2], outcome


def seed_all(seed):
    torch.manual_seed(seed)
    random.seed(seed)
    np.random.seed(seed)


class Seeking(unittest.TestCase):
    def assert_continues(self, make, stops=(2, 4, 1, 9, 3)):
        seed_all(0)
        wanted = read(make(), sum(stops))[0]
        samples, place = [], None
        for number, steps in enumerate(stops):
            seed_all(number)
            more, place, outcome = read(make(), steps, place)
            samples += more
            if outcome:
                self.assertEqual((outcome.refusal, outcome.differences), ("", []))
        self.assertEqual(samples, wanted)

    def test_shuffling_and_augmentation_continue_bit_for_bit(self):
        stream = datasets.Dataset.from_dict({"row": ROWS.tolist()}).to_iterable_dataset(2)
        for name, make in {
            "global generator": lambda: DataLoader(Augmented(), 4, shuffle=True),
            "own generator": lambda: DataLoader(Augmented(), 5, shuffle=True, generator=seeded()),
            "set_epoch": lambda: DataLoader(ROWS, 4, sampler=DistributedSampler(ROWS, 1, 0)),
            "stream": lambda: DataLoader(Stream(), 4),
            "datasets": lambda: DataLoader(stream.take(24), 4),
            "shuffle buffer": lambda: DataLoader(stream.shuffle(0, buffer_size=5), 4),
        }.items():
            with self.subTest(name):
                self.assert_continues(make)
            if name != "shuffle buffer":
                with self.subTest(name), mock.patch("diloco._data.seek._MOST_REPLAYED", 0):
                    self.assert_continues(make)

    def test_a_state_dict_spares_the_reading(self):
        place = read(DataLoader(StatefulStream(), 2), 10)[1]
        stream = StatefulStream()
        self.assertEqual(read(DataLoader(stream, 2), 1, place)[0], [20, 21])
        self.assertEqual(stream.reads, 4)

    def test_a_shuffle_buffer_that_is_lost_is_reported(self):
        def make():
            rows = datasets.Dataset.from_dict({"row": ROWS.tolist()})
            return DataLoader(rows.to_iterable_dataset().shuffle(0, buffer_size=5), 2)

        with mock.patch("diloco._data.seek._MOST_REPLAYED", 0):
            (difference,) = read(make(), 1, read(make(), 2)[1])[2].differences
        self.assertIn("shuffle buffer", difference)

    def test_another_batch_size_continues_at_the_same_sample(self):
        def make(size):
            return DataLoader(ROWS, size, shuffle=True, generator=seeded())

        wanted, place = read(make(4), 12)[0], read(make(4), 8)[1]
        samples, _, outcome = read(make(2), 4, place)
        self.assertEqual((samples, outcome.differences), (wanted[32:40], []))
        samples, _, outcome = read(make(3), 2, place)
        self.assertEqual(samples, wanted[30:36])
        self.assertIn("2 of them are repeated", outcome.differences[0])

    def test_other_ranks_continue_at_the_same_sample(self):
        def make(rank, ranks):
            return DataLoader(ROWS, 2, sampler=DistributedSampler(ROWS, ranks, rank))

        wanted, place = read(make(0, 1), 24)[0], read(make(0, 2), 9, ranks=2)[1]
        for rank in range(3):
            samples = read(make(rank, 3), 2, place, rank, 3)[0]
            self.assertEqual(samples, wanted[36 + rank :: 3])

    def test_appended_data_continues_with_a_warning(self):
        samples, _, outcome = read(DataLoader(range(30), 4), 1, read(DataLoader(ROWS, 4), 2)[1])
        self.assertEqual(samples, [8, 9, 10, 11])
        self.assertEqual(outcome.differences, ["it has 30 samples now, and had 24"])

    def test_other_data_is_left_as_the_script_has_set_it_up(self):
        def shuffled(seed):
            return DataLoader(ROWS, 4, shuffle=True, generator=seeded(seed))

        for words, before, make in (
            ("same samples", DataLoader(Stream(), 4), lambda: DataLoader(Stream(8), 4)),
            ("same samples", DataLoader(ROWS, 4), lambda: DataLoader(ROWS.roll(-8), 4)),
            ("same samples", DataLoader(ROWS, 4), lambda: DataLoader(ROWS + 99, 4, shuffle=True)),
            ("another seed", shuffled(0), lambda: shuffled(1)),
            ("processes", DataLoader(Stream(), 4, num_workers=2), lambda: DataLoader(Stream(), 4)),
        ):
            with self.subTest(words):
                place = read(before, 2)[1]
                seed_all(1)
                wanted = read(make(), 3)[0]
                seed_all(1)
                samples, _, outcome = read(make(), 3, place)
                self.assertEqual(samples, wanted)
                self.assertIn(words, outcome.refusal)
