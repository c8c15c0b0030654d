"""For the same updates, fast and plain transfers make the same run, bit for bit."""

import json
import shutil
import tempfile
import unittest
from pathlib import Path

import torch
from support import diloco, harness

UNFROZEN_FROM, EXPLODES_AT = 11, 13
LOSSLESS = {"up": "fp32", "down": "fp32"}


def ctl(*arguments):
    done = harness.run([harness.CTL, *map(str, arguments)])
    assert done.returncode == 0, done.stderr
    return done.stdout


def train(directory, transfer, tokens):
    """Trains a token a round on four matrices: healthy, idle, nearly frozen, and exploding once."""
    torch.manual_seed(tokens)
    model = torch.nn.ParameterList(torch.ones(8, 8) for _ in range(4))
    optimizer = torch.optim.SGD(model.parameters(), lr=2**-6)
    with diloco.Coordinator(
        model,
        tokens=tokens,
        batch_tokens=1,
        directory=directory,
        sync={"preset": "diloco", "transfer": transfer, "interval": 1, **LOSSLESS},
        outer={"lr": 1, "momentum": 0.5},
        keep={"last": 5, "every": 4},
        state={"spread": False, "image_every": 8},
    ) as run:
        name = f"w{tokens}"
        with diloco.Worker(model, optimizer, run.address, name, scratch=directory / name) as worker:
            for step, gradients in enumerate(worker.batches(torch.randn(40, 4, 8, 8))):
                gradients[1] = 2**-6
                gradients[2] *= 1 if step >= UNFROZEN_FROM else 1e-3
                gradients[3] *= 500 if step == EXPLODES_AT else 1
                for parameter, gradient in zip(model, gradients, strict=True):
                    parameter.grad = gradient
                optimizer.step()
                assert step < 20, "the run does not end"
        run.load(model)
    return [parameter.tolist() for parameter in model]


def outcome(directory, transfer):
    state = directory / "state"
    models = [train(directory, transfer, 15)]
    ctl("rollback", state, "--to", "round:12")
    models.append(train(directory, transfer, 16))
    ctl("backup", state, "--out", directory / "backup")
    shutil.rmtree(state)
    ctl("restore", directory / "backup", "--out", state)
    models.append(train(directory, transfer, 18))
    rows = [json.loads(line) for line in ctl("history", state, "--json").splitlines()]
    kept = json.loads(ctl("inspect", state, "--json"))["kept"]
    return {
        "members": [[(one["worker"], one["tokens"]) for one in row["members"]] for row in rows],
        "refused": [(row["round"], one["screen"]) for row in rows for one in row["refused"]],
        "tokens": [row.get("folded_tokens") for row in rows],
        "kept": [(model["round"], model["reasons"]) for model in kept if model["reasons"]],
        "models": models,
    }


class OneRound(unittest.TestCase):
    def test_fast_equals_plain_across_a_rollback_and_a_restore(self):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        plain = outcome(directory / "plain", "plain")
        self.assertEqual(plain["refused"], [(EXPLODES_AT + 1, "norm")])
        self.assertEqual(outcome(directory / "fast", "fast"), plain)
