"""A Python worker's overlapped steps reach the global model, or it says that they did not."""

import unittest

import torch
from support import TOKENS, Run, harness

INTERVAL = 20
IN_OVERLAP = 25
SETTINGS = {
    "sync": {
        "transfer": "fast",
        "up": "fp32",
        "down": "fp32",
        "interval": INTERVAL,
        "overlap": "80%",
    },
    "outer": {"rule": "sgd", "lr": 1, "momentum": 0},
    "screen": {"replay": False},
}


class OverlappedSteps(unittest.TestCase):
    """Every step adds 1 to each weight, so the global model shows how many steps it holds."""

    def start(self, steps=harness.ENDLESS, **sync):
        self.model = torch.nn.ParameterList(torch.zeros(2, 2) for _ in range(4))
        change = harness.merged(SETTINGS, {"sync": sync, "train": {"tokens": steps * TOKENS}})
        return self.enterContext(Run(self.model, **change))

    def train(self, run, batches=harness.ENDLESS, after_step=None, drain_timeout=3600):
        """Returns the number of steps. `after_step` maps a step's number to a function."""
        optimizer = torch.optim.SGD(self.model.parameters(), lr=1)
        steps = 0
        with run.worker(self.model, optimizer, drain_timeout=drain_timeout) as worker:
            for _ in worker.batches(iter(range(batches))):
                (-sum(weight.sum() for weight in self.model)).backward()
                optimizer.step()
                optimizer.zero_grad()
                steps += 1
                if after_step and steps in after_step:
                    after_step[steps]()
        return steps

    def check_model_holds(self, run, steps):
        run.wait_status(
            lambda now: not any(r.get("delivered") or r.get("folding") for r in now["rounds"]),
            "every update is in the model",
        )
        weights = torch.cat(list(run.export().values()))
        self.assertEqual(weights.round(decimals=2).unique().tolist(), [steps])
        self.assertEqual(run.folded(), steps * TOKENS)

    def test_data_that_ends_in_an_overlap(self):
        run = self.start()
        self.assertEqual(self.train(run, IN_OVERLAP), IN_OVERLAP)
        self.check_model_holds(run, IN_OVERLAP)

    def test_a_drain_in_an_overlap(self):
        run = self.start()
        with self.assertLogs("diloco", "INFO") as logs:
            steps = self.train(run, after_step={IN_OVERLAP: lambda: run.must("drain", "site-0")})
        self.assertGreaterEqual(steps, IN_OVERLAP)
        self.check_model_holds(run, steps)
        log = "\n".join(logs.output)
        self.assertNotIn("not submitted", log)

    @harness.margins(3, 20, 120)
    def test_steps_that_cannot_be_submitted_in_time_are_reported(self, timeout):
        run = self.start(min_updates=2)
        with self.assertLogs("diloco", "WARNING") as logs:
            self.train(run, IN_OVERLAP, drain_timeout=timeout)
        warnings = "\n".join(logs.output)
        harness.require("exiting now" not in warnings, "the worker ends before its timer")
        delivered = all(fragment.get("delivered") for fragment in run.status()["rounds"])
        harness.require(delivered, "the first update has arrived")
        self.assertRegex(warnings, rf"WARNING.*\b{IN_OVERLAP - INTERVAL} steps were not submitted")

    def test_an_interval_below_the_last_overlap(self):
        run = self.start(steps=60)
        steps = self.train(run, after_step={10: lambda: run.must("set", "sync.interval", "5")})
        run.finish()
        self.check_model_holds(run, 60)
        self.assertEqual(steps, 60)


if __name__ == "__main__":
    harness.main()
