"""Lightning and the example for FSDP2, with the packages of `tests/setup --frameworks`."""

import contextlib
import itertools
import logging
import runpy
import signal
import sys
import unittest
import warnings
from pathlib import Path

import lightning
import torch
from accelerate import Accelerator, DataLoaderConfiguration
from equivalence_test import EXACT, ROUNDS, reference
from examples_test import short_run
from support import INTERVAL, ROOT, Net, Run, adam, assert_holds, data, diloco, step
from torch.utils.data import DataLoader, DistributedSampler
from two_layouts import job

from diloco.lightning import DilocoCallback

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)
ROWS = torch.arange(10)


class Module(lightning.LightningModule):
    def __init__(self, on_batch=lambda count: None):
        super().__init__()
        self.net, self.seen, self.rates, self.on_batch = Net(), [], [], on_batch

    def training_step(self, batch):
        self.on_batch(len(self.seen))
        self.seen.append(batch.tolist())
        self.rates.append(self.optimizers().param_groups[0]["lr"])
        return self.net(batch)

    def configure_optimizers(self):
        return adam(self)


def fit(run, module, loader, site=0, schedule=None, is_short=False, **settings):
    name = f"site-{site}"
    callback = DilocoCallback(
        coordinator=run.address, name=name, scratch=run.path(name), schedule=schedule
    )
    trainer = lightning.Trainer(
        accelerator="cpu",
        callbacks=[callback],
        default_root_dir=run.dir,
        **{"max_epochs": -1, "barebones": True, **settings},
    )
    ending = unittest.TestCase().assertRaisesRegex(diloco.DilocoError, "ended before the run")
    with warnings.catch_warnings(action="ignore"), ending if is_short else contextlib.nullcontext():
        trainer.fit(module, loader)
    return trainer, callback.worker


class Lightning(unittest.TestCase):
    def test_two_trainers_that_accumulate_match_plain_diloco(self):
        def site(number):
            halves = (half for batch in data(number) for half in batch.chunk(2))
            _, worker = fit(run, Module(), halves, number, accumulate_grad_batches=2, min_steps=99)
            self.assertTrue(worker.finished)

        with Run(Module(), workers=2, rounds=ROUNDS, **EXACT) as run:
            run.fork(site, 1)
            with self.assertNoLogs("diloco", "WARNING"):
                site(0)
            run.join_forks()
            wanted = {f"net.{name}": tensor for name, tensor in reference(Net).items()}
            torch.testing.assert_close(run.export(), wanted, rtol=0, atol=1e-5)
            self.assertGreater(run.status()["workers"][0]["progress"]["loss"], 0)
            late = Module()
            fit(run, late, data(2), 2)
            assert_holds(late, run.export(out="again"))

    def test_restarts_after_a_limit_an_exception_and_sigterm(self):
        def loader():
            return DataLoader(ROWS, 2, sampler=DistributedSampler(ROWS, 1, 0))

        def sigterm(count):
            if count == 1:
                signal.raise_signal(signal.SIGTERM)

        plain, wanted = loader(), []
        for epoch in range(4):
            plain.sampler.set_epoch(epoch)
            wanted += [batch.tolist() for batch in plain]
        first, failing, last = Module(), Module(lambda _: 1 / 0), Module()
        stopped = Module(sigterm)
        with Run(Module(), rounds=4) as run:
            with self.assertRaisesRegex(diloco.DilocoError, "ended before the run.*max_steps"):
                fit(run, first, loader(), schedule={"decay": "linear"}, max_steps=2 * INTERVAL)
            self.assertRaises(ZeroDivisionError, fit, run, failing, loader())
            self.assertRaises(SystemExit, fit, run, stopped, loader())
            trainer, worker = fit(run, last, loader())
        self.assertTrue(worker.finished)
        seen = first.seen + stopped.seen + last.seen
        self.assertEqual(seen, wanted[: len(seen)])
        self.assertEqual(next(iter(trainer.optimizers[0].state.values()))["step"], len(seen))
        torch.testing.assert_close(first.rates, [0.01 * (15 - n) / 16 for n in range(8)])

    def test_a_rollback_ends_training_and_a_restart_returns_to_its_rows(self):
        def roll_back(count):
            if count == 2 * INTERVAL - 1:
                run.coordinator.kill()
                run.must("rollback", run.path("state"), "--to", "1")
                run.start_coordinator()

        with Run(Module(), rounds=2) as run:
            with self.assertRaisesRegex(diloco.TemporaryDilocoError, "returns to their rows"):
                fit(run, Module(roll_back), DataLoader(ROWS))
            fit(run, again := Module(), DataLoader(ROWS))
        self.assertEqual(again.seen, [[4], [5], [6], [7]])

    def test_a_continued_epoch_is_validated_and_its_last_accumulation_stepped(self):
        class Validated(Module):
            def val_dataloader(self):
                return DataLoader(ROWS, 10)

            def validation_step(self, batch):
                self.log("val_loss", float(len(self.seen)))

        settings = {"accumulate_grad_batches": 2, "barebones": False, "logger": False}
        settings |= {"is_short": True}
        settings |= {"enable_progress_bar": False, "enable_model_summary": False}
        with Run(Validated(), rounds=9) as run:
            fit(run, Validated(), DataLoader(ROWS, 2), max_steps=1, **settings)
            module = Validated()
            trainer, _ = fit(run, module, loader := DataLoader(ROWS, 2), max_epochs=1, **settings)
            self.assertEqual(run.status()["eval"]["loss"], 3)
        self.assertEqual((module.seen, trainer.global_step), ([[4, 5], [6, 7], [8, 9]], 2))
        self.assertIs(trainer.train_dataloader, loader)

    def test_fabric_is_not_in_the_names(self):
        inner = Net()
        fabric = lightning.Fabric(accelerator="cpu", devices=1)
        model, optimizer = fabric.setup(inner, adam(inner))
        with Run(model, rounds=2) as run, self.assertNoLogs("diloco", "WARNING"):
            with run.worker(model, optimizer) as worker:
                for batch in worker.batches(data(0)):
                    step(model, optimizer, batch)
            assert_holds(inner, run.export())


