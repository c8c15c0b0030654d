"""Loops are restarted at random steps, with random changes, and compared with unbroken ones.

The gradient of a step depends only on the number of the step, so the optimiser's state must match
under any batch size. DILOCO_E2E_SEED is the first seed, and DILOCO_E2E_KILLS the number of seeds.
"""

import collections
import dataclasses
import itertools
import logging
import os
import random
import unittest
import warnings

import lightning
import torch
import torch.distributed as dist
import transformers
from support import Run
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.utils.data import DataLoader, DistributedSampler, IterableDataset, get_worker_info
from torchdata.stateful_dataloader import StatefulDataLoader
from two_layouts import may_end_early

from diloco import huggingface
from diloco.lightning import DilocoCallback

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)
ROWS = 24
LONGEST = 5 * ROWS  # No scenario reads more samples.


@dataclasses.dataclass(frozen=True)
class Setup:
    loop: str
    data: str
    is_sharded: bool
    batch_size: int = 2
    ranks: int = 1
    processes: int = 0
    order: int = 0
    first_step: int = 0
    steps: int = LONGEST // 2


class Stream(IterableDataset):
    def __iter__(self):
        info = get_worker_info()
        share, shares = (info.id, info.num_workers) if info else (0, 1)
        return ({"row": row} for row in range(share, ROWS, shares))


class Model(lightning.LightningModule):
    def __init__(self, setup):
        super().__init__()
        self.weights = nn.ParameterList(torch.ones(4) for _ in range(3))
        self.plan, self.seen = setup, []

    def forward(self, row):
        self.seen.append(row.tolist())
        step = self.plan.first_step + len(self.seen)
        return {"loss": sum((step + n) % 5 * each.sum() for n, each in enumerate(self.weights))}

    def training_step(self, batch):
        return self(**batch)["loss"]

    def configure_optimizers(self):
        parameters = list(self.parameters())
        random.Random(self.plan.order).shuffle(parameters)
        self.adam = torch.optim.Adam(parameters, lr=1e-3)
        return self.adam


def dataset(setup):
    return Stream() if setup.data == "stream" else [{"row": row} for row in range(ROWS)]


def loader(setup, rank):
    rows, options = dataset(setup), {"num_workers": setup.processes}
    if setup.data == "sampler":
        options["sampler"] = DistributedSampler(rows, setup.ranks, rank)
    elif setup.data != "stream":
        options |= {"shuffle": True, "generator": torch.Generator().manual_seed(1)}
    kind = StatefulDataLoader if setup.data == "stateful" else DataLoader
    return kind(rows, setup.batch_size, **options)


def plain_loop(run, model, setup, rank, joins):
    if setup.is_sharded:
        fully_shard(model, mesh=init_device_mesh("cpu", (setup.ranks,)))
    optimizer = model.configure_optimizers()
    with run.worker(model, optimizer, **joins) as worker:
        for batch in itertools.islice(worker.batches(loader(setup, rank)), setup.steps):
            model(**batch)["loss"].backward()
            optimizer.step()
            optimizer.zero_grad()


class Limit(transformers.TrainerCallback):
    """A small max_steps would also limit the epochs, of which the first may be a short one."""

    def __init__(self, steps):
        self.steps = steps

    def on_step_end(self, args, state, control, **_):
        control.should_training_stop = state.global_step == self.steps


def trainer_loop(run, model, setup, rank, joins):
    arguments = transformers.TrainingArguments(
        run.path("trainer"),
        max_steps=1000,
        per_device_train_batch_size=setup.batch_size,
        dataloader_num_workers=setup.processes,
        max_grad_norm=0,
        save_strategy="no",
        disable_tqdm=True,
        use_cpu=True,
        ddp_backend="gloo" if setup.ranks > 1 else None,
    )
    trainer = transformers.Trainer(
        model,
        arguments,
        train_dataset=dataset(setup),
        optimizers=(model.configure_optimizers(), None),
        callbacks=[huggingface.DilocoCallback(**joins), Limit(setup.steps)],
    )
    trainer.remove_callback(transformers.PrinterCallback)
    trainer.train()


def lightning_loop(run, model, setup, rank, joins):
    lightning.Trainer(
        accelerator="cpu",
        devices=setup.ranks,
        strategy="ddp" if setup.ranks > 1 else "auto",
        barebones=True,
        max_steps=setup.steps,
        callbacks=[DilocoCallback(**joins)],
    ).fit(model, loader(setup, rank))


LOOPS = {"plain": plain_loop, "trainer": trainer_loop, "lightning": lightning_loop}
STARTS = itertools.count()


