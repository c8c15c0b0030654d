"""Sync hooks, validation losses and metrics, and the run as Coordinator shows it."""

import copy
import math
import tempfile
import unittest

import torch
from support import INTERVAL, TOKENS, Net, Run, adam, assert_holds, data, diloco, step
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.multiprocessing import ProcessRaisedException

ROUND = INTERVAL * TOKENS


def train(model, hook, site=0, every=1, **options):
    optimizer = adam(model)
    with diloco.Worker(model, optimizer, **options) as worker:
        if hook:
            worker.on_sync(hook, every)
        for batch in worker.batches(data(site)):
            step(model, optimizer, batch)
    return model


class GlobalModel(unittest.TestCase):
    def coordinator(self, rounds, workers=1, **sections):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        # The tests count versions and compare weights, which need whole rounds without overlap.
        sync = {"preset": "diloco", "interval": INTERVAL, "deadline": "10m"}
        sections["sync"] = sync | sections.get("sync", {})
        sections["outer"] = {"lr": "auto", "momentum": "auto"}
        self.options = {"name": "a", "scratch": f"{directory}/a"}
        return diloco.Coordinator(
            Net(),
            tokens=rounds * workers * ROUND,
            batch_tokens=TOKENS,
            workers=workers,
            directory=f"{directory}/run",
            **sections,
        )

    def test_sites_see_one_model_and_their_losses_are_averaged_by_tokens(self):
        def site(number):
            seen = {}

            def hook(sync):
                self.assertFalse(sync.model.training or torch.is_grad_enabled())
                seen[sync.version, sync.finished] = copy.deepcopy(sync.model.state_dict())
                # The second site leaves out one version.
                if (number, sync.version) != (1, 2):
                    loss = sync.version + 4 * number
                    sync.worker.log(validation_loss=loss, validation_tokens=1 + 2 * number)
                sync.worker.log(accuracy=torch.tensor(number), **{"val/odd": math.nan})

            self.assertTrue(train(Net(), hook, number).training)
            return seen

        with self.coordinator(3, workers=2) as run:
            first, second = run.run_workers(site)
            run.wait()
            status = run.status()
            self.assertRegex(run.ctl("status"), r"6\.0000")
        self.assertEqual(list(first), [(1, False), (2, False), (3, True)])
        torch.testing.assert_close(first, second, rtol=0, atol=0)
        run.load(final := Net())
        assert_holds(final, first[3, True])
        history = [(each.version, each.tokens, each.validation_loss) for each in run.history()]
        self.assertEqual(history, [(1, 64, 4), (2, 128, None), (3, 192, 6)])
        self.assertEqual((status.phase, status.version, status.tokens), ("finished", 3, 192))
        self.assertEqual(status.validation, diloco.Validation(3, 6, 4))
        metrics = status.workers["worker-1"].metrics
        self.assertEqual((metrics["accuracy"], math.isnan(metrics["val/odd"])), (1, True))

    def test_a_streaming_worker_shows_the_global_model_and_trains_as_without_a_hook(self):
        def hook(sync):
            run.ctl("export", "--out", out := f"{run.directory}/v{sync.version}")
            diloco.load_export(wanted := Net(), out)
            assert_holds(sync.model, wanted.state_dict())
            versions.append(sync.version)
            sync.model.embed.weight.zero_()

        models, versions = [], []
        for each in (hook, None):
            with self.coordinator(3, sync={"fragments": 2}) as run:
                models.append(train(Net(), each, every=2, coordinator=run.address, **self.options))
        self.assertEqual(versions[:2], [2, 4])
        assert_holds(models[0], models[1].state_dict())

    def test_a_fast_transfer_has_one_round_for_each_sync(self):
        seen = []
        with self.coordinator(5, sync={"transfer": "fast"}) as run:
            options = self.options | {"coordinator": run.address}
            train(Net(), lambda sync: seen.append(sync.version), every=2, **options)
            rounds = [(each.round, each.version) for each in run.history()]
        self.assertEqual(seen, [6, 12, 15])
        self.assertEqual(rounds, [(number, 3 * number) for number in range(1, 6)])

    def test_a_worker_that_starts_after_the_end_shows_each_hook_the_final_model_once(self):
        def hook(sync):
            seen.append((sync.version, sync.finished, sync.model.training))
            assert_holds(sync.model, final)
            sync.model.embed.weight.zero_()

        seen = []
        with Run(Net(), rounds=2) as run:
            options = {"coordinator": run.address, "name": "a", "scratch": run.path("a")}
            final = train(Net(), None, **options).state_dict()
            assert_holds(train(Net(), hook, every=5, on_sync=hook, **options), final)
            with diloco.Worker(model := Net(), adam(model), **options) as worker:
                worker.on_sync(hook)
        self.assertEqual(seen, [(2, True, False)] * 3)

    def test_a_rising_validation_loss_pauses_the_run(self):
        def hook(sync):
            sync.worker.log(validation_loss=[None, 2.0, 1.0, 1.6][sync.version])
            if sync.version == 3:
                sync.worker.stop()

        with self.coordinator(99, guard={"eval_rise": 0.5}) as run:
            with self.assertNoLogs("diloco", "WARNING"):
                self.assertEqual(run.status().validation, None)
            train(Net(), hook, coordinator=run.address, drain_timeout=600, **self.options)
            status = run.status()
        self.assertEqual(status.phase, "paused")
        self.assertIn("version 3 has loss 1.6000", status.reason)

    def test_every_rank_runs_the_hook_on_its_shards(self):
        def rank_main(_, rank):
            def hook(sync):
                loss = sync.model(next(data(9)))
                sync.worker.log(validation_loss=loss + rank)
                losses.append(float(loss))

            model, losses = fully_shard(Net(), mesh=init_device_mesh("cpu", (2,))), []
            train(model, hook, rank, coordinator=run.address, scratch=run.path("a"))
            self.assertEqual(len(losses), 2)

        with Run(Net(), rounds=2) as run:
            run.fork_ranks(rank_main, 0, 2)
            run.join_forks()
            (model := Net()).load_state_dict(run.export(), strict=False)
            wanted = model(next(data(9))).item() + 0.5
            self.assertAlmostEqual(run.status()["eval"]["loss"], wanted, places=5)

    def test_a_hook_that_fails_on_the_leader_ends_every_rank(self):
        def rank_main(_, rank):
            def hook(sync):
                if rank == 0:
                    raise diloco.DilocoError("the export has failed")

            with self.assertRaises(RuntimeError if rank else diloco.DilocoError):
                train(Net(), hook, coordinator=run.address, scratch=run.path("a"))

        with Run(Net(), rounds=2) as run:
            run.fork_ranks(rank_main, 0, 2)
            run.join_forks()

    def test_bad_input_and_a_failing_worker_are_named(self):
        model = Net()
        worker = diloco.Worker(model, adam(model))
        for words, call in {
            "expected a number": lambda: worker.log(phase="warm-up"),
            "at most 32 metrics": lambda: worker.log(**{f"m{n}": n for n in range(33)}),
            "needs the validation_loss": lambda: worker.log(validation_tokens=3),
            "every=0": lambda: worker.on_sync(print, 0),
            "resume='all'": lambda: diloco.Worker(model, adam(model), resume="all"),
        }.items():
            self.assertRaisesRegex((TypeError, ValueError), words, call)
        with self.assertRaisesRegex(ProcessRaisedException, "in a sync hook, log validation_loss"):
            with self.coordinator(2) as run:
                run.run_workers(lambda _: train(Net(), lambda sync: sync.worker.log(loss=1)))
