"""`train` and the callback for Hugging Face's Trainer."""

import contextlib
import pickle
import signal
import unittest
from typing import Any
from unittest import mock

import torch
from support import INTERVAL, TOKENS, Run, assert_holds, children, diloco, harness
from torch import nn
from transformers import PrinterCallback, Trainer, TrainerCallback, TrainingArguments
from transformers.optimization import get_linear_schedule_with_warmup
from two_layouts import options

from diloco._data.fingerprint import dataset_digest
from diloco._worker.session import Site
from diloco.huggingface import DilocoCallback, train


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


def trainer(run, site=0, interrupt_at=None, first_row=0, **changes):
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
    rows = [{"labels": torch.tensor([row, 1.0])} for row in range(first_row, first_row + 5)]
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

    def test_an_exception_outside_an_epoch_leaves_the_run(self) -> None:
        for event in ("on_train_begin", "evaluate", "on_epoch_begin"):
            joined = trainer(self.cluster, eval_on_start=True)
            joined.add_callback(later := TrainerCallback())
            owner = joined if event == "evaluate" else later
            with self.subTest(event), mock.patch.object(owner, event, side_effect=KeyError):
                self.assertRaises(KeyError, joined.train)
                self.assertFalse(joined.joins.worker.running)

    def test_the_loader_is_left_as_it_was(self) -> None:
        (joined := trainer(self.cluster)).train()
        loader = joined.callback_handler.train_dataloader.base_dataloader
        self.assertEqual(len(list(pickle.loads(pickle.dumps(loader)))), 5)

    def test_a_schedule_that_the_script_has_built_follows_the_run(self) -> None:
        joined = trainer(self.cluster, max_steps=1000)
        joined.lr_scheduler = get_linear_schedule_with_warmup(joined.create_optimizer(), 2, 1000)
        joined.train()
        self.assertEqual(joined.watch.rates, self.plain.watch.rates)

    def test_a_schedule_of_pytorch_catches_up_after_a_restart(self) -> None:
        first, second = trainer(self.cluster, max_steps=INTERVAL), trainer(self.cluster)
        for each in (first, second):
            each.lr_scheduler = torch.optim.lr_scheduler.StepLR(each.create_optimizer(), 1, 0.5)
        self.assertRaisesRegex(diloco.DilocoError, "ended before the run", first.train)
        second.train()
        rates = first.watch.rates + second.watch.rates
        self.assertEqual(rates, [rates[0] / 2**step for step in range(len(rates))])

    def test_sigterm_is_reported(self) -> None:
        joined = trainer(self.cluster)
        joined.model.register_forward_hook(lambda *_: signal.raise_signal(signal.SIGTERM))
        with self.assertRaisesRegex(diloco.TemporaryDilocoError, "before the run.*start it again"):
            joined.train()

    def test_the_decay_ends_with_the_run_and_the_warm_up_keeps_its_steps(self):
        endless = trainer(self.cluster, max_steps=1_000_000)
        endless.train()
        torch.testing.assert_close(endless.watch.rates, self.plain.watch.rates, rtol=0, atol=1e-6)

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
        for rates in (running.watch.rates[2 * INTERVAL :], new.watch.rates):
            torch.testing.assert_close(rates, self.plain.watch.rates, rtol=0, atol=1e-6)

    def test_an_extension_warms_up_a_trainer_that_has_no_warm_up(self) -> None:
        trainer(self.cluster, max_steps=1_000_000, warmup_steps=0).train()
        self.cluster.must("set", "train.tokens", str((3 * INTERVAL + 40) * TOKENS))
        longer = trainer(self.cluster, max_steps=1_000_000, warmup_steps=0)
        longer.train()
        rates = longer.watch.rates
        self.assertEqual(len(rates), 40)
        self.assertAlmostEqual(rates[1], 0.005)
        self.assertAlmostEqual(max(rates), 0.01)
        self.assertLess(rates[-1], 0.001)

    def test_a_second_epoch_is_reported(self) -> None:
        for site, (steps, reports) in enumerate(((5, 0), (7, 1))):
            with self.assertLogs("diloco", "INFO") as logs, contextlib.suppress(diloco.DilocoError):
                trainer(self.cluster, site, max_steps=steps).train()
            self.assertEqual("".join(logs.output).count("a further pass"), reports)

    def test_the_evaluation_of_a_local_model_is_only_a_metric(self):
        first = trainer(
            self.cluster, eval_strategy="steps", eval_steps=INTERVAL, max_steps=INTERVAL
        )
        self.assertRaisesRegex(diloco.DilocoError, "before the run", first.train)
        (logs,) = (each for each in first.state.log_history if "eval_loss" in each)
        status = self.cluster.status()
        self.assertFalse(status.get("eval"))
        metrics = status["workers"][0]["progress"]["metrics"]
        self.assertEqual(metrics, [{"name": "eval_loss", "value": logs["eval_loss"]}])

    def test_a_limit_that_ends_before_the_run_is_an_error(self):
        with self.assertRaisesRegex(diloco.DilocoError, "before the run.*max_steps") as error:
            trainer(self.cluster, max_steps=2).train()
        self.assertNotIsInstance(error.exception, diloco.TemporaryDilocoError)


