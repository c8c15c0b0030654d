"""What a restarted or late worker takes over: the optimiser's state, the data and the schedule."""

import itertools
import os
import signal
import unittest
from pathlib import Path
from unittest import mock

import torch
from support import INTERVAL, TOKENS, Net, Run, adam, assert_holds, data, diloco, step
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.utils.data import DataLoader, DistributedSampler

ROWS = torch.randint(17, (3 * TOKENS,), generator=torch.Generator().manual_seed(0))


def shuffled():
    return DataLoader(ROWS, TOKENS, shuffle=True, generator=torch.Generator().manual_seed(0))


def sampled():
    return DataLoader(ROWS, TOKENS, sampler=DistributedSampler(ROWS, 1, 0))


def train(run, loader, steps=None, make=Net, after_step=lambda count: None, **options):
    """A new process, as far as the worker can tell. Returns the model, its Adam and its batches."""
    model, seen = make(), []
    optimizer = adam(model)
    with run.worker(model, optimizer, **options) as worker:
        for batch in worker.batches(loader(worker)):
            after_step(len(seen))
            if len(seen) == steps:
                break
            step(model, optimizer, batch)
            seen.append(batch.tolist())
    return model, optimizer, seen


def steps_of(optimizer):
    return int(next(iter(optimizer.state.values()))["step"])


