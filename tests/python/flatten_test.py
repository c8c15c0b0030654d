"""`sync.flatten` in the Python worker, against the reference of the built-in trainer."""

import itertools
import shutil
import tempfile
import unittest
from pathlib import Path

import torch
from support import INTERVAL, ROOT, TOKENS, Net, Run, adam, data, diloco, harness, step
from torch import nn
from torch.distributed.fsdp import fully_shard

from diloco._worker.flatten import flatten_spectrum

from flatten_reference import ONE_UPDATE, assert_flattened, distance, flattened  # isort: skip

HIDDEN = ("blocks.0.weight", "blocks.3.weight")
FLATTENED = harness.merged(ONE_UPDATE, {"sync": {"flatten": True}})


def first_update(flatten, ranks):
    with Run(Net(), rounds=1, **harness.merged(ONE_UPDATE, {"sync": {"flatten": flatten}})) as run:

        def train(site, rank):
            model = Net()
            if ranks > 1:
                fully_shard(model)
            optimizer = adam(model)
            with run.worker(model, optimizer, site) as worker:
                for batch in worker.batches(data(rank)):
                    step(model, optimizer, batch)
            assert worker.flattened == (HIDDEN if flatten else ()), worker.flattened

        run.fork_ranks(train, 0, ranks)
        run.join_forks()
        before, after = run.export("--version", "0", out="before"), run.export()
    return {name: (before[name] - after[name]).numpy() for name in before}


def two_heads() -> nn.ModuleDict:
    torch.manual_seed(0)
    return nn.ModuleDict(
        {"body": nn.Linear(6, 16), "lm_head": nn.Linear(16, 9), "score": nn.Linear(16, 1)}
    )


def train_masked(
    model: nn.ModuleDict, **options: object
) -> tuple[tuple[str, ...], torch.Tensor, torch.Tensor]:
    """Returns worker.flattened, and how far the body's masked and other weights have moved."""
    weight = model.body.weight
    masked = torch.rand(weight.shape) < 0.5
    optimizer = torch.optim.SGD(model.parameters(), lr=0.5)
    with diloco.Worker(model, optimizer, **options) as worker:
        before = weight.detach().clone()
        for inputs in worker.batches(torch.randn(INTERVAL, TOKENS, 6, dtype=weight.dtype)):
            hidden = model.body(inputs).tanh()
            (model.lm_head(hidden).square().mean() + model.score(hidden).mean()).backward()
            weight.grad[masked] = 0
            optimizer.step()
            optimizer.zero_grad()
    assert worker.finished
    moved = (weight.detach() - before).abs()
    return worker.flattened, moved[masked], moved[~masked]


class Flatten(unittest.TestCase):
    def test_a_run_flattens_the_hidden_matrices_alone_also_under_fsdp(self):
        for ranks in (1, 2):
            plain, flat = first_update(False, ranks), first_update(True, ranks)
            assert_flattened(self, plain, flat, set(HIDDEN))

    def test_any_shape_and_magnitude_matches_the_reference(self):
        generator = torch.Generator().manual_seed(1)
        shapes = [(1, 1), (1, 300), (300, 2), (64, 64), (96, 40)]
        for shape, scale in itertools.product(shapes, (1e-30, 1, 1e25)):
            update = torch.randn(shape, generator=generator) * scale
            self.assertLess(
                distance(flatten_spectrum(update), flattened(update)), 1e-4
            )

    def test_degenerate_updates(self):
        zero, rank_one = torch.zeros(5, 7), torch.outer(torch.arange(5.0), torch.arange(7.0))
        self.assertEqual(flatten_spectrum(zero).tolist(), zero.tolist())
        self.assertLess(
            distance(flatten_spectrum(rank_one), flattened(rank_one)), 1e-2
        )

    def test_weights_that_no_step_changed_stay_unchanged(self) -> None:
        # The global model is fp32, so a bf16 worker starts from rounded values.
        for dtype in (torch.float32, torch.bfloat16):
            with self.subTest(dtype), Run(two_heads(), rounds=1, **FLATTENED) as run:
                names, masked, others = train_masked(
                    two_heads().to(dtype), coordinator=run.address, scratch=run.path("scratch")
                )
                self.assertEqual(names, ("body.weight",))
                self.assertEqual(masked.max(), 0)
                self.assertGreater(others.median(), 0)

    def test_patterns_choose_the_matrices(self) -> None:
        model = two_heads()
        with Run(model, rounds=1, **FLATTENED) as run:
            options = {"coordinator": run.address, "scratch": run.path("scratch")}
            with self.assertRaisesRegex(TypeError, "not bool.*sync.flatten"):
                train_masked(model, flatten=True, **options)
            with self.assertRaisesRegex(diloco.DilocoError, "'.*bias' matches no trained matrix"):
                train_masked(model, flatten=["body", "*.bias"], **options)
            with self.assertLogs("diloco", "INFO") as logs:
                names, _, _ = train_masked(model, flatten="lm_*", **options)
            self.assertEqual(names, ("lm_head.weight",))
            self.assertRegex("".join(logs.output), "1 of 3 matrices; left alone: body.weight, sc")
            update = run.export("--version", "0", out="before")["lm_head.weight"]
            update -= model.lm_head.weight.detach()
        # Of this update's singular values, the first would otherwise be many times the fourth.
        singular = torch.linalg.svdvals(update)
        self.assertLess(singular[0] / singular[3], 1.1)

    def test_a_short_spectral_run_does_not_flatten(self) -> None:
        with Run(two_heads(), rounds=1, sync={"preset": "spectral"}) as run:
            options = {"coordinator": run.address, "scratch": run.path("scratch")}
            with self.assertLogs("diloco", "WARNING") as logs:
                names, _, _ = train_masked(two_heads(), flatten="body", **options)
        self.assertEqual(names, ())
        self.assertIn("flatten= has no effect", "".join(logs.output))

    def test_a_stored_run_keeps_its_rule_and_its_outer_rate(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()), "run")
        shutil.copytree(ROOT / "tests/golden/flatten_by_name", directory)
        settings = {"sync": {"interval": INTERVAL, "flatten": True}, "directory": directory}
        length = {"tokens": INTERVAL * TOKENS, "batch_tokens": TOKENS}
        with diloco.Coordinator(two_heads(), **length, **settings) as run:
            names, masked, _ = train_masked(
                two_heads(), coordinator=run.address, scratch=directory / "scratch"
            )
            printed = run.ctl("config", "print", str(directory / "run.yaml"))
        self.assertEqual(names, ("body.weight", "lm_head.weight"))
        self.assertGreater(masked.max(), 0)
        self.assertRegex(printed, r"(?m)^  lr: 0\.7( |$)")


if __name__ == "__main__":
    harness.main()
