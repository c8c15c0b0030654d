"""A Python worker follows forks and new schedules, and never repeats data in silence."""

import itertools
import shutil
import unittest
from typing import Any

import torch
from support import INTERVAL, TOKENS, Net, Run, adam, data, diloco, step
from torch.utils.data import DataLoader

BATCHES = 16
ROUND = INTERVAL * TOKENS


def train(run: Run, *loops: int | None, **options: Any) -> tuple[list[int], list[float]]:
    """Runs loops of so many steps, and returns each step's batch number and relative rate."""
    model, seen, rates = Net(), [], []
    optimizer = adam(model)
    loader = DataLoader(torch.arange(BATCHES).repeat_interleave(TOKENS), TOKENS)
    with run.worker(model, optimizer, **options) as worker:
        schedule = diloco.scheduler(optimizer, worker, warmup=0.5, decay="linear")
        for steps in loops:
            for batch in itertools.islice(worker.batches(loader), steps):
                seen.append(int(batch[0]))
                rates.append(round(schedule.get_last_lr()[0] / optimizer.defaults["lr"], 6))
                step(model, optimizer, batch)
    return seen, rates


def repeats(run: Run) -> str:
    health = run.status()["health"]
    return " ".join(found["text"] for found in health if found["kind"] == "repeating_data")


def serve(run: Run, state: str) -> None:
    run.coordinator.terminate()
    run.settings["state"]["dir"] = state
    run.start_coordinator()


def roll_back(run: Run, version: int) -> None:
    run.coordinator.kill()
    run.must("rollback", run.path("state"), "--to", str(version))
    run.start_coordinator()


class Undone(unittest.TestCase):
    def test_a_restarted_loop_returns_to_the_undone_batches(self) -> None:
        with Run(Net(), rounds=3) as run:
            train(run, None)
            roll_back(run, 1)
            self.assertEqual(train(run, None)[0], list(range(4, 12)))

    def test_a_running_loop_returns_to_them(self) -> None:
        for version in (0, 1):
            model, seen = Net(), []
            optimizer = adam(model)
            loader = DataLoader(torch.arange(BATCHES), shuffle=True)
            with Run(model, rounds=4) as run, run.worker(model, optimizer) as worker:
                for batch in worker.batches(loader):
                    seen.append(int(batch))
                    step(model, optimizer, batch)
                    if len(seen) == 3 * INTERVAL:
                        roll_back(run, version)
                self.assertEqual(repeats(run), "")
            kept = version * INTERVAL
            self.assertCountEqual(seen[:kept] + seen[kept - BATCHES :], range(BATCHES))


class Extended(unittest.TestCase):
    def test_a_schedule_of_the_script_must_begin_again(self) -> None:
        def train_with(schedule: Any, steps: int | None) -> None:
            with run.worker(model, schedule.optimizer) as worker:
                for batch in itertools.islice(worker.batches(data(0)), steps):
                    step(model, schedule.optimizer, batch)
                    schedule.step()

        model, linear = Net(), torch.optim.lr_scheduler.LinearLR
        with Run(model, rounds=2) as run:
            train_with(decayed := linear(adam(model), 1.0, 0.1, 2 * INTERVAL), None)
            run.must("set", "train.tokens", str(20 * ROUND))
            with self.assertRaisesRegex(diloco.DilocoError, "extended.*diloco.scheduler"):
                train_with(decayed, None)
            self.assertEqual(run.folded(), 2 * ROUND)
            train_with(torch.optim.lr_scheduler.ConstantLR(adam(model), 0.1, 5), 2 * INTERVAL)


class LongRuns(unittest.TestCase):
    def assert_reports(self, run: Run, cause: str, *loops: int, **options: Any) -> None:
        with self.assertLogs("diloco", "INFO") as logs:
            train(run, *loops, **options)
        said = [line for line in logs.output if "repeats" in line]
        self.assertEqual([cause in line for line in said], [True] * bool(cause), said)
        self.assertRegex(repeats(run), cause or "^$")

    def test_a_further_pass_is_reported_once(self) -> None:
        with Run(Net(), rounds=100) as run:
            self.assert_reports(run, "", BATCHES)
            self.assert_reports(run, "a further pass over its loader", BATCHES + 1)

    def test_a_second_loop_over_the_loader_is_a_further_pass(self) -> None:
        with Run(Net()) as run:
            self.assert_reports(run, "a further pass", 2, 2)

    def test_a_restart_without_its_place_is_reported(self) -> None:
        with Run(Net()) as run:
            self.assert_reports(run, "", 2)
            shutil.rmtree(run.path("site-0", "python"))
            self.assert_reports(run, "lost its place in the data at a restart or fork", 2)
            self.assert_reports(run, "resume=False", 2, resume=False)
            # The newest place is now two steps old.
            self.assert_reports(run, "lost its place", 2)

    def test_a_fork_keeps_the_place_and_a_new_schedule_warms_up(self) -> None:
        schedule = [0.25, 0.5, 0.75, 1, 0.75, 0.5, 0.25, 0]
        with Run(Net(), rounds=2) as run:
            self.assertEqual(train(run, None), (list(range(8)), schedule))
            files = run.path("run.yaml"), "--config", run.path("branch.yaml")
            run.must("fork", *files, "--at=1", "--continue")
            serve(run, "state-branch")
            self.assertEqual(train(run, None), ([4, 5, 6, 7], schedule[4:]))
            self.assertEqual(repeats(run), "")
            serve(run, "state")
            run.must("set", "train.tokens", str(4 * ROUND), "--restart-schedule")
            self.assertEqual(train(run, None), (list(range(8, 16)), schedule))
            self.assertEqual(repeats(run), "")

    def test_an_unfinished_trunk_shares_its_scratch_directory_with_a_fork(self) -> None:
        with Run(Net()) as run:
            train(run, 3 * INTERVAL)
            files = run.path("run.yaml"), "--config", run.path("branch.yaml")
            run.must("fork", *files, "--at=1", "--continue")
            serve(run, "state-branch")
            self.assertEqual(train(run, 2)[0], [4, 5])
            serve(run, "state")
            self.assertEqual(train(run, 2)[0], [12, 13])
            self.assertEqual(repeats(run), "")

    def test_a_coordinator_starts_the_expected_workers(self) -> None:
        def work(number: int) -> bool:
            model = Net()
            optimizer = adam(model)
            with diloco.Worker(model, optimizer) as worker:
                for batch in worker.batches(data(number)):
                    step(model, optimizer, batch)
            return worker.finished

        settings = {"tokens": 4 * ROUND, "batch_tokens": TOKENS, "sync": {"interval": INTERVAL}}
        directory = self.enterContext(Run()).path("own")
        with diloco.Coordinator(
            Net(), directory=directory, join={"expected": 2}, **settings
        ) as coordinator:
            self.assertEqual(coordinator.run_workers(work), [True, True])
