"""Loops that would train something else than the run synchronises, and their correct cousins."""

import copy
import unittest

import torch
from support import INTERVAL, TOKENS, Run, diloco
from torch import nn


def net(seed=0):
    torch.manual_seed(seed)
    return nn.Sequential(nn.Linear(6, 16), nn.Tanh(), nn.Linear(16, 3))


def adam(*modules):
    return torch.optim.AdamW([p for module in modules for p in module.parameters()], lr=0.01)


def backward(model, seed):
    x = torch.randn(8, 6, generator=torch.Generator().manual_seed(seed))
    (model(x) - x[:, :3].sin()).square().mean().backward()


class Masters(torch.optim.Adam):
    """Steps copies of the weights, and writes them back."""

    def __init__(self, model, refreshes):
        self.pairs = [(live, live.detach().double()) for live in model.parameters()]
        self.refreshes = refreshes
        super().__init__([master for _, master in self.pairs], lr=0.01)

    def step(self):
        for live, master in self.pairs:
            master.grad, live.grad = live.grad.double(), None
            if self.refreshes:
                master.copy_(live.detach())
        super().step()
        for live, master in self.pairs:
            live.data.copy_(master)


class Averaged(torch.optim.SGD):
    """Like a schedule-free optimiser: the weights follow a second set in the state."""

    @torch.no_grad()
    def step(self):
        for parameter in self.param_groups[0]["params"]:
            fast = self.state[parameter].setdefault("z", parameter.clone())
            parameter.lerp_(fast.sub_(0.1 * parameter.grad), 0.1)


class Sharp(torch.optim.SGD):
    """Like SAM: each step copies the weights, and then returns to that copy."""

    @torch.no_grad()
    def step(self):
        for parameter in self.param_groups[0]["params"]:
            self.state[parameter]["before"] = parameter.clone()
            parameter.copy_(self.state[parameter]["before"] - 0.1 * parameter.grad)