def start(run, setup, name):
    """Returns the samples of each step, the optimiser's state by name, and the warnings."""
    number = next(STARTS)

    def rank_main(_, rank):
        if setup.ranks > 1:
            size = str(setup.ranks)
            os.environ.update(RANK=str(rank), LOCAL_RANK=str(rank), WORLD_SIZE=size)
            os.environ.update(LOCAL_WORLD_SIZE=size, MASTER_ADDR="127.0.0.1", MASTER_PORT="1")
        said, handler = [], logging.Handler(logging.WARNING)
        handler.emit = lambda record: said.append(record.getMessage())
        logging.getLogger("diloco").addHandler(handler)
        logging.getLogger("diloco").setLevel(logging.WARNING)
        warnings.simplefilter("ignore")
        model = Model(setup)
        joins = {"coordinator": run.address, "name": name, "scratch": run.path(name)}
        with may_end_early():
            LOOPS[setup.loop](run, model, setup, rank, joins)
        state = {
            name: {
                key: value.full_tensor() if hasattr(value, "full_tensor") else value
                for key, value in model.adam.state[parameter].items()
            }
            for name, parameter in model.named_parameters()
        }
        seen = [None] * setup.ranks
        dist.all_gather_object(seen, model.seen)
        if rank == 0:
            steps = [sum(batches, []) for batches in zip(*seen, strict=True)]
            torch.save((steps, state, said), run.path(f"result-{number}"))

    run.fork_ranks(rank_main, number, setup.ranks)
    run.join_forks()
    return torch.load(run.path(f"result-{number}"))


def state_after(first, last):
    model = Model(Setup("plain", "", False, first_step=first))
    optimizer = model.configure_optimizers()
    for _ in range(first, last):
        model(torch.zeros(1))["loss"].backward()
        optimizer.step()
        optimizer.zero_grad()
    return {name: optimizer.state[each] for name, each in model.named_parameters()}


def changed(setup, dice):
    choices = {"batch_size": (1, 2, 3, 4), "processes": (0, 2), "order": range(6)}
    if setup.data == "sampler":
        choices["ranks"] = (1, 2)
    changes = {key: dice.choice(values) for key, values in choices.items() if dice.random() < 0.5}
    first_step = setup.first_step + setup.steps
    return dataclasses.replace(setup, first_step=first_step, steps=dice.randint(1, 6), **changes)


class RandomRestarts(unittest.TestCase):
    def test_each_continuation_is_exact_or_has_said_what_differs(self):
        first = int(os.environ.get("DILOCO_E2E_SEED", 0))
        self.counts = collections.Counter()
        for seed in range(first, first + int(os.environ.get("DILOCO_E2E_KILLS", 48))):
            with self.subTest(seed=seed):
                self.scenario(seed)
        print(dict(self.counts))

    def scenario(self, seed):
        dice, loop = random.Random(seed), list(LOOPS)[seed % 3]
        kinds = ["sampler", "stream", "generator", "stateful"][: 2 if loop == "trainer" else 4]
        data = kinds[seed // 3 % len(kinds)]
        whole = Setup(loop, data, loop == "plain" and dice.random() < 0.5)
        if data == "stateful":
            whole = dataclasses.replace(whole, processes=dice.choice((0, 2)))
        with Run(Model(whole), rounds=999, screen={"norm": "never", "replay": False}) as run:
            order = sum(start(run, whole, "whole")[0], [])
            setup = dataclasses.replace(whole, steps=dice.randint(1, 16))
            done, warm_since = len(sum(start(run, setup, "broken")[0], [])), 0
            for _ in range(3):
                before, setup = setup, changed(setup, dice)
                steps, state, said = start(run, setup, "broken")
                self.assertEqual(len(steps), setup.steps, (setup, said))
                if setup.is_sharded and setup.ranks != before.ranks:
                    self.take_warning(said, "starts without its state.*number of ranks")
                    warm_since = setup.first_step
                wanted = state_after(warm_since, setup.first_step + setup.steps)
                torch.testing.assert_close(state, wanted, rtol=0, atol=0)
                if data == "stream" and setup.processes:
                    self.take_warning(said, "not moved.*2 loader processes now")
                    self.assertEqual((steps[0][0], said), (0, []))
                    return
                if data == "stateful" and setup.processes != whole.processes:
                    # torchdata shuffles differently with and without processes.
                    self.take_warning(said, "not moved.*same samples")
                    self.assertEqual(said, [])
                    return
                if again := done % ROWS % (setup.batch_size * setup.ranks):
                    self.take_warning(said, f"so {again} of them are repeated")
                    done -= again
                self.assertEqual(said, [], setup)
                for samples in steps:
                    self.assertCountEqual(samples, order[done : done + len(samples)], setup)
                    done += len(samples)
                self.counts["continuations"] += 1

    def take_warning(self, said, words):
        self.assertTrue(said, words)
        self.assertRegex(said.pop(0), words)
        self.counts["warnings"] += 1