class Restarts(unittest.TestCase):
    def test_a_restart_changes_nothing(self):
        def trained(*stops):
            with Run(rounds=3) as run:
                diloco.save_initial(Net(), run.initial, exclude="blocks.2")
                run.start_coordinator()
                options = {"config": run.write_worker_file(0), "scratch": None}
                options["exclude"] = "blocks.2"
                parts = [train(run, lambda _: shuffled(), n, **options) for n in stops]
                self.assertTrue(os.path.exists(run.path("scratch-0", "python", "finished")))
            return parts[-1][0], [batch for part in parts for batch in part[2]]

        (model, batches), (wanted, wanted_batches) = (
            trained(INTERVAL, INTERVAL, None),
            trained(None),
        )
        self.assertEqual(batches, wanted_batches)
        assert_holds(model, wanted.state_dict())

    def test_a_killed_worker_jumps_to_its_epoch(self):
        def die(count):
            if count == 2 * INTERVAL + 1:
                signal.raise_signal(signal.SIGKILL)

        loader, wanted = sampled(), []
        for epoch in range(4):
            loader.sampler.set_epoch(epoch)
            wanted += [batch.tolist() for batch in loader]
        with Run(Net(), rounds=3) as run, mock.patch("diloco._data.seek._MOST_REPLAYED", 0):
            run.fork(train, run, lambda _: sampled(), None, Net, die).join()
            lock = run.path("site-0", "LOCK")
            run.wait(lambda: os.system(f"flock -n {lock} true") == 0, "the bridge has ended")
            _, optimizer, batches = train(run, lambda _: sampled())
        self.assertEqual(batches, wanted[2 * INTERVAL :])
        self.assertEqual(steps_of(optimizer), 3 * INTERVAL)

    def test_a_script_that_resumes_itself_or_declines_is_left_alone(self):
        def skipping(worker):
            return itertools.islice(data(0), worker.position // TOKENS, None)

        wanted = [batch.tolist() for batch in itertools.islice(data(0), 4)]
        with Run(Net()) as run:
            self.assertEqual(train(run, skipping, 2)[2] + train(run, skipping, 2)[2], wanted)
            model = Net()
            optimizer = adam(model)
            step(model, optimizer, ROWS)
            with run.worker(model, optimizer):
                self.assertEqual(steps_of(optimizer), 1)
            _, optimizer, batches = train(run, lambda _: data(0), 1, resume=False)
            self.assertEqual((steps_of(optimizer), batches), (1, wanted[:1]))
            Path(run.path("site-0", "python", "state-0.pt")).write_text("damaged")
            with self.assertLogs("diloco", "WARNING") as logs:
                self.assertEqual(steps_of(train(run, lambda _: data(1), 2)[1]), 2)
            self.assertIn("cannot read the state for restarts", logs.output[0])
            [kept] = Path(run.path("site-0", "python")).glob("unused-*-state-0.pt")
            self.assertEqual(kept.read_text(), "damaged")

    def test_a_script_that_seeks_to_its_position_does_not_skip_twice(self):
        def drops(worker, done):
            return itertools.islice(worker.batches(data(0)), done, None)

        def rotates(worker, done):
            return worker.batches(DataLoader(rows.roll(-done, 0), None))

        def only_asks(worker, _):
            return worker.batches(DataLoader(rows, None))

        rows = torch.stack(list(itertools.islice(data(0), 9)))
        self.enterContext(mock.patch("diloco._data.reader._MOST_HELD", 2))
        run = self.enterContext(Run(Net(), rounds=100))
        for site, read in enumerate((drops, rotates, only_asks)):
            seen = []
            for _ in range(3):
                model = Net()
                optimizer = adam(model)
                with run.worker(model, optimizer, site) as worker:
                    for batch in itertools.islice(read(worker, worker.position // TOKENS), 3):
                        step(model, optimizer, batch)
                        seen.append(batch.tolist())
            self.assertEqual(seen, rows.tolist(), read.__name__)

    def test_each_rank_resumes_its_shard(self):
        def rank_main(_, rank):
            def sharded():
                return fully_shard(Net(), mesh=init_device_mesh("cpu", (2,)))

            _, before, seen = train(run, lambda _: data(rank), INTERVAL + 1, sharded)
            _, after, _ = train(run, lambda _: data(rank), 0, sharded)
            torch.testing.assert_close(
                *(
                    [state["exp_avg"].full_tensor() for state in optimizer.state.values()]
                    for optimizer in (before, after)
                )
            )
            seen += train(run, lambda _: data(rank), 1, sharded)[2]
            self.assertEqual(seen, [b.tolist() for b in itertools.islice(data(rank), len(seen))])

        with Run(Net()) as run:
            run.fork_ranks(rank_main, 0, 2)
            run.join_forks()

    def test_an_extension_warms_up_a_scheduler_that_has_no_warm_up(self) -> None:
        def rates_to_the_end(run: Run) -> list[float]:
            model, rates = Net(), []
            optimizer = torch.optim.SGD(model.parameters(), lr=0.01)
            with run.worker(model, optimizer) as worker:
                schedule = diloco.scheduler(optimizer, worker, decay="constant")
                for batch in worker.batches(data(0)):
                    rates.append(round(schedule.get_last_lr()[0], 6))
                    step(model, optimizer, batch)
            return rates

        with Run(Net(), rounds=1) as run:
            self.assertEqual(rates_to_the_end(run), [0.01] * INTERVAL)
            run.must("set", "train.tokens", str((INTERVAL + 40) * TOKENS))
            self.assertEqual(rates_to_the_end(run), [0.005] + [0.01] * 39)

    def test_the_scheduler_follows_the_run_whoever_makes_the_steps(self):
        rates = []
        with Run(Net(), rounds=2) as run:
            for site in range(2):
                model = Net()
                groups = [{"params": model.blocks.parameters(), "lr": torch.tensor(0.5)}]
                optimizer = torch.optim.SGD([*groups, {"params": [model.embed.weight]}], lr=0.25)
                worker = run.worker(model, optimizer, site)
                schedule = diloco.scheduler(
                    optimizer, worker, warmup=0.5, decay="linear", final=0.5
                )
                with worker:
                    for batch in worker.batches(itertools.islice(data(site), INTERVAL)):
                        first, second = (float(group["lr"]) for group in optimizer.param_groups)
                        self.assertEqual([first, second], schedule.get_last_lr())
                        self.assertEqual(first, 2 * second)
                        rates.append((worker.progress, first))
                        step(model, optimizer, batch)
                        if site:
                            schedule.step()
        self.assertEqual(rates[:INTERVAL], [(n / 8, n / 8) for n in (1, 2, 3, 4)])
        self.assertEqual(rates[-1], (1, 0.25))
        for progress, rate in rates[INTERVAL:]:
            self.assertAlmostEqual(rate, 0.75 - progress / 2)
        for bad in ({"warmup": 100}, {"final": -1}, {"decay": "cos"}):
            with self.assertRaisesRegex(ValueError, f"{next(iter(bad))}=.*expected"):
                diloco.scheduler(optimizer, worker, **bad)
