"""What real training loops bring along: loaders, scalers, odd tensors and Trainer's options."""

import contextlib
import copy
import ctypes
import itertools
import os
import signal
import subprocess
import unittest
from pathlib import Path

import torch
from support import INTERVAL, TOKENS, Net, Run, adam, children, data, diloco, step
from torch import nn
from torch.utils.data import BatchSampler, DataLoader, DistributedSampler
from transformers import Trainer, TrainingArguments

from diloco.huggingface import DilocoCallback


class Loops(unittest.TestCase):
    def setUp(self):
        self.model = Net()
        self.optimizer = adam(self.model)
        self.cluster = self.enterContext(Run(self.model, rounds=2))
        self.worker = self.cluster.worker(self.model, self.optimizer)

    def scaled_step(self, scaler, loss):
        scaler.scale(loss).backward()
        scaler.step(self.optimizer)
        scaler.update()
        self.optimizer.zero_grad()
        self.worker.log(loss=loss)

    def test_sigterm_to_a_whole_job_spares_its_loader_and_submits_the_steps(self):
        def job():
            os.setpgid(0, 0)
            with self.worker:
                loader = iter(DataLoader([next(data(0))] * 99, None, num_workers=1))
                step(self.model, self.optimizer, next(loader))
                # From another process, because a loader takes its parent's signal as an order.
                if not (scheduler := os.fork()):
                    os.killpg(0, signal.SIGTERM)
                    os._exit(0)
                self.assertEqual(os.waitpid(scheduler, 0)[1], signal.SIGTERM)
                self.assertEqual(len(list(itertools.islice(loader, 5))), 5)
            (process,) = loader._workers
            process.terminate()
            process.join()

        self.cluster.fork(job)
        self.cluster.join_forks()
        self.cluster.wait_version(1)
        self.assertEqual(int(self.cluster.status()["folded_tokens"]), TOKENS)

    def test_a_loader_that_is_stuck_in_native_code_can_be_terminated(self) -> None:
        def stick(_: object) -> None:
            # system() resumes its wait after a signal, and the command ends with the loader.
            command = f"touch {stuck}; while kill -0 $PPID 2>&-; do sleep 0.1; done"
            ctypes.CDLL(None).system(command.encode())

        stuck = Path(self.cluster.path("stuck"))
        with self.worker:
            loader = iter(DataLoader([0], num_workers=1, collate_fn=stick))
            (process,) = loader._workers
            self.addCleanup(process.kill)
            self.cluster.wait(stuck.exists, "the loader is stuck")
        process.terminate()
        self.cluster.wait(lambda: process.exitcode == 0, "the loader ends")

    def test_a_program_that_a_loader_starts_obeys_sigterm(self) -> None:
        def decode(_: object) -> int:
            with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as decoder:
                decoder.terminate()
            return decoder.returncode

        with self.worker:
            codes = list(DataLoader([0], num_workers=1, collate_fn=decode))
        self.assertEqual(codes, [-signal.SIGTERM])

    def test_a_step_without_a_loss_does_not_repeat_the_last(self) -> None:
        with self.worker:
            self.worker.log(loss=1.5)
            for batch in self.worker.batches(data(0)):
                step(self.model, self.optimizer, batch)
        self.assertEqual([row.train_loss for row in self.cluster.history()], [1.5, None])

    def test_a_sampler_inside_a_batch_sampler_reshuffles(self):
        ids = torch.arange(17)
        loader = DataLoader(
            ids, batch_sampler=BatchSampler(DistributedSampler(ids, 1, 0), 17, False)
        )
        with self.worker:
            first, second = itertools.islice(self.worker.batches(loader), 2)
        self.assertFalse(first.equal(second))

    def test_a_skipped_batch_is_no_step_and_does_not_spoil_the_next(self):
        scaler = torch.amp.GradScaler("cpu")
        with self.worker, self.assertNoLogs("diloco", "WARNING"):
            for count, batch in enumerate(self.worker.batches(data(0)), 1):
                self.scaled_step(scaler, self.model(batch) * (torch.inf if count == 2 else 1))
        self.assertEqual(count, 2 * INTERVAL + 1)

    def test_a_scaler_does_not_hide_a_diverged_model(self):
        scaler = torch.amp.GradScaler("cpu")
        bias = self.model.blocks[0].bias
        with self.assertRaisesRegex(diloco.DilocoError, "0.bias is not finite"), self.worker:
            bias.data.fill_(torch.nan)
            for _ in self.worker.batches(iter(range(2000))):
                self.scaled_step(scaler, bias.square().sum())

    def test_a_loop_that_never_steps_is_told_and_notices_a_dead_bridge(self):
        others = children()
        with self.assertRaisesRegex(diloco.DilocoError, "signal 9"), self.worker:
            batches = self.worker.batches([0])
            with self.assertLogs("diloco", "WARNING") as logs:
                list(itertools.islice(batches, 1001))
            self.assertIn("no step in 1000 batches", logs.output[0])
            os.kill((children() - others).pop(), signal.SIGKILL)
            self.cluster.wait(lambda: next(batches), "the loop raises")

    def test_logged_tensors_may_be_overwritten(self):
        with self.worker:
            for batch in self.worker.batches(data(0)):
                step(self.model, self.optimizer, batch)
                loss, tokens = torch.tensor(1.5), torch.tensor(TOKENS)
                self.worker.log(loss=loss, tokens=tokens)
                loss.zero_()
                tokens.zero_()
        self.assertEqual(self.worker.position, (2 * INTERVAL - 1) * TOKENS)
        self.assertEqual(self.cluster.status()["workers"][0]["progress"]["loss"], 1.5)

    def test_status_shows_the_experts_load(self):
        with self.worker:
            self.assertNotIn("experts", self.cluster.must("status"))
            for batch in itertools.islice(data(0), 2):
                self.worker.log(expert_load=2.5)
                step(self.model, self.optimizer, batch)
            line = "the busiest gets 2.50 times an even share"
            self.cluster.wait(lambda: line in self.cluster.must("status"), "the load")

    def test_a_step_that_calls_its_base_class_counts_once(self):
        class Derived(torch.optim.AdamW):
            def step(self):
                return super().step()

        optimizer = Derived(self.model.parameters())
        with self.cluster.worker(self.model, optimizer) as worker:
            step(self.model, optimizer, next(data(0)))
            self.assertEqual(worker.position, TOKENS)

    def test_the_default_scratch_of_an_abandoned_run_is_set_aside(self):
        def join(run, **options):
            with diloco.Worker(self.model, self.optimizer, run.address, "a", **options) as worker:
                self.assertTrue(worker.running)

        with contextlib.chdir(self.cluster.dir), Run(self.model) as second:
            join(self.cluster)
            with self.assertRaisesRegex(diloco.DilocoError, "another run"):
                join(second, scratch="diloco-scratch/a")
            join(second)
            self.assertEqual(len(list(Path("diloco-scratch").glob("a*/identity.json"))), 2)

    def test_two_workers_with_the_default_name_are_told_to_choose(self):
        def worker():
            return diloco.Worker(self.model, self.optimizer, self.cluster.address)

        with contextlib.chdir(self.cluster.dir), worker():
            with self.assertRaisesRegex(diloco.DilocoError, "needs its own name="), worker():
                pass