class Checks(unittest.TestCase):
    def setUp(self):
        self.model = net()
        self.optimizer = adam(self.model)

    def train(
        self, between=lambda step: None, steps=2 * INTERVAL, trained=None, given=None, **options
    ):
        """Calls `between` before each step."""
        self.cluster = self.enterContext(Run(net(), outer={"lr": 1, "momentum": 0.9}))
        with self.cluster.worker(self.model, given or self.optimizer, **options) as worker:
            for step in worker.batches(range(steps + 1)):
                if step == steps:
                    break
                with torch.no_grad():
                    between(step)
                backward(trained or self.model, step)
                self.optimizer.step()
                self.optimizer.zero_grad()

    def refused(self, words, rounds=0, **how):
        """The fault is named, and no more than the rounds before it are submitted."""
        with self.assertRaisesRegex(diloco.DilocoError, words):
            self.train(**how)
        self.assertLessEqual(self.cluster.folded(), rounds * INTERVAL * TOKENS)

    def accepted(self, *between, **how):
        with self.assertNoLogs("diloco", "WARNING"):
            self.train(*between, **how)

    def warned(self, words, *between, **how):
        with self.assertLogs("diloco", "WARNING") as logs:
            self.train(*between, **how)
        self.assertEqual(len(logs.output), 1, logs.output)
        self.assertRegex(logs.output[0], words)

    def test_the_optimiser_of_a_copy_or_of_a_replaced_layer_is_refused_on_entering(self):
        self.model[2] = nn.Linear(16, 3)
        self.refused("copies of 2.weight, 2.bias,", between=self.fail)
        self.model = net()
        self.refused("copies of 0.weight, 0.bias, 2.weight and 1 more", between=self.fail)

    def test_the_optimiser_of_another_architecture(self):
        other = nn.Linear(6, 3)
        self.optimizer = adam(other)
        self.refused("2 tensors that are not in the model.*lacks .*0.weight", trained=other)

    def test_a_trained_tensor_outside_the_model_is_refused_unless_excluded(self):
        head = nn.Linear(3, 3)
        whole = nn.Sequential(self.model, head)
        self.optimizer = adam(whole)
        self.refused(r"2 tensors that are not in the model.*\[3, 3\]", trained=whole)
        self.accepted(trained=whole, exclude=head)

    def test_layers_that_are_added_or_replaced_in_the_block(self):
        def add(step):
            if step == 5:
                self.model.append(nn.Linear(3, 3))
                self.optimizer.add_param_group({"params": self.model[3].parameters()})

        def replace(step):
            self.model[2] = nn.Linear(16, 3) if step == 1 else self.model[2]

        def assign(step):
            self.model.load_state_dict(copy.deepcopy(self.model.state_dict()), assign=step == 1)

        for change, words, rounds in (
            (add, "run does not have 3.weight, 3.bias", 1),
            (replace, "no longer has the run's 2.weight, 2.bias", 0),
            (assign, "copies of 0.weight", 0),
        ):
            with self.subTest(change.__name__):
                self.setUp()
                self.refused(words, rounds, between=change)

    def test_a_frozen_layer_may_be_flagged_but_changes_only_if_excluded(self):
        self.model[0].register_parameter("teacher", nn.Parameter(torch.ones(3), False))
        teacher = self.model[0].teacher
        for resume in (True, False):
            average = {"between": lambda _: teacher.mul_(0.9), "resume": resume}
            self.refused("has changed 0.teacher.*exclude=", **average)
            self.accepted(**average, exclude="0.teacher")
        self.accepted(lambda _: self.model.requires_grad_(True))
        teacher.requires_grad = False
        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=0.1)
        self.model.register_forward_hook(lambda _, __, out: out * teacher)
        self.refused("does not have 0.teacher", 1, between=lambda n: teacher.requires_grad_(n > 4))

    def test_a_subclass_of_parameter_is_watched_too(self):
        class Tagged(nn.Parameter):
            pass

        gain = self.model[0].gain = Tagged(torch.ones(3), False)
        self.optimizer = adam(self.model)
        self.model.register_forward_hook(lambda _, __, out: out * gain)
        self.refused("does not have 0.gain", between=lambda _: gain.requires_grad_(True))

    def test_an_embedding_may_limit_its_norms(self):
        model = nn.Embedding(10, 8, max_norm=1, sparse=True)
        optimizer = torch.optim.SparseAdam(model.parameters())
        with Run(model, rounds=1) as run, self.assertNoLogs("diloco", "WARNING"):
            with run.worker(model, optimizer) as worker:
                for rows in worker.batches([torch.arange(10)]):
                    model(rows).square().mean().backward()
                    optimizer.step()
        self.assertTrue(worker.finished)

    def test_weights_that_are_overwritten_between_steps(self):
        def overwrite(at, tensors):
            def change(step):
                for name, old in tensors.items() if step == at else ():
                    self.model.get_parameter(name).data.copy_(old)

            return change

        old = net(seed=1).state_dict()
        for at in (0, 2, INTERVAL, INTERVAL + 3):
            with self.subTest(at):
                words = "0.weight, 0.bias, .* changed outside optimizer.step"
                self.refused(words, at // INTERVAL, between=overwrite(at, old))
        self.warned("2.weight changed outside", overwrite(5, {"2.weight": old["2.weight"]}))

    def test_correct_loops_that_change_weights_between_steps(self):
        weight = self.model[0].weight

        def evaluate_another(_):
            own = copy.deepcopy(self.model.state_dict())
            self.model.load_state_dict(net(seed=1).state_dict())
            self.model.load_state_dict(own)

        for name, change in {
            "clip": lambda _: weight.clamp_(-0.05, 0.05),
            "normalise": lambda _: weight.div_(weight.norm(dim=1, keepdim=True)),
            "prune": lambda step: step == 5 and weight[2:].zero_(),
            "decay": lambda step: step == 5 and weight.mul_(0.9999),
            "shrink": lambda step: step == 0 and weight.mul_(0.5),
            "noise": lambda step: step % 5 == 0 and weight.add_(torch.randn(16, 6), alpha=0.003),
            "evaluate": evaluate_another,
        }.items():
            with self.subTest(name):
                self.accepted(change)

    def test_another_optimiser_may_step_first(self):
        first, self.optimizer = adam(self.model[0]), adam(self.model[2])
        for given in (self.optimizer, [first, self.optimizer]):
            self.accepted(lambda step: step == 5 and first.step(), given=given)

    def test_master_weights_must_be_refreshed(self):
        self.optimizer = Masters(self.model, refreshes=True)
        self.accepted(steps=3 * INTERVAL)
        for seed, rounds in ((1, 0), (0, 1)):  # Masters that start right are noticed later.
            self.model = net(seed)
            self.optimizer = Masters(self.model, refreshes=False)
            self.refused("undone the last sync of 0.weight", rounds)

    def test_master_weights_may_cover_a_small_part_of_the_model(self):
        model = nn.ModuleList([*net(1), net(), *(nn.Linear(2, 2) for _ in range(10))])
        optimizer = Masters(model[3][0], refreshes=True)
        with Run(model, rounds=2) as run, run.worker(model, optimizer) as worker:
            for step in worker.batches(range(2 * INTERVAL)):
                backward(model[3], step)
                optimizer.step()
        self.assertTrue(worker.finished)

    def test_a_second_set_of_weights_in_the_state(self):
        self.optimizer = Averaged(self.model.parameters())
        self.warned("Averaged keeps a second set of weights .'z' of 0.weight")

    def test_a_schedule_free_optimiser_is_refused_on_entering(self):
        self.optimizer.param_groups[0]["train_mode"] = True
        self.refused("schedule-free", between=self.fail)

    def test_a_copy_that_every_step_makes_anew_is_no_second_set(self):
        self.optimizer = Sharp(self.model.parameters())
        self.accepted(steps=3 * INTERVAL)

    def test_noise_is_at_most_a_warning_whenever_it_comes(self):
        def noise(steps):
            def change(step):
                for parameter in self.model.parameters() if step in steps else ():
                    parameter.add_(torch.randn_like(parameter), alpha=0.02)

            return change

        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=0.01)
        self.accepted(noise(range(INTERVAL + 1, 99)))
        self.warned("right if the loop means to", noise(range(2 * INTERVAL - 1, 99)))

    def test_a_return_to_earlier_weights_is_refused_however_small(self):
        def change(step):
            if step == 1:
                self.earlier = copy.deepcopy(self.model.state_dict())
            elif step == 2 * INTERVAL + 2:
                self.model.load_state_dict(self.earlier)

        self.refused("as if a checkpoint", 2, between=change, steps=3 * INTERVAL)

    def test_a_learning_rate_that_stays_at_zero(self):
        self.optimizer.param_groups[0]["lr"] = 0
        self.warned("because the learning rate is 0")

    def test_a_loop_without_backward(self):
        self.refused("has seen no gradient", trained=net())

    def test_all_groups_count_in_the_learning_rate(self):
        layers = (self.model[0], 0.0), (self.model[2], 0.01)
        self.optimizer = torch.optim.AdamW({"params": m.parameters(), "lr": lr} for m, lr in layers)
        self.train()
        beat = self.cluster.status()["workers"][0]["progress"]
        self.assertAlmostEqual(beat["lr"], 0.01 * (51 / (51 + 112)) ** 0.5)

    def test_the_rate_explains_a_larger_update_even_if_no_loss_is_logged(self):
        group = self.optimizer.param_groups[0]
        with Run(self.model, rounds=12) as run, self.assertNoLogs("diloco", "WARNING"):
            with run.worker(self.model, self.optimizer) as worker:
                for step in worker.batches(iter(range(12 * INTERVAL))):
                    group["lr"] = 1e-6 if step < 11 * INTERVAL else 1e-4
                    backward(self.model, step)
                    self.optimizer.step()
                    self.optimizer.zero_grad()
        self.assertTrue(worker.finished)
