"""Buffers travel in full precision, whatever the codec of the weights."""

import itertools
import os
import unittest

import torch
import yaml
from support import INTERVAL, Run, adam, assert_holds, diloco, harness
from torch import nn

FAST = {"transfer": "fast"}


def make():
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(8, 32), nn.BatchNorm1d(32, momentum=1), nn.Linear(32, 1))
    model[1].running_var.uniform_(5, 30)
    return model


def train(run, steps=None):
    """Returns the last variances that the worker measured, about 1e-5 of the initial ones."""
    model = make()
    optimizer = adam(model)
    with run.worker(model, optimizer) as worker:
        for _ in worker.batches(itertools.islice(itertools.count(), steps)):
            model(0.03 * torch.randn(8, 8)).square().mean().backward()
            own = model[1].running_var.clone()
            optimizer.step()
    if worker.finished:
        assert_holds(model, run.export(out="held"))
    return own


def sync_of(run):
    return yaml.safe_load(run.must("config", "print", run.path("run.yaml")))["sync"]


class Buffers(unittest.TestCase):
    def test_a_variance_that_falls_sharply_arrives_exactly(self):
        for sync, codec in (
            (FAST, "int4"),
            (FAST | {"down": "int8"}, "int4"),
            (FAST | {"preset": "sparse"}, "topk2"),
            ({"preset": "streaming", "overlap": 0}, "e3m0"),
            ({}, "fp32"),
        ):
            with self.subTest(sync), Run(make(), rounds=1, sync=sync, outer={"momentum": 0}) as run:
                own = train(run)
                found = run.export()["1.running_var"]
                self.assertEqual(sync_of(run)["up"], codec)
                self.assertGreater(found.min(), 0)
                # One unit in the last place of the initial values.
                torch.testing.assert_close(found, own, rtol=0, atol=2**-19)
                run.must("verify", run.path("state"))

    def test_a_run_keeps_the_transfers_that_it_began_with(self):
        rounded = {"pattern": "balanced", "up": "fp16", "down": "fp16"}
        for sync, began in ((FAST, rounded), (FAST, {}), ({}, {"up": "fp16"})):
            with self.subTest(began), Run(make(), rounds=3, sync=sync | began) as run:
                train(run, steps=5)
                before = sync_of(run)
                run.coordinator.kill()
                for key in began:
                    del run.settings["sync"][key]
                # A run of an earlier release has no such file, and began with other defaults.
                os.remove(run.path("state/inputs/defaults.yaml"))
                log = run.start_coordinator().log()
                self.assertEqual("variance negative" in log, bool(began))
                self.assertEqual(sync_of(run), before)
                train(run)

    def test_an_overlap_keeps_the_progress_of_buffers_and_their_sign(self):
        model = make()
        model.register_buffer("bias", torch.tensor([-3.0, 0.0]))
        model.register_buffer("level", torch.ones(1))

        def loop(site):
            optimizer = adam(model)
            with run.worker(model, optimizer, site) as worker:
                for number, _ in enumerate(worker.batches(itertools.count())):
                    self.assertGreater(model.level, 0)
                    model.bias += 1
                    # The second site's level falls only after it has submitted.
                    if number == site * INTERVAL:
                        model.level *= 0.001
                    model(torch.randn(8, 8) + site).square().mean().backward()
                    optimizer.step()

        with Run(model, workers=2, rounds=3, sync=FAST | {"overlap": "50%"}) as run:
            for site in range(2):
                run.fork(loop, site)
            run.join_forks()
            self.assertEqual(run.export()["bias"].tolist(), [3 * INTERVAL - 3, 3 * INTERVAL])

    def test_what_an_export_lacks_is_named(self):
        model = make()
        model.register_buffer("ready", torch.tensor(0))
        model.register_buffer("late", None)
        optimizer = adam(model)
        with Run(model, rounds=1) as run, self.assertLogs("diloco", "WARNING") as logs:
            with self.assertRaisesRegex(diloco.DilocoError, "gained late.*persistent=False"):
                with run.worker(model, optimizer) as worker:
                    for _ in worker.batches([0]):
                        model.late = torch.ones(2)
                        optimizer.step()
            run.export()
            diloco.load_export(model, run.path("export"))
        self.assertIn("ready: a single integer", "".join(logs.output))

    def test_a_nan_in_a_local_buffer_is_not_restored(self):
        local = {"exclude": ["1.running_*"]}
        with Run(rounds=5) as run:
            diloco.save_initial(make(), run.initial, **local)
            run.start_coordinator()
            for _ in range(2):
                model = make()
                optimizer = adam(model)
                with run.worker(model, optimizer, **local) as worker:
                    self.assertTrue(model[1].running_var.isfinite().all())
                    for _ in worker.batches(iter(range(2))):
                        model[1].running_var.fill_(torch.nan)
                        optimizer.step()


if __name__ == "__main__":
    harness.main()
