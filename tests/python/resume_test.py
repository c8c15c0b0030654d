"""A restart restores the state exactly, or says what it has left out."""

import contextlib
import itertools
import re
import runpy
import shutil
import unittest
import warnings
from unittest import mock

import torch
from support import INTERVAL, ROOT, TOKENS, Net, Run, adam, assert_holds, data, diloco, step
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.utils.data import DataLoader, DistributedSampler

ROWS = torch.arange(12 * TOKENS) % 17
GOLDEN = ROOT / "tests/golden/python"


class Momentum(torch.optim.Optimizer):
    """Keeps fp32 moments, a counter and a string, whatever the parameters' dtype is."""

    def __init__(self, parameters):
        super().__init__(parameters, {"lr": 0.1})

    @torch.no_grad()
    def step(self):
        for each in self.param_groups[0]["params"]:
            if each.grad is not None:
                first = {"mean": torch.zeros(each.shape), "count": torch.tensor(257), "kind": "a"}
                state = self.state[each] = self.state[each] or first
                each.sub_(state["mean"].lerp_(each.grad.float(), 0.1).to(each.dtype), alpha=0.1)


def start(run, steps, model=None, make=adam, loader=None, **options):
    model = model or Net()
    optimizer, seen = make(model), []
    with run.worker(model, optimizer, **options) as worker:
        for batch in itertools.islice(worker.batches(loader or DataLoader(ROWS, TOKENS)), steps):
            step(model, optimizer, batch)
            seen += batch.tolist()
    states = {name: optimizer.state.get(each, {}) for name, each in model.named_parameters()}
    return model, states, seen


# Only runs without TLS can use the same scratch directory in turn. The rounds have no overlap.
SHARED_SCRATCH = {
    "security": {"tls": "off"},
    "sync": {"preset": "diloco", "interval": INTERVAL},
    "outer": {"lr": "auto", "momentum": "auto"},
}


