"""Workers that train through a sync, against the same rule in plain PyTorch."""

import itertools
import json
import unittest

import torch
from support import INTERVAL, TOKENS, Net, Run, adam, assert_holds, data, harness, step
from torch.nn.utils import parameters_to_vector, vector_to_parameters

ROUNDS = 4
OVERLAP = INTERVAL // 2
# The whole model is one part, which is taken and merged at once.
SYNC = {"transfer": "fast", "fragments": 1, "up": "fp32", "down": "fp32", "overlap": "50%"}


def weights(model):
    return parameters_to_vector(model.parameters()).detach()


def reference():
    """Returns the global model after each round. The third has only the step of the leavers."""
    sites = [(model, adam(model), data(site)) for site, model in enumerate((Net(), Net()))]

    def train(steps):
        for (model, optimizer, batches), _ in itertools.product(sites, range(steps)):
            step(model, optimizer, next(batches))

    theta = weights(Net())
    outer = torch.optim.SGD([theta], lr=0.7, momentum=0.8, nesterov=True)
    models = []
    train(OVERLAP)
    for number in range(1, ROUNDS + 2):
        last = number > ROUNDS
        outer.param_groups[0]["momentum"] = 0.8 if last else 0.7
        train(0 if number == 3 else INTERVAL - OVERLAP - last)
        submitted = [weights(model) for model, _, _ in sites]
        theta.grad = theta - sum(submitted) / 2
        outer.step()
        models.append(theta.clone())
        train(1 if number == 2 else OVERLAP)
        for (model, _, _), before in zip(sites, submitted, strict=True):
            vector_to_parameters(theta + weights(model) - before, model.parameters())
    return models


class Overlap(unittest.TestCase):
    def test_steps_are_kept_across_a_restart_and_hooks_see_the_global_model(self):
        def train(site):
            seen, batches = [], data(site)
            # The first start ends in the middle of the second overlap.
            for most in (2 * INTERVAL + 1, None):
                model = Net()
                optimizer = adam(model)
                options = {"on_sync": lambda sync: seen.append(weights(sync.model))}
                with run.worker(model, optimizer, site, resume="state", **options) as worker:
                    for batch in worker.batches(itertools.islice(batches, most)):
                        step(model, optimizer, batch)
            torch.testing.assert_close(seen, wanted, rtol=0, atol=1e-5)
            assert_holds(model, run.export(out=f"export-{site}"))

        wanted = reference()
        del wanted[1]  # The sites merge that model while they leave, and call no hook.
        change = {"sync": SYNC | {"min_updates": 2}, "outer": {"momentum": 0.8}}
        with Run(Net(), workers=2, rounds=ROUNDS, **change) as run:
            for site in range(2):
                run.fork(train, site)
            run.join_forks()
            self.assertEqual(run.folded(), 2 * ROUNDS * INTERVAL * TOKENS)

    def test_steps_on_top_of_a_refused_update_are_dropped(self):
        def train(site):
            model = Net()
            optimizer = adam(model)
            with run.worker(model, optimizer, site) as worker:
                for number, batch in enumerate(worker.batches(data(site)), 1):
                    # The weights grow by themselves once they have exploded.
                    table = model.embed.weight.data
                    if (site, number) == (0, 2 * INTERVAL) or table.abs().max() > 100:
                        table *= 1000
                    step(model, optimizer, batch)

        with Run(Net(), workers=4, rounds=ROUNDS, sync=SYNC) as run:
            for site in range(4):
                run.fork(train, site)
            run.join_forks()
            history = run.must("history", run.path("state"), "--json").splitlines()
            members = [len(json.loads(row)["members"]) for row in history]
            self.assertEqual(members[:4], [4, 3, 4, 4])


if __name__ == "__main__":
    harness.main()
