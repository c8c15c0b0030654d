"""Runs two sites with different layouts, and compares the result with DiLoCo in plain PyTorch."""

import contextlib
import itertools
import multiprocessing
import os
import runpy
import sys
from collections.abc import Callable, Collection, Iterator
from typing import Any
from unittest import mock

import torch
import torch.distributed as dist
from support import INTERVAL, ROOT, Run, data, diloco, harness
from torch import nn

from diloco._worker.session import Session

from flatten_reference import flattened  # isort: skip

ROUNDS = 3
ROWS = 64  # Enough for updates of full rank, in which flattening does not amplify rounding.
VOCABULARY = 17
SETTINGS = {
    "sync": {"up": "fp32", "flatten": True, "fragments": 3, "stagger": False},
    "outer": {"lr": 0.7, "momentum": 0.9},
}
ADAM = {"lr": 0.003, "eps": 1e-3, "weight_decay": 0.01}
Tensors = dict[str, torch.Tensor]
# A site's function gets its number, the Worker's options and the most steps that it may make.
Site = Callable[[int, dict[str, Any], int], None]
_jobs = itertools.count()


def batches(site: int, share: int = 0, shares: int = 1) -> Iterator[torch.Tensor]:
    ids = data(site)
    while True:
        yield torch.cat([next(ids) for _ in range(ROWS // 8)]).chunk(shares)[share]


def start_job(run: Run, size: int, function: Callable[..., None], *arguments: object) -> None:
    """Forks the ranks of one process group, with the variables that torchrun would set."""
    store = "file://" + run.path(f"job-{next(_jobs)}")

    def main(rank: int) -> None:
        os.environ.update(RANK=str(rank), LOCAL_RANK=str(rank), WORLD_SIZE=str(size))
        os.environ.update(LOCAL_WORLD_SIZE=str(size), MASTER_ADDR="127.0.0.1")
        os.chdir(run.dir)
        dist.init_process_group("gloo", store, rank=rank, world_size=size)
        function(*arguments)
        dist.barrier()

    for rank in range(size):
        run.fork(main, rank)


def job(run: Run, size: int, function: Callable[..., None], *arguments: object) -> None:
    start_job(run, size, function, *arguments)
    run.join_forks()


def options(run: Run, site: int = 0) -> dict[str, Any]:
    name = f"site-{site}"
    return {"coordinator": run.address, "name": name, "scratch": run.path(name)}


def plain_diloco(
    theta: Tensors,
    make: Callable[[], tuple[Tensors, Callable[[torch.Tensor], torch.Tensor]]],
    hidden: Collection[str],
    rate: Callable[[int], float] = lambda step: 1.0,
) -> Tensors:
    """`make` returns a new model's parameters by their names in the run, and its loss function."""
    theta = {name: tensor.clone() for name, tensor in theta.items()}
    outer = torch.optim.SGD(theta.values(), nesterov=True, **SETTINGS["outer"])
    sites = [(*make(), batches(site)) for site in range(2)]
    optimizers = [torch.optim.AdamW(parameters.values(), **ADAM) for parameters, _, _ in sites]
    for number in range(ROUNDS):
        outer.zero_grad()
        for (parameters, loss, rows), optimizer in zip(sites, optimizers, strict=True):
            for name, parameter in parameters.items():
                parameter.detach().copy_(theta[name])
            for step in range(number * INTERVAL, (number + 1) * INTERVAL):
                optimizer.param_groups[0]["lr"] = ADAM["lr"] * rate(step)
                loss(next(rows)).backward()
                optimizer.step()
                optimizer.zero_grad()
            for name, parameter in parameters.items():
                update = theta[name] - parameter.detach()
                if name in hidden:
                    update = torch.from_numpy(flattened(update)).float()
                theta[name].grad = update / 2 + (
                    0 if theta[name].grad is None else theta[name].grad
                )
        outer.step()
    return theta


def new_run(**change: Any) -> Run:
    train = {"tokens": 2 * ROUNDS * INTERVAL * ROWS, "batch_tokens": ROWS}
    return Run(workers=2, **harness.merged({**SETTINGS, "train": train}, change))


@contextlib.contextmanager
def may_end_early() -> Iterator[None]:
    """Lets a test end a trainer before the run, which its adapter reports as an error."""
    try:
        yield
    except diloco.DilocoError as error:
        if "training has ended before the run" not in str(error):
            raise


def train_with_restart(run: Run, *sites: tuple[int, Site]) -> Tensors:
    """Each site is its number of ranks and their function. Both restart after the first round."""

    def start(steps: int) -> None:
        for number, (size, site) in enumerate(sites):
            start_job(run, size, site, number, options(run, number), steps)

    def have_returned() -> bool:
        states = [each["membership"] for each in run.status().get("workers", ())]
        return states == ["active"] * 2 or any(each.exitcode for each in run._forks)

    def held(*arguments: Any, report: Any = Session.step) -> None:
        returned.wait()
        report(*arguments)

    run.start_coordinator()
    start(INTERVAL)
    run.join_forks()
    returned = multiprocessing.Event()
    # The forks inherit this, without which the first site to return would make a round alone.
    with mock.patch.object(Session, "step", held):
        start(ROUNDS * INTERVAL)
    run.wait(have_returned, "both sites return")
    returned.set()
    run.join_forks()
    return run.export()


def assert_equal(found: Tensors, wanted: Tensors) -> None:
    print(f"off by {max((found[n] - wanted[n]).abs().max() for n in wanted):.1e}", flush=True)
    torch.testing.assert_close(found, wanted, rtol=0, atol=1e-5)


class Mlp(nn.Sequential):
    """Its sizes shard unevenly, and a cut between any two layers gives pipeline stages."""

    HIDDEN = ("2.weight", "4.weight")

    def __init__(self, *layers: Any) -> None:
        torch.manual_seed(0)
        own = nn.Embedding(VOCABULARY, 6), nn.LayerNorm(6), nn.Linear(6, 12), nn.Tanh()
        super().__init__(*layers or (*own, nn.Linear(12, 6), nn.Linear(6, VOCABULARY)))


def loss_of(logits: torch.Tensor, ids: torch.Tensor) -> torch.Tensor:
    return nn.functional.cross_entropy(logits.float(), (ids + 1) % VOCABULARY)


def plain_mlp() -> Tensors:
    def make() -> tuple[Tensors, Callable[[torch.Tensor], torch.Tensor]]:
        model = Mlp()
        return dict(model.named_parameters()), lambda ids: loss_of(model(ids), ids)

    return plain_diloco(Mlp().state_dict(), make, Mlp.HIDDEN)


def run_example(name: str, *flags: list[str], tokens: int = 512) -> None:
    """Trains a site of two ranks with each list of flags, and checks that every tensor moves."""
    main = runpy.run_path(f"{ROOT}/worker/python/examples/{name}")["main"]

    def start(*arguments: str) -> None:
        sys.argv = [name, *arguments]
        main()

    with Run(workers=2, train={"batch_tokens": tokens, "tokens": 4 * INTERVAL * tokens}) as run:
        job(run, 2, start, *flags[0], "--save-initial", run.initial)
        run.start_coordinator()
        for site, own in enumerate(flags):
            start_job(run, 2, start, *own, "--coordinator", run.address, "--name", f"site-{site}")
        run.join_forks()
        initial, final = run.initial_tensors(), run.export()
        assert run.folded() == run.settings["train"]["tokens"], run.folded()
        assert not [name for name in initial if final[name].equal(initial[name])]