class Accelerate(unittest.TestCase):
    def test_a_stateful_shuffled_loader_continues_its_epoch(self):
        def start(steps):
            settings = DataLoaderConfiguration(use_stateful_dataloader=True)
            accelerator, model, seen = Accelerator(cpu=True, dataloader_config=settings), Net(), []
            loader = DataLoader(torch.arange(64), 4, shuffle=True)
            model, optimizer, loader = accelerator.prepare(model, adam(model), loader)
            with run.worker(model, optimizer) as worker:
                for rows in itertools.islice(worker.batches(loader), steps):
                    step(model, optimizer, rows % 17)
                    seen += accelerator.gather(rows).tolist()
            torch.save(seen, run.path(f"seen-{steps}-{accelerator.process_index}"))

        with Run(Net(), rounds=100) as run:
            for steps in (12, 4):
                job(run, 2, start, steps)
            seen = torch.load(run.path("seen-12-0")) + torch.load(run.path("seen-4-0"))
        self.assertCountEqual(seen[64:], range(64))


class Examples(unittest.TestCase):
    def test_fsdp2_with_two_ranks_for_each_worker(self):
        main = runpy.run_path(f"{ROOT}/worker/python/examples/llama_fsdp.py")["main"]

        def start(site, rank):
            joins = ["--coordinator", run.address, "--name", f"site-{site}"]
            sys.argv = ["llama", *(["--save-initial", run.initial] if site == 2 else joins)]
            with open(run.path(f"{site}-{rank}"), "w") as sys.stdout, contextlib.chdir(run.dir):
                with self.assertNoLogs("diloco", "WARNING"):
                    main()
            sys.stdout = sys.__stdout__

        with short_run(8) as run:
            run.fork_ranks(start, 2, 2)
            run.join_forks()
            run.start_coordinator()
            for site in range(2):
                run.fork_ranks(start, site, 2)
            run.join_forks()
            words = Path(run.path("0-0")).read_text().split()
            self.assertLess(float(words[-1]), float(words[2]) - 1)
            initial, final = run.initial_tensors(), run.export()
            self.assertEqual([name for name in initial if final[name].equal(initial[name])], [])