class Models(unittest.TestCase):
    def test_a_variance_beyond_fp16_raises_and_the_advice_works(self):
        model = nn.BatchNorm1d(1, momentum=1)
        optimizer = adam(model)

        def train():
            with run.worker(model, optimizer) as worker:
                for _ in worker.batches(iter(range(5 * INTERVAL))):
                    model(torch.tensor([[-1e3], [1e3]])).sum().backward()
                    optimizer.step()

        with Run(model, rounds=2, sync={"up": "fp16"}) as run:
            with self.assertRaisesRegex(diloco.DilocoError, "running_var.* overflows fp16"):
                train()
            run.must("set", "sync.up", "fp32")
            train()
            self.assertEqual(run.export()["running_var"], 2e6)

    def test_parameters_that_share_memory_are_tied(self):
        model = nn.Sequential(*(nn.Linear(3, 3, bias=False) for _ in range(3)))
        model[1].weight.data = model[0].weight.data
        model[2].weight = nn.Parameter(model[0].weight.T)
        with Run(model) as run:
            self.assertEqual(list(run.export()), ["0.weight"])

    def test_buffers_that_cannot_be_averaged_are_named(self):
        model = Net()
        model.register_buffer("cache", torch.ones(2, 2))
        optimizer = adam(model)
        with Run(model) as run:
            refusal = self.assertRaisesRegex(diloco.DilocoError, r"cache .* \[2, 2\] to \[2, 3\]")
            with refusal, run.worker(model, optimizer) as worker:
                model.cache = torch.ones(2, 3)
                for batch in worker.batches(data(0)):
                    step(model, optimizer, batch)
            model.cache = model.cache.to_sparse()
            with self.assertRaisesRegex(diloco.DilocoError, "cache is sparse"):
                diloco.save_initial(model, run.initial)

    def test_trainer_submits_its_last_weights_and_may_not_load_its_best_checkpoint(self):
        class Regression(nn.Linear):
            def forward(self, labels):
                return {"loss": super().forward(labels).mean()}

        model = Regression(2, 1)
        start = copy.deepcopy(model.state_dict())
        rows = [{"labels": torch.ones(2)}]
        with Run(model, sync={"up": "fp32"}, outer={"lr": 1, "momentum": 0}) as run:
            settings = TrainingArguments(
                run.path("trainer"),
                max_steps=3,
                optim="sgd",
                learning_rate=1,
                lr_scheduler_type="constant",
                max_grad_norm=0,
                eval_strategy="epoch",
                save_strategy="epoch",
                load_best_model_at_end=True,
                greater_is_better=True,  # The first checkpoint wins.
                disable_tqdm=True,
                use_cpu=True,
            )
            callback = DilocoCallback(coordinator=run.address, name="a", scratch=run.path("a"))

            def train(words):
                with self.assertRaisesRegex(diloco.DilocoError, words):
                    Trainer(model, settings, None, rows, rows, callbacks=[callback]).train()

            run.fork(train, "load_best_model_at_end")
            run.join_forks()
            settings.load_best_model_at_end = False
            run.fork(train, "ended before the run")
            run.join_forks()
            run.wait_version(1)
            torch.testing.assert_close(run.export(), {name: t - 3 for name, t in start.items()})
