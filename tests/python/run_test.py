"""Presets, TLS and the operator's commands in a run of named tensors."""

import itertools
import json
import os
import unittest
from pathlib import Path

import torch
from safetensors.torch import save_file
from support import INTERVAL, TOKENS, Net, Run, adam, assert_holds, data, harness, step
from torch import nn


def train(run, model, site=0, **options):
    optimizer = adam(model)
    with run.worker(model, optimizer, site, **options) as worker:
        for batch in worker.batches(data(site)):
            worker.log(loss=step(model, optimizer, batch))
    assert worker.finished


class NamedTensors(unittest.TestCase):
    def test_every_preset_and_pattern_learns(self):
        ids = torch.arange(17)
        for sync in (
            {"preset": "fedavg", "up": "int8", "fragments": 3, "pattern": "sequential"},
            {"preset": "diloco", "fragments": 3, "pattern": "strided"},
            {"preset": "streaming"},
            {"preset": "decoupled"},
            {"preset": "sparse"},
        ):
            # 60 steps for each worker. Syncs cost the most, and only top-k needs many.
            interval = INTERVAL if sync["preset"] == "sparse" else 3 * INTERVAL
            settings = {"sync": {**sync, "interval": interval}, "outer": {"momentum": 0}}
            with self.subTest(sync), Run(Net(), 2, 15, **settings) as run:
                model = Net()
                run.fork(train, run, model, 1)
                train(run, model)
                run.join_forks()
                self.assertLess(model(ids), Net()(ids) / 2)
                assert_holds(model, run.export())

    def test_progress_and_loss_reach_the_other_side(self):
        model = Net()
        optimizer = adam(model)
        seen = []
        with Run(model, rounds=2) as run:
            with run.worker(model, optimizer) as worker:
                for batch in worker.batches([next(data(0))] * 3):
                    seen.append((worker.progress, worker.position))
                    step(model, optimizer, batch)
                    worker.log(loss=1.25)
            beat = run.status()["workers"][0]["progress"]
        self.assertEqual(seen, [((i + 1) / 8, i * TOKENS) for i in range(8)])
        self.assertEqual((beat["loss"], beat["lr"]), (1.25, 0.01))

    def test_rounding_to_16_bits_does_not_move_the_global_model(self):
        for dtype in (torch.bfloat16, torch.float16):
            with self.subTest(dtype), Run(Net(), rounds=2) as run:
                model = Net().to(dtype)
                optimizer = adam(model.blocks)
                with run.worker(model, optimizer) as worker:
                    for batch in worker.batches(data(0)):
                        step(model, optimizer, batch)
                found = run.export()
                self.assertTrue(found["embed.weight"].equal(Net().embed.weight))
                self.assertFalse(found["blocks.0.weight"].equal(Net().blocks[0].weight))
                assert_holds(model, {name: tensor.to(dtype) for name, tensor in found.items()})

    def test_an_invitation_is_all_that_a_worker_needs(self):
        model = Net()
        with Run(model, security={"tls": "auto"}) as run:
            token = json.loads(run.must("invite", "--json", "far"))["token"]
            train(run, model, token=token, coordinator=None, name=None)
            self.assertEqual(run.status()["workers"][0]["name"], "far")
            assert_holds(model, run.export())

    def test_a_finished_runs_scratch_serves_the_next(self):
        with Run(Net(), rounds=1) as first, Run(Net(5), rounds=1) as second:
            train(first, Net())
            train(second, Net(5), scratch=first.path("site-0"))

    def test_restart_rollback_and_export_without_the_initial_file(self):
        model = Net(norm=nn.BatchNorm1d)
        optimizer = adam(model)
        with Run(model) as run:
            count = sum(tensor.numel() for tensor in run.initial_tensors().values())
            os.remove(run.initial)
            plan = json.loads(run.must("plan", run.path("run.yaml"), "--json"))
            self.assertEqual(plan["parameters"], count)
            self.assertIn("sync.interval", run.must("set", "--list"))
            self.assertIn("Python loop", run.ctl("set", "train.optimizer.lr", "0.1").stderr)
            with run.worker(model, optimizer) as worker:
                for steps, batch in enumerate(worker.batches(data(0)), 1):
                    step(model, optimizer, batch)
                    if steps in (2 * INTERVAL, 4 * INTERVAL):
                        run.coordinator.kill()
                        if steps == 4 * INTERVAL:
                            run.must("rollback", run.path("state"), "--to", "1")
                        run.start_coordinator()
            self.assertEqual(steps, 8 * INTERVAL)
            os.mkdir(run.path("export"))
            assert_holds(model, run.export())
            self.assertCountEqual(
                os.listdir(run.path("export")),
                ["README.md", "constants.safetensors", "model.safetensors"],
            )
            run.coordinator.terminate()
            run.must("verify", run.path("state"))
            assert_holds(model, run.export("--config", run.path("run.yaml"), out="offline"))
            save_file({"other": torch.ones(2)}, run.initial)
            self.assertIn("model.tensors", run.ctl("config", "check", run.path("run.yaml")).stderr)

    def test_bad_initial_files_are_explained(self):
        with Run() as run:
            for tensors, kind, words in (
                ({"w": torch.tensor([0, torch.nan])}, "parameter", "w[1] is not finite"),
                ({"w": torch.tensor([1])}, "parameter", "w is I64"),
                ({"w": torch.ones(0, 2)}, "parameter", "shape [0, 2]"),
                ({"w": torch.ones(2)}, "weight", 'kind "weight"'),
                ({}, "parameter", "no tensors"),
            ):
                save_file(tensors, run.initial, {"diloco.kind.w": kind})
                self.assertIn(words, run.ctl("config", "check", run.write_run_file()).stderr)
            Path(run.initial).write_text("not tensors")
            self.assertIn("model.from", run.ctl("config", "check", run.write_run_file()).stderr)

    def test_each_kind_of_worker_is_refused_by_the_other_kind_of_run(self):
        with Run(Net()) as run, harness.Cluster() as native:
            worker = native.start_worker(0, change={"coordinator": run.address})
            self.assertEqual(worker.wait(), 4)
            self.assertIn("diloco.Worker", worker.log())
            native.start_coordinator()
            with self.assertRaisesRegex(RuntimeError, "built-in trainer"):
                train(run, Net(), coordinator=f"127.0.0.1:{native.port}")

    def test_running_variances_stay_positive_under_the_sparse_preset(self):
        model = nn.BatchNorm1d(256, momentum=1)
        optimizer = adam(model)
        torch.manual_seed(0)
        with Run(model, rounds=20, sync={"preset": "sparse"}, outer={"momentum": 0}) as run:
            with run.worker(model, optimizer) as worker:
                for _ in worker.batches([0]):
                    self.assertGreater(model.running_var.min(), 0)
                    model(torch.randn(512, 256) / 2).mean().backward()
                    optimizer.step()
                    optimizer.zero_grad()
        self.assertAlmostEqual(model.running_var.mean().item(), 0.25, delta=0.02)

    def straggle(self, others_steps):
        """Trains a worker whose first step lasts until the other worker has left."""
        model = Net()
        model.register_buffer("level", torch.ones(1))
        optimizer = adam(model)

        def loop(site, steps):
            started = Path(run.path("started"))
            with run.worker(model, optimizer, site) as worker:
                for batch in worker.batches(itertools.islice(data(site), steps)):
                    self.assertIn(model.level.item(), (1, 0.25))
                    model.level.fill_(0.25)
                    step(model, optimizer, batch)
                    if site == 0:
                        started.touch()
                        run.join_forks()
                    run.wait(started.exists, "the straggler has started")

        with Run(model, workers=2, rounds=2, sync={"quorum": 1}) as run:
            run.fork(loop, 1, others_steps)
            loop(0, None)
            assert_holds(model, run.export())

    def test_a_straggler_does_not_add_a_carried_change_to_its_buffers(self):
        self.straggle(INTERVAL)

    def test_a_straggler_ends_on_the_global_model(self):
        self.straggle(None)