class Losses(unittest.TestCase):
    def test_each_round_has_the_mean_of_its_steps(self) -> None:
        with Run(Regression(), rounds=3) as run:
            (joined := trainer(run, gradient_accumulation_steps=2, logging_steps=INTERVAL)).train()
            wanted = [logs["loss"] for logs in joined.state.log_history if "loss" in logs]
            found = [row.train_loss for row in run.history()]
        torch.testing.assert_close(torch.tensor(found), torch.tensor(wanted))

    def test_a_diverging_run_pauses_with_the_default_logging(self) -> None:
        def site(run: Run, is_owned: bool) -> None:
            def rising(model: Any, _: object, output: Any) -> Any:
                return {"loss": output["loss"] / 1000 + 1 + 5 * (len(model.rows) > 15 * INTERVAL)}

            joined = trainer(run, None if is_owned else 0, max_steps=400, learning_rate=1e-4)
            joined.model.register_forward_hook(rising)
            train(joined, **options(run)) if is_owned else joined.train()

        for is_owned in (False, True):
            with Run(Regression(), rounds=harness.ENDLESS, guard={"health": "pause"}) as run:
                run.fork(site, run, is_owned)
                run.wait(lambda: run.status()["phase"] == "paused", "the run pauses")
                self.assertIn("loss has risen", run.must("status"))


