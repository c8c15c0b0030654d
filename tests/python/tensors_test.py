"""Unusual tensors, wrappers and exclude=."""

import os
import unittest
import warnings

import torch
from safetensors.torch import save_file
from support import INTERVAL, Net, Run, adam, assert_holds, data, diloco, step
from torch import nn
from torch.ao import quantization


class Unusual(Net):
    def __init__(self):
        super().__init__()
        self.gain = nn.Parameter(torch.ones(3, dtype=torch.complex64))
        self.kernel = nn.Parameter(torch.ones(2, 3, 2, 2).to(memory_format=torch.channels_last))
        self.register_buffer("phase", torch.tensor([1j, 2], dtype=torch.complex128).conj())
        self.register_buffer("expanded", torch.ones(1, 3).expand(4, 3))
        self.register_buffer("evaluated", torch.zeros(2))
        self.register_buffer("lowest", torch.tensor(torch.inf))
        self.register_buffer("bounds", torch.ones(2))

    def forward(self, ids):
        loss = super().forward(ids)
        self.lowest.copy_(self.lowest.minimum(loss.detach()))
        return loss + (self.gain - 1j * ids[0]).abs().mean() + self.kernel.square().sum() * ids[1]


class Wrapper(nn.Module):
    """Hides itself in state_dict(), as Lightning Fabric's does."""

    def __init__(self, inner):
        super().__init__()
        self.inner = inner

    def forward(self, ids):
        return self.inner(ids)

    def state_dict(self, **options):
        return self.inner.state_dict(**options)


def train(run, model, site=0, after_step=lambda: None, **options):
    optimizer = adam(model)
    with run.worker(model, optimizer, site, **options) as worker:
        for batch in worker.batches(data(site)):
            step(model, optimizer, batch)
            after_step()
    assert worker.finished


