"""The callback for Hugging Face's Trainer."""

import sys
import threading
import unittest
from typing import Any
from unittest import mock

import torch
from support import INTERVAL, TOKENS, Run, children
from torch import nn
from transformers import PrinterCallback, Trainer, TrainerCallback, TrainingArguments

from diloco.huggingface import DilocoCallback


class Regression(nn.Linear):
    def __init__(self):
        super().__init__(2, 1)
        self.rows = []

    def forward(self, labels):
        self.rows.append(int(labels[0, 0]))
        return {"loss": super().forward(labels).square().mean()}


class Watch(TrainerCallback):
    def __init__(self, interrupt_at):
        self.interrupt_at, self.rates = interrupt_at, []

    def on_step_begin(self, args, state, control, optimizer, **_):
        if state.global_step == self.interrupt_at:
            raise KeyboardInterrupt
        self.rates.append(optimizer.param_groups[0]["lr"])


def trainer(run, site=0, interrupt_at=None, **changes):
    """Without a site, it is a plain Trainer."""
    settings = {"max_steps": 3 * INTERVAL, "learning_rate": 0.01, "warmup_steps": 2, **changes}
    arguments = TrainingArguments(
        run.path("trainer"),
        per_device_train_batch_size=1,
        save_strategy="no",
        disable_tqdm=True,
        use_cpu=True,
        **settings,
    )
    rows = [{"labels": torch.tensor([row, 1.0])} for row in range(5)]
    result = Trainer(Regression(), arguments, train_dataset=rows, eval_dataset=rows)
    result.remove_callback(PrinterCallback)
    result.watch = Watch(interrupt_at)
    result.add_callback(result.watch)
    if site is not None:
        name = f"site-{site}"
        result.joins = DilocoCallback(coordinator=run.address, name=name, scratch=run.path(name))
        result.add_callback(result.joins)
    return result


class Callback(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Run(Regression(), rounds=3))
        self.plain = trainer(self.cluster, site=None)
        self.plain.train()

    def test_an_interrupted_cell_runs_again_and_continues(self):
        first = trainer(self.cluster, interrupt_at=2 * INTERVAL + 1)
        self.assertRaises(KeyboardInterrupt, first.train)
        again = trainer(self.cluster)
        with self.assertNoLogs("diloco", "WARNING"):
            again.train()
        self.assertTrue(again.joins.worker.finished)
        self.assertEqual(again.model.rows, self.plain.model.rows[2 * INTERVAL :])
        self.assertEqual(int(again.optimizer.state[again.model.bias]["step"]), 3 * INTERVAL)
        rates = first.watch.rates[: 2 * INTERVAL] + again.watch.rates
        torch.testing.assert_close(rates, self.plain.watch.rates)

    def test_an_interrupted_trainer_leaves_the_run_by_itself(self):
        others = children()
        first = trainer(self.cluster, interrupt_at=1)
        self.assertRaises(KeyboardInterrupt, first.train)
        self.addCleanup(first.joins.worker.__exit__, KeyboardInterrupt)
        self.cluster.wait(lambda: children() <= others, "the bridge ends")
        self.assertEqual(self.cluster.folded(), 0)

    def test_a_loader_that_yields_while_the_watchdog_looks_does_not_end_training(self):
        run, others, looks = self.cluster, children(), []
        threads = set(threading.enumerate())

        def loader():
            yield sys._current_frames()

        class Race(TrainerCallback):
            def on_train_begin(self, args, state, control, **_):
                batches = loader()
                frames = next(batches)

                def look():
                    thread = threading.current_thread()
                    if thread.name == "diloco-watchdog" and thread not in threads:
                        looks.append(thread)
                    return dict(frames)

                with mock.patch("sys._current_frames", look):
                    run.wait(lambda: len(looks) > 1 or children() <= others, "the watchdog decides")

        raced = trainer(run)
        raced.add_callback(Race())
        raced.train()
        self.assertEqual(raced.model.rows, self.plain.model.rows)
        self.assertTrue(raced.joins.worker.finished)

    def test_the_decay_ends_with_the_run_and_the_warm_up_keeps_its_steps(self):
        endless = trainer(self.cluster, max_steps=1_000_000)
        endless.train()
        wanted = [0.01 * min(1, step / 2) * (11 - step) / 12 for step in range(3 * INTERVAL)]
        torch.testing.assert_close(endless.watch.rates, wanted, rtol=0, atol=1e-6)

    def test_a_restarted_schedule_warms_up_a_running_trainer_and_a_new_one(self) -> None:
        def extend(rounds: int) -> None:
            tokens = str(rounds * INTERVAL * TOKENS)
            self.cluster.must("set", "train.tokens", tokens, "--restart-schedule")

        class Extend(TrainerCallback):
            def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
                if state.global_step == INTERVAL + 1:
                    extend(5)

        running, new = (trainer(self.cluster, max_steps=1_000_000) for _ in range(2))
        running.add_callback(Extend())
        running.train()
        extend(8)
        new.train()
        wanted = [0.01 * min(1, step / 2) * (11 - step) / 12 for step in range(3 * INTERVAL)]
        for rates in (running.watch.rates[2 * INTERVAL :], new.watch.rates):
            torch.testing.assert_close(rates, wanted, rtol=0, atol=1e-6)

    def test_a_second_epoch_is_reported(self) -> None:
        for site, (steps, reports) in enumerate(((5, 0), (7, 1))):
            with self.assertLogs("diloco", "INFO") as logs:
                trainer(self.cluster, site, max_steps=steps).train()
            self.assertEqual("".join(logs.output).count("a further pass"), reports)

    def test_the_validation_loss_and_metrics_reach_the_run(self):
        first = trainer(
            self.cluster, eval_strategy="steps", eval_steps=INTERVAL, max_steps=INTERVAL
        )
        first.train()
        (logs,) = (each for each in first.state.log_history if "eval_loss" in each)
        status = self.cluster.status()
        self.assertEqual(
            (status["eval"]["version"], status["eval"]["loss"]), (1, logs["eval_loss"])
        )
        names = [metric["name"] for metric in status["workers"][0]["progress"]["metrics"]]
        self.assertEqual(names, ["eval_loss", "grad_norm"])

    def test_a_limit_that_ends_before_the_run_is_reported(self):
        with self.assertLogs("diloco", "WARNING") as logs:
            trainer(self.cluster, max_steps=2).train()
        self.assertEqual(len(logs.output), 1)
        self.assertRegex(logs.output[0], "ended before the run.*local.*max_steps")