class Train(unittest.TestCase):
    def test_two_sites_have_the_true_length_and_their_own_orders(self) -> None:
        shape = {"lr_scheduler_type": "warmup_stable_decay", "warmup_steps": 0.25}
        shape |= {"lr_scheduler_kwargs": {"num_decay_steps": 4}, "logging_steps": 0.5}

        def site(number: int) -> None:
            joined = trainer(run, None, first_row=number, max_steps=1, **shape)
            train(joined, **options(run, number))
            self.assertEqual(joined.watch.rates, plain.watch.rates)
            self.assertEqual({logs["step"] for logs in joined.state.log_history}, {6, 12})
            self.assertEqual((joined.state.max_steps, joined.args.max_steps), (12, 1))
            torch.save([row - number for row in joined.model.rows], run.path(f"rows-{number}"))

        with Run(Regression(), workers=2, rounds=3) as run:
            (plain := trainer(run, None, **shape)).train()
            run.fork(site, 1)
            site(0)
            run.join_forks()
            self.assertNotEqual(*(torch.load(run.path(f"rows-{number}")) for number in range(2)))

    def test_ranks_keep_their_own_seeds_and_share_the_samplers(self) -> None:
        def seeds(site: int, rank: int) -> tuple[int, int]:
            with Run(Regression(), rounds=1) as run:
                joined, generator = trainer(run, None), torch.Generator().manual_seed(0)
                sampler = torch.utils.data.SubsetRandomSampler(range(5), generator)
                joined._get_train_sampler = lambda *_: sampler
                torch.manual_seed(rank)  # As GRPOTrainer does.
                train(joined, **options(run, site))
            return torch.initial_seed(), generator.initial_seed()

        own, samplers = zip(seeds(0, 0), seeds(0, 1), seeds(1, 0), strict=True)
        self.assertEqual(len(set(own)), 3)
        self.assertEqual(samplers[0], samplers[1])
        self.assertNotEqual(samplers[0], samplers[2])

    def test_evaluations_are_of_the_global_model_under_overlap(self) -> None:
        def measure(sync: diloco.Sync) -> None:
            rows = torch.stack([row["labels"] for row in joined.eval_dataset])
            true[sync.version] = sync.model(rows)["loss"].item()

        true: dict[int, float] = {}
        with Run(Regression(), rounds=5, sync={"overlap": 2}) as run:
            joined = trainer(run, None, eval_strategy="steps", eval_steps=2 * INTERVAL)
            train(joined, on_sync=measure, **options(run))
            found = {r.version: r.validation_loss for r in run.history() if r.validation_loss}
        torch.testing.assert_close(found, {v: true[v] for v in (2, 4, 5)}, rtol=1e-5, atol=0)

    def test_a_sites_speed_does_not_change_the_versions_that_it_evaluates(self) -> None:
        def slow(length: int = 2, **fields: Any) -> Site:
            return Site(length=length // 2, **fields)

        with Run(Regression(), rounds=5) as run, mock.patch("diloco._worker.session.Site", slow):
            train(trainer(run, None, eval_strategy="steps", eval_steps=0.4), **options(run))
            self.assertEqual([r.version for r in run.history() if r.validation_loss], [2, 4, 5])

    def test_a_stopped_site_raises_and_then_continues_its_data(self) -> None:
        with Run(Regression(), rounds=3) as run:
            first, second, late = (trainer(run, None) for _ in range(3))
            first.model.register_forward_hook(lambda *_: signal.raise_signal(signal.SIGTERM))
            with self.assertRaisesRegex(diloco.TemporaryDilocoError, "has not finished"):
                train(first, **options(run))
            for joined in (second, late):
                train(joined, **options(run))
            assert_holds(second.model, final := run.export())
            assert_holds(late.model, final)
        self.assertCountEqual((first.model.rows + second.model.rows)[:5], range(5))

    def test_a_stream_is_repeated(self) -> None:
        class Stream(torch.utils.data.IterableDataset):
            def __iter__(self) -> Any:
                return iter(rows)

        with Run(Regression(), rounds=3) as run:
            joined = trainer(run, None)
            rows, joined.train_dataset, joined.eval_dataset = joined.train_dataset, Stream(), None
            train(joined, **options(run))
        self.assertEqual(joined.model.rows, [step % 5 for step in range(3 * INTERVAL)])

    def test_a_second_site_with_the_same_rows_is_refused(self) -> None:
        class Stream(torch.utils.data.IterableDataset):
            def __iter__(self) -> Any:
                return iter([{"labels": torch.ones(2)}] * INTERVAL)

        def site(number: int) -> None:
            joined = trainer(run, number if is_stream else None)
            joined.train_dataset = Stream() if is_stream else joined.train_dataset
            joined.train() if is_stream else train(joined, **options(run, number))

        for is_stream in (False, True):
            with self.subTest(is_stream=is_stream), Run(Regression(), workers=2) as run:
                run.fork(site, 0)
                run.wait(lambda: run.status().get("workers"), "the first site joins")
                with self.assertRaisesRegex(diloco.DilocoError, "site-0 already trains on the"):
                    site(1)

    def test_the_digest_of_a_dataset_neither_moves_it_nor_mistakes_random_rows(self) -> None:
        class Stream(torch.utils.data.IterableDataset):
            def __init__(self, rows: Any) -> None:
                self.rows = rows

            def __iter__(self) -> Any:
                return self.rows

        class Noise(list[int]):
            def __getitem__(self, _: Any) -> Any:
                return torch.rand(2)

        self.assertNotEqual(dataset_digest([1, 2]), dataset_digest([1, 3]))
        for rows in (iter(range(3)), (row for row in range(3))):
            dataset_digest(stream := Stream(rows))
            self.assertEqual(list(stream), [0, 1, 2])
        before = torch.get_rng_state()
        self.assertEqual(dataset_digest(Noise([0])), "")
        self.assertTrue(torch.get_rng_state().equal(before))

    def test_a_second_owner_and_a_best_checkpoint_are_refused(self) -> None:
        with Run() as run:
            self.assertRaisesRegex(diloco.DilocoError, "remove DilocoCallback", train, trainer(run))
            best = trainer(run, None, load_best_model_at_end=True)
            self.assertRaisesRegex(diloco.DilocoError, "remove load_best", train, best)