class Tensors(unittest.TestCase):
    def test_any_strides_dtypes_infinities_and_inference_mode(self):
        def site(number):
            model = Unusual()

            def evaluate():
                with torch.inference_mode():
                    model.evaluated = torch.full((2,), 2.0 * number)
                model.phase[0] = 4j * number
                model.expanded[0] = 6.0 * number
                model.bounds[:] = torch.tensor([torch.inf if number else 1, 8 * number])

            with self.assertNoLogs("diloco", "WARNING"):
                train(run, model, number, evaluate)
            return model

        with Run(Unusual(), workers=2, rounds=2, sync={"up": "fp32"}) as run:
            run.fork(lambda: self.assertEqual(site(1).bounds.tolist(), [torch.inf, 4]))
            model = site(0)
            run.join_forks()
            self.assertNotIn("lowest", run.export())
            self.assertEqual(model.evaluated.tolist(), [1, 1])
            self.assertEqual(model.phase.tolist(), [2j, 2])
            self.assertEqual(model.expanded.unique().tolist(), [3])
            self.assertEqual(model.bounds.tolist(), [1, 4])
            self.assertTrue((model.gain.imag > 0).all())
            loaded = Unusual()
            diloco.load_export(loaded, run.path("export"))
            loaded.lowest.copy_(model.lowest)
            assert_holds(loaded, model.state_dict())
            with torch.inference_mode():
                train(run, model)  # `lowest` is finite now, and still stays local.

    def test_per_channel_quantisation_and_half_precision_complex_numbers(self):
        self.enterContext(warnings.catch_warnings(action="ignore"))  # PyTorch's, about both.
        model = Net()
        model.blocks.qconfig = quantization.get_default_qat_qconfig("x86")
        quantization.prepare_qat(model.blocks, inplace=True)
        model.phase = nn.Parameter(torch.ones(40, dtype=torch.complex32))
        optimizer = adam(model)
        with Run(model, rounds=2) as run, self.assertNoLogs("diloco", "WARNING"):
            for site in range(2):  # The observers have changed their shapes by the second time.
                with run.worker(model, optimizer, resume="state") as worker:
                    for _, batch in zip(range(INTERVAL), worker.batches(data(site)), strict=False):
                        step(model, optimizer, batch)
            self.assertTrue(worker.finished)
            self.assertTrue(model.blocks[0].weight.equal(run.export()["blocks.0.weight"]))

    def test_a_wrapper_that_hides_itself_is_not_in_the_names(self):
        model = Wrapper(Net())
        with Run(Net(), rounds=1) as run:
            train(run, model)
            assert_holds(model, run.export())

    def test_a_run_of_the_last_release_keeps_its_names_and_tensors(self):
        model = Wrapper(Net())
        model.inner.register_buffer("phase", torch.tensor([1j]))
        with Run(rounds=1) as run:
            diloco.save_initial(Net(), run.initial)
            save_file({f"inner.{n}": t for n, t in run.initial_tensors().items()}, run.initial)
            run.start_coordinator()
            with self.assertNoLogs("diloco", "WARNING"):
                train(run, model)
            assert_holds(nn.ModuleDict({"inner": model.inner}), run.export())

    def test_too_many_tensors_are_refused_before_any_is_written(self) -> None:
        model = nn.ModuleDict({f"{n}{'x' * 2**15}": nn.Linear(1, 1) for n in range(50)})
        with Run() as run:
            with self.assertRaisesRegex(diloco.DilocoError, "100 tensors exceed.*stack"):
                diloco.save_initial(model, run.initial)
            self.assertFalse(os.path.exists(run.initial))

    def test_excluded_tensors_stay_local(self):
        model = Net(norm=nn.BatchNorm1d)
        exclude = ["blocks.2", "*.3.bias", "head.weight"]  # The last is tied to embed.weight.
        with Run(rounds=2) as run:
            with self.assertRaisesRegex(diloco.DilocoError, "'block' matches no tensor"):
                diloco.save_initial(model, run.initial, exclude="block")
            diloco.save_initial(model, run.initial, exclude=exclude)
            run.start_coordinator()
            seen = []
            model.blocks[3].bias.data.fill_(7)
            with self.assertNoLogs("diloco", "WARNING"):
                record = lambda: seen.append(model.blocks[3].bias.clone())  # noqa: E731
                train(run, model, after_step=record, exclude=iter(exclude))
            names = ["blocks.0.bias", "blocks.0.weight", "blocks.3.weight"]
            self.assertCountEqual(run.export(), names)
        self.assertEqual(len(seen), 2 * INTERVAL)
        self.assertTrue(model.blocks[3].bias.equal(seen[-1]))
        self.assertAlmostEqual(seen[0].mean().item(), 7, delta=0.1)

    def test_load_export_reads_shards_and_refuses_what_does_not_fit(self):
        model = Net()
        model.embed.weight.data.zero_()
        with Run(Net()) as run:
            run.must("export", "--out", run.path("out"), "--shard-size", "2kB")
            with self.assertRaisesRegex(diloco.DilocoError, "the model has no such tensor"):
                diloco.load_export(Net(width=5), run.path("out"))
            with self.assertNoLogs("diloco", "WARNING"):
                diloco.load_export(Wrapper(model), run.path("out"))
            assert_holds(model, Net().state_dict())
            model.blocks.append(nn.Linear(2, 2))
            with self.assertLogs("diloco", "WARNING") as logs:
                diloco.load_export(model, run.path("out"))
            self.assertIn("lacks blocks.4.weight, blocks.4.bias,", logs.output[0])
            os.remove(run.path("out", max(n for n in os.listdir(run.path("out")) if "-of-" in n)))
            with self.assertRaisesRegex(diloco.DilocoError, "lacks the file"):
                diloco.load_export(model, run.path("out"))
            with self.assertRaisesRegex(diloco.DilocoError, "no model.safetensors"):
                diloco.load_export(model, run.path("absent"))
