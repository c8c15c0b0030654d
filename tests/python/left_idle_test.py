"""idle_timeout ends the loop on every rank."""

import os
import unittest
from unittest import mock

from support import Net, Run, adam, data, diloco, step


def train(run, after_step=lambda _: None, **options):
    model = Net()
    optimizer = adam(model)
    with run.worker(model, optimizer, **options) as worker:
        for batch in worker.batches(data(0)):
            step(model, optimizer, batch)
            after_step(worker)
    return worker.left_idle, worker.finished


class LeftIdle(unittest.TestCase):
    def test_a_paused_run_is_left_and_finished_later(self):
        with Run(Net()) as run:
            self.assertEqual(train(run, lambda worker: worker.stop()), (False, False))
            self.assertEqual(train(run, lambda _: run.ctl("pause"), idle_timeout=1), (True, False))
            self.assertEqual(train(run, idle_timeout=1), (True, False))
            run.must("resume")
            with self.assertNoLogs("diloco", "WARNING"):
                self.assertEqual(train(run, idle_timeout=1), (False, True))

    def test_an_adapter_that_leaves_idle_asks_for_a_requeue(self):
        with Run(model := Net(), workers=2) as run:
            self.enterContext(mock.patch.dict(os.environ, DILOCO_RETRY_FILE=run.path("retry")))
            with run.worker(model, adam(model), idle_timeout=1) as worker:
                pass
            self.assertRaises(diloco.TemporaryDilocoError, worker._require_finish, "")
            self.assertTrue(os.path.exists(run.path("retry")))

    def test_every_rank_learns_of_it(self):
        def rank_main(*_):
            self.assertEqual(train(run, idle_timeout=1), (True, False))

        with Run(Net(), workers=2) as run:
            run.fork_ranks(rank_main, 0, 2)
            run.join_forks()
