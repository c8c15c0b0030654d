"""Refused joins, signals and dying processes."""

import copy
import itertools
import os
import resource
import signal
import time
import unittest
from pathlib import Path
from unittest import mock

import torch
from support import INTERVAL, TOKENS, Net, Run, adam, children, data, diloco, step
from torch import nn


def is_running(pid):
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


class Failures(unittest.TestCase):
    def setUp(self):
        self.model = Net()
        self.optimizer = adam(self.model)
        self.cluster = self.enterContext(Run(self.model))
        self.others = children()

    def tearDown(self):
        self.assertLessEqual(children(), self.others)
        self.assertNotIn("memfd:diloco", Path("/proc/self/maps").read_text())
        self.assertEqual(signal.getsignal(signal.SIGTERM), signal.SIG_DFL)

    def refused(self, model, words, **options):
        before = copy.deepcopy(model.state_dict())
        with self.assertRaisesRegex(diloco.DilocoError, words):
            self.cluster.worker(model, adam(model), **options).__enter__()
        torch.testing.assert_close(model.state_dict(), before, rtol=0, atol=0, equal_nan=True)
        self.assertFalse(self.cluster.status().get("workers"))

    def train(self, after_second_step=lambda: None, steps=None, seed=0):
        with self.cluster.worker(self.model, self.optimizer) as worker:
            self.started_at = worker.position
            for index, batch in enumerate(worker.batches(itertools.islice(data(seed), steps))):
                step(self.model, self.optimizer, batch)
                if index == 1:
                    after_second_step()
        return worker

    def test_other_tensors_are_listed(self):
        model = Net(width=5)
        model.head.bias.requires_grad = True
        model.blocks[0].bias.requires_grad = False
        self.refused(
            model,
            r"frozen here \(1\): blocks.0.bias\s+not in the run \(1\): head.bias\s+"
            r".*embed.weight is \[17, 5\] here, \[17, 13\] in the run",
        )

    def test_bad_settings_and_an_unreachable_coordinator(self):
        self.refused(self.model, "name", name="a b")
        self.refused(self.model, "^coordinator: .*HOST:PORT", coordinator="localhost")
        with Run() as absent:
            self.refused(self.model, absent.address, coordinator=absent.address, connect_timeout=1)

    def test_too_little_shared_memory(self):
        def join():
            resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
            self.refused(self.model, "16 MiB of shared memory")

        self.cluster.fork(join)
        self.cluster.join_forks()

    def test_a_python_without_memfd_create_trains(self):
        with mock.patch.dict(vars(os)):
            vars(os).pop("memfd_create", None)
            self.train(steps=INTERVAL)
        self.cluster.wait_version(1)
        self.assertEqual(self.cluster.folded(), INTERVAL * TOKENS)

    def test_non_finite_parameters_are_never_sent(self):
        model = Net()
        model.blocks[3].bias.data[2] = torch.inf
        self.refused(model, "blocks.3.bias is not finite")
        with self.assertRaisesRegex(diloco.DilocoError, "blocks.3.bias is not finite"):
            diloco.save_initial(model, self.cluster.initial)
        with self.assertRaisesRegex(diloco.DilocoError, r"blocks.0.bias\[0\] is not finite"):
            self.train(lambda: self.model.blocks[0].bias.data.fill_(torch.nan))
        self.assertEqual(self.cluster.folded(), 0)

    def test_every_rank_hears_of_a_refusal(self):
        def join(_, rank):
            self.refused(Net(width=5), "tensors differ")
            self.refused(Net(), "same name", name=f"rank-{rank}")

        self.cluster.fork_ranks(join, 0, 2)
        self.cluster.join_forks()

    def test_sigterm_submits_the_steps_and_the_worker_rejoins(self):
        self.cluster.must("set", "sync.interval", "10000", "train.tokens", "10M")
        worker = self.train(lambda: signal.raise_signal(signal.SIGTERM))
        self.assertFalse(worker.finished)
        self.cluster.wait_version(1)
        folded = self.cluster.folded()
        self.assertEqual(folded, worker.position + TOKENS)
        self.train(steps=1, seed=1)
        self.assertEqual(self.started_at, folded)

    def test_sigterm_on_one_rank_drains_all(self):
        def train(_, rank):
            self.model = nn.parallel.DistributedDataParallel(self.model)
            worker = self.train(lambda: rank and signal.raise_signal(signal.SIGTERM))
            self.assertFalse(worker.finished)

        self.cluster.fork_ranks(train, 0, 2)
        self.cluster.join_forks()
        self.cluster.wait_version(1)

    def test_a_loop_that_ends_early_submits_its_steps(self):
        self.assertFalse(self.train(steps=INTERVAL + 2).finished)
        self.cluster.wait_version(2)
        self.assertEqual(self.cluster.folded(), (INTERVAL + 2) * TOKENS)

    def test_an_exception_passes_through_and_submits_nothing(self):
        with self.assertRaises(ZeroDivisionError):
            self.train(lambda: 1 / 0)
        self.assertEqual(self.cluster.folded(), 0)
        self.assertTrue(self.train().finished)

    def test_the_bridge_dies(self):
        with self.assertRaisesRegex(diloco.DilocoError, "killed by signal 9"):
            self.train(lambda: os.kill((children() - self.others).pop(), signal.SIGKILL))
        self.assertTrue(self.train().finished)

    def test_python_dies_while_a_forked_loader_holds_the_socket(self):
        pids = Path(self.cluster.path("pids"))

        def die():
            (bridge,) = children()
            if not (loader := os.fork()):
                time.sleep(600)
                os._exit(0)
            pids.write_text(f"{bridge} {loader}")
            signal.raise_signal(signal.SIGKILL)

        self.cluster.fork(self.train, die).join()
        died = time.monotonic()
        bridge, loader = map(int, pids.read_text().split())
        self.addCleanup(os.kill, loader, signal.SIGKILL)
        self.cluster.wait(lambda: not is_running(bridge), "the bridge ends")
        print(f"noticed in {time.monotonic() - died:.2f} s", flush=True)
        self.assertTrue(self.train().finished)
