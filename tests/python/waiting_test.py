"""Nothing waits or spins in silence."""

import contextlib
import itertools
import unittest
from pathlib import Path
from unittest import mock

import torch
from support import Net, Run, adam, data, diloco, step
from torch.utils.data import ConcatDataset, DataLoader, StackDataset
from tqdm import tqdm


class Reshuffled(torch.utils.data.Dataset):
    def __init__(self):
        self.epochs = []

    def set_epoch(self, epoch):
        self.epochs.append(epoch)

    def __len__(self):
        return 1

    def __getitem__(self, index):
        return index

    def __iter__(self):
        return iter([[0, 1]])


class Prefetcher:
    def __init__(self, loader):
        self._inner = loader

    def __iter__(self):
        return iter(self._inner)


class Waiting(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(Run(Net(), rounds=10_000))

    def setUp(self):
        self.model = Net()
        self.optimizer = adam(self.model)
        self.worker = self.cluster.worker(self.model, self.optimizer, resume=False)

    def test_the_terminal_says_who_waits_for_whom(self):
        def resume_when_told():
            self.cluster.wait(lambda: "paused: lunch" in terminal.read_text(), "the notice")
            self.cluster.must("resume")

        terminal = Path(self.cluster.path("terminal"))
        self.enterContext(mock.patch("diloco._base.watchdog._PATIENCE_SECONDS", 0.2))
        self.enterContext(mock.patch("diloco._base.watchdog._MOST_SILENT_SECONDS", 0.2))
        self.enterContext(contextlib.redirect_stderr(self.enterContext(terminal.open("w"))))
        self.cluster.must("pause", "--reason", "lunch")
        self.cluster.fork(resume_when_told)
        with self.worker:
            for batch in self.worker.batches(data(0)):
                step(self.model, self.optimizer, batch)
                if "paused" in terminal.read_text():
                    break
            self.cluster.wait(lambda: "has made no step for" in terminal.read_text(), "the notice")
        self.cluster.join_forks()
        self.assertIn("diloco: waiting for the run for", terminal.read_text())

    def test_any_loop_that_never_steps_is_told_once(self):
        for words, go_round in {
            "checks of worker.running": lambda: self.worker.running,
            "calls of log()": lambda: self.worker.log(loss=1) or self.worker.running,
        }.items():
            with self.subTest(words), self.assertLogs("diloco", "WARNING") as logs, self.worker:
                for _ in range(2000):
                    go_round()
            self.assertEqual(len(logs.output), 1)
            self.assertIn(f"no step in 1000 {words}", logs.output[0])

    def test_a_while_loop_notices_a_diverged_model_that_a_scaler_hides(self):
        with self.assertRaisesRegex(diloco.DilocoError, "0.bias is not finite"), self.worker:
            self.model.blocks[0].bias.data.fill_(torch.nan)
            for _ in range(2000):
                self.assertTrue(self.worker.running)

    def test_a_loop_that_ignores_the_end_is_told(self):
        with self.assertLogs("diloco", "WARNING") as logs, self.worker:
            self.worker.stop()
            for batch in data(1):
                step(self.model, self.optimizer, batch)
                if not self.worker.running:
                    break
            for _ in range(20):
                step(self.model, self.optimizer, batch)
        self.assertEqual(len(logs.output), 1)
        self.assertIn("10 steps since this worker left the run", logs.output[0])

    def test_every_set_epoch_is_called(self):
        parts = first, second, batcher = Reshuffled(), Reshuffled(), Reshuffled()
        second.epoch = 5
        loader = DataLoader(ConcatDataset([first, second]), batch_sampler=batcher)
        with self.worker:
            list(itertools.islice(self.worker.batches(loader), 3))
        self.assertEqual([part.epochs for part in parts], [[1, 2], [6, 6], [1, 2]])

    def test_set_epoch_is_found_under_any_attribute_and_wrapper(self):
        parts = first, second = Reshuffled(), Reshuffled()
        mixed = StackDataset(first=first, second=second)
        mixed.itself, mixed.names = mixed, ["a"] * 1000
        with self.worker:
            wrapped = tqdm(Prefetcher(DataLoader(mixed)), disable=True)
            list(itertools.islice(self.worker.batches(wrapped), 3))
        self.assertEqual([part.epochs for part in parts], [[1, 2], [1, 2]])

    def test_a_rank_that_enters_alone_is_told(self):
        def rank_main(_, rank):
            if rank:
                self.cluster.wait(lambda: "every rank must" in terminal.read_text(), "the notice")
            with terminal.open("a") as file, contextlib.redirect_stderr(file), self.worker:
                pass

        terminal = Path(self.cluster.path("ranks"))
        terminal.touch()
        self.enterContext(mock.patch("diloco._base.watchdog._PATIENCE_SECONDS", 0.2))
        self.cluster.fork_ranks(rank_main, 0, 2)
        self.cluster.join_forks()
        self.assertIn("diloco: waiting for the other ranks for", terminal.read_text())

    def test_an_interrupted_loop_that_a_notebook_keeps_does_not_disturb_the_next(self):
        with self.assertRaises(KeyboardInterrupt), self.worker:
            interrupted = self.worker.batches(data(2))
            next(interrupted)
            raise KeyboardInterrupt
        with self.worker:
            for batch in self.worker.batches(data(2)):
                interrupted.close()
                position = self.worker.position
                step(self.model, self.optimizer, batch)
                self.assertEqual(self.worker.position, position)  # Reported after the batch.
                break

    def test_a_proxy_reaches_the_bridge_outside_its_command_line(self):
        proxy = "http://user:secret@127.0.0.1:1"
        with mock.patch("subprocess.Popen", side_effect=InterruptedError) as start:
            with self.assertRaises(InterruptedError):
                self.cluster.worker(self.model, self.optimizer, proxy=proxy).__enter__()
        self.assertEqual(start.call_args.kwargs["env"]["DILOCO_PROXY"], proxy)
        self.assertNotIn("secret", repr(start.call_args.args))