class State(unittest.TestCase):
    @contextlib.contextmanager
    def warns(self, words):
        with self.assertLogs("diloco", "WARNING") as logs:
            yield
        self.assertEqual(len(logs.output), 1, logs.output)
        self.assertRegex(logs.output[0], words)

    def test_state_follows_names_and_is_dropped_if_the_optimiser_has_changed(self):
        def regrouped(model):
            first, *others = reversed(list(model.parameters()))
            groups = [{"params": others}, {"params": [first], "lr": 1, "weight_decay": 0}]
            return torch.optim.AdamW(groups, eps=1e-4)

        with Run(Net()) as run:
            before = start(run, 2)[1]
            with self.assertNoLogs("diloco", "WARNING"):
                torch.testing.assert_close(start(run, 0, make=regrouped)[1], before, rtol=0, atol=0)
            for words, make in (
                ("amsgrad has changed from False to True", torch.optim.AdamW),
                ("changed from AdamW to Adam$", torch.optim.Adam),
            ):
                with self.warns(f"without its state for embed.weight, .*{words}"):
                    states = start(
                        run, 1, make=lambda m, kind=make: kind(m.parameters(), amsgrad=True)
                    )[1]
                self.assertEqual(states["embed.weight"]["step"], 1)

    def test_a_nan_does_not_replace_the_saved_state(self):
        with Run(Net()) as run:
            before, model = start(run, INTERVAL)[1], Net()
            model.register_forward_hook(lambda _, __, loss: loss * torch.nan)
            with self.assertRaisesRegex(diloco.DilocoError, "not finite"):
                start(run, INTERVAL, model)
            torch.testing.assert_close(start(run, 0)[1], before, rtol=0, atol=0)

    def test_a_nan_that_an_earlier_release_has_saved_is_not_restored(self):
        with Run(Net(), rounds=2) as run:
            start(run, INTERVAL)
            saved = torch.load(path := run.path("site-0", "python", "state-0.pt"))
            saved["optimizers"][0]["parameters"]["embed.weight"]["state"]["exp_avg"] *= torch.nan
            del saved["is_checked"]
            torch.save(saved, path)
            with self.assertLogs("diloco", "WARNING") as logs:
                start(run, None)
            self.assertIn("state-0.pt is not finite", logs.output[0])

    def test_an_earlier_releases_infinity_is_restored_unless_it_is_in_a_momentum(self):
        with Run(Net()) as run:
            start(run, INTERVAL)
            saved = torch.load(path := run.path("site-0", "python", "state-0.pt"))
            del saved["is_checked"]
            state = saved["optimizers"][0]["parameters"]["embed.weight"]["state"]
            state["bound"] = torch.tensor(torch.inf)
            torch.save(saved, path)
            torch.testing.assert_close(start(run, 0)[1]["embed.weight"], state)
            state["exp_avg"][0] = torch.inf
            torch.save(saved, path)
            self.assertFalse(start(run, 0)[1]["embed.weight"])

    def test_intended_infinities_are_saved_and_restored(self):
        def masked():
            model = Net()
            model.blocks[0].bias.data[0] = -torch.inf
            return model

        def with_bound(model):
            optimizer, key = adam(model), model.embed.weight
            bound = torch.tensor(torch.inf)
            optimizer.register_step_post_hook(lambda *_: optimizer.state[key].update(bound=bound))
            return optimizer

        for build, make in ((masked, adam), (Net, with_bound)):
            (initial := Net()).blocks[0].bias.requires_grad = False
            with self.subTest(make.__name__), Run(initial) as run:
                first, before, _ = start(run, INTERVAL, build(), make, exclude="blocks.0.bias")
                last, after, _ = start(run, 0, build(), make, exclude="blocks.0.bias")
                self.assertTrue(last.blocks[0].bias.equal(first.blocks[0].bias))
                torch.testing.assert_close(after, before, rtol=0, atol=0)

    def test_a_rank_that_waits_for_its_saved_state_gets_the_longer_limit(self):
        def read(resume):
            resume._ranks.activity.report()  # This one covers the waits before the read.
            reports.append(resume._ranks.activity.report())

        reports = []
        with Run(Net()) as run:
            start(run, 1)
            with mock.patch("diloco._resume.resume.Resume._read_state", read):
                start(run, 0)
        self.assertEqual(reports, [b"excused"])

    def test_state_keeps_its_types(self):
        def trained(steps):
            state = start(run, steps, Net().bfloat16(), lambda m: Momentum(m.parameters()))[1]
            self.assertEqual(state["embed.weight"].pop("kind"), "a")
            return state["embed.weight"]

        with Run(Net().bfloat16()) as run, warnings.catch_warnings(record=True) as warned:
            warnings.simplefilter("always", FutureWarning)
            torch.testing.assert_close(trained(2), trained(0), rtol=0, atol=0)
        self.assertEqual([str(w.message) for w in warned if w.category is FutureWarning], [])

    def test_local_tensors_outlive_the_run_and_its_extension_but_not_another_run(self):
        def make():
            return Net(norm=nn.BatchNorm1d)

        def coordinator(rounds, directory):
            settings = {"batch_tokens": TOKENS, **SHARED_SCRATCH, **local}
            tokens = rounds * INTERVAL * TOKENS
            return diloco.Coordinator(make(), tokens=tokens, directory=directory, **settings)

        def site(address, steps, number=0):
            return start(run, steps, make(), coordinator=address, site=number, **local)

        local = {"exclude": "blocks.3"}
        with Run() as run:
            with coordinator(2, run.path("first")) as first:
                own = site(first.address, INTERVAL)[0].state_dict()
                final = site(first.address, None, 1)[0].state_dict()
                with self.assertNoLogs("diloco", "WARNING"):
                    late = site(first.address, None)[0]
            kept = ("blocks.3.weight", "blocks.3.bias", "blocks.2.num_batches_tracked")
            assert_holds(late, final | {name: own[name] for name in kept})
            with coordinator(3, run.path("first")) as extended:
                with self.assertLogs("diloco", "INFO") as logs:
                    _, states, seen = site(extended.address, None)
            self.assertEqual({record.levelname for record in logs.records}, {"INFO"})
            (line,) = (text for text in logs.output if "resumed at" in text)
            self.assertEqual(seen, ROWS[32:64].tolist())
            self.assertEqual(states["blocks.3.bias"]["step"], 2 * INTERVAL)
            self.assertRegex(
                line,
                r"diloco:resumed at 32 tokens with the optimiser's state, local tensors \(.*"
                r"num_batches_tracked.*\), the place in the data \(epoch 0, batch 4\)$",
            )
            with coordinator(1, run.path("second")) as other:
                with self.warns(r"blocks.3.bias \(exclude=\) keep the script's values.* moved to"):
                    self.assertEqual(site(other.address, None)[2], ROWS[:32].tolist())

    def test_another_run_sets_local_tensors_aside_and_discards_any_other_state(self):
        def trained(directory, **local):
            settings = {"batch_tokens": TOKENS, **SHARED_SCRATCH, **local}
            with diloco.Coordinator(
                Net(), tokens=INTERVAL * TOKENS, directory=run.path(directory), **settings
            ) as coordinator:
                return start(run, None, coordinator=coordinator.address, **local)[0].state_dict()

        with Run() as run:
            trained("first")
            with self.assertNoLogs("diloco", "WARNING"):
                own = trained("second", exclude="blocks.3")
            with self.assertLogs("diloco", "WARNING") as logs:
                trained("third")
            saved = torch.load(re.search(r'torch.load\("(.*?)"', logs.output[0])[1])["local"]
        for name in ("blocks.3.weight", "blocks.3.bias"):
            self.assertTrue(saved[name]["values"].equal(own[name]))

    def test_the_state_outlives_a_rollback_of_the_finished_run(self):
        with Run(Net(), rounds=2) as run:
            before = start(run, None)[1]
            run.coordinator.kill()
            run.must("rollback", run.path("state"), "--to", "1")
            run.start_coordinator()
            torch.testing.assert_close(start(run, 0)[1], before, rtol=0, atol=0)

    def test_what_is_missing_or_old_is_reported(self):
        with Run(Net()) as run:
            saved, copy = run.path("site-0", "python"), run.path("copy")
            start(run, 1)
            shutil.copytree(saved, copy)
            start(run, 1)
            shutil.copy(f"{copy}/state-0.pt", saved)
            with self.warns("saved at 8 tokens, but the worker continues at 16"):
                start(run, 0)
            shutil.rmtree(saved)
            with self.warns("starts without its state, because .* has no usable state"):
                start(run, 0, resume="state")
            with self.warns("no place in the data was saved"):
                start(run, 1, resume="data")

    def test_a_loop_that_skips_batches_too_is_warned(self):
        with Run(Net()) as run:
            start(run, 3, loader=data(0))
            model = Net()
            with self.warns("passes over batches"), run.worker(model, adam(model)) as worker:
                next(itertools.islice(worker.batches(data(0)), 3, None))
            with self.assertRaisesRegex(diloco.DilocoError, 'passes over.*resume="state"'):
                with run.worker(model, adam(model)) as worker:
                    next(itertools.islice(worker.batches(data(0)), 300, None))

    def test_lost_local_weights_are_refused_unless_the_script_supplies_them(self):
        with Run() as run:
            diloco.save_initial(Net(), run.initial, exclude="blocks.3")
            run.start_coordinator()
            start(run, 1, exclude="blocks.3")
            shutil.rmtree(run.path("site-0", "python"))
            with self.assertRaisesRegex(diloco.DilocoError, 'blocks.3.*lost.*resume="data"'):
                start(run, 0, exclude="blocks.3")
            start(run, 0, exclude="blocks.3", resume="data")

    def test_a_script_may_look_at_batches_before_it_trains(self):
        with Run(Net()) as run:
            start(run, 3)
            model = Net()
            optimizer = adam(model)
            with self.assertNoLogs("diloco", "WARNING"), run.worker(model, optimizer) as worker:
                for loader in (data(0), DataLoader(ROWS, TOKENS), DataLoader(ROWS, TOKENS)):
                    batch = next(worker.batches(loader))
                step(model, optimizer, batch)
            self.assertEqual(batch.tolist(), ROWS[24:32].tolist())

    def test_fewer_and_then_more_ranks_continue_the_data_and_take_no_stale_state(self):
        def rank_main(number, rank):
            size = torch.distributed.get_world_size()
            model = fully_shard(Net(), mesh=init_device_mesh("cpu", (size,)))
            sampler = DistributedSampler(ROWS, shuffle=False)
            loader = DataLoader(ROWS, TOKENS // size, sampler=sampler)
            warns = self.warns("number of ranks") if number and not rank else None
            with warns or self.assertNoLogs("diloco", "WARNING"):
                _, states, seen = start(run, 2, model, loader=loader)
            self.assertEqual(seen, ROWS[16 * number + rank : 16 * number + 16 : size].tolist())
            self.assertEqual(states["embed.weight"]["step"], 2)

        with Run(Net()) as run:
            for number, size in enumerate((2, 1, 2)):
                run.fork_ranks(rank_main, number, size)
                run.join_forks()

    def test_stored_formats_still_open(self):
        golden, wanted = runpy.run_path(GOLDEN / "make.py"), None
        with Run() as run:
            diloco.save_initial(golden["model"](), run.initial, exclude="1")
            run.settings["sync"]["interval"] = golden["STEPS"]
            run.start_coordinator()
            for name in ("format-1", "format-2"):
                options = {"coordinator": run.address, "name": name, "scratch": run.path(name)}
                trained, optimizer, _ = golden["train"](diloco, golden["STEPS"], **options)
                shutil.rmtree(run.path(name, "python"))
                shutil.copytree(GOLDEN / name, run.path(name, "python"))
                # Only the first worker has started from the weights that the stored ones had.
                wanted = wanted or (trained[1], optimizer)
                warns = self.warns("earlier release.*by position") if name == "format-1" else None
                with warns or self.assertNoLogs("diloco", "WARNING"):
                    model, restored, _ = golden["train"](diloco, 0, **options)
                torch.testing.assert_close(model[1].state_dict(), wanted[0].state_dict())
                torch.testing.assert_close(
                    restored.state_dict()["state"], wanted[1].state_dict()["state"]
                )
                self.assertEqual(golden["train"](diloco, 3, **options)[2], [16, 24, 0])


class Rates(unittest.TestCase):
    def setUp(self):
        self.model = Net()
        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=0.1)
        self.cluster = self.enterContext(Run(self.model, rounds=100))

    def rates(self, after_step=lambda: None, before_step=lambda: None):
        rates = []
        with self.cluster.worker(self.model, self.optimizer, resume=False) as worker:
            schedule = diloco.scheduler(self.optimizer, worker, decay=lambda done: 0.5)
            for batch in itertools.islice(worker.batches(data(worker.position)), 2):
                before_step()
                rates.append(self.optimizer.param_groups[0]["lr"])
                self.saved = self.optimizer.state_dict()
                step(self.model, self.optimizer, batch)
                after_step()
        self.assertEqual(schedule.last_epoch, 2)
        return rates

    def set_rate(self, rate=0.01):
        self.optimizer.param_groups[0]["lr"] = rate

    def test_the_peak_is_the_rate_that_the_script_or_its_checkpoint_has_set(self):
        with self.assertNoLogs("diloco", "WARNING"):
            self.assertEqual(self.rates(), [0.05, 0.05])
            self.assertEqual(self.optimizer.param_groups[0]["lr"], 0.1)
            checkpoint = self.saved
            self.set_rate()
            self.assertEqual(self.rates(), [0.005, 0.005])
            self.optimizer.load_state_dict(checkpoint)
            self.assertEqual(self.rates(), [0.05, 0.05])

    def test_whoever_else_sets_the_rate_is_named(self):
        with self.assertLogs("diloco", "WARNING") as logs:
            self.assertEqual(self.rates(before_step=self.set_rate), [0.01, 0.01])
        self.assertRegex("".join(logs.output), "^[^\n]*for one step only[^\n]*initial_lr$")
        self.set_rate(0.1)
        with self.assertRaisesRegex(diloco.DilocoError, "script has changed it from 0.05 to 0.01"):
            self.rates(self.set_rate)
        other = torch.optim.lr_scheduler.ExponentialLR(self.optimizer, 0.5)
        with self.assertRaisesRegex(diloco.DilocoError, "the scheduler ExponentialLR"):
            self.rates(other.step)
