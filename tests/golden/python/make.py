#!/usr/bin/env python3
"""Stores what a Python worker keeps for a restart: make.py PACKAGE_DIRECTORY OUT.

tests/python/resume_test.py restarts `train` from each stored directory.
"""

import itertools
import shutil
import sys
import tempfile
from typing import Any

import torch
from torch import nn
from torch.utils.data import DataLoader

STEPS = 6  # One and a half epochs.
TOKENS = 8


def model() -> nn.Module:
    result = nn.Sequential(nn.Linear(2, 3), nn.Linear(3, 1))
    for parameter in result.parameters():
        parameter.data = torch.linspace(-1, 1, parameter.numel()).view_as(parameter)
    return result


def train(diloco: Any, steps: int, **options: Any) -> tuple[nn.Module, Any, list[int]]:
    """Returns the model, its optimiser and the first row of each batch."""
    net, rows = model(), []
    optimizer = torch.optim.Adam(net.parameters(), lr=0.01)
    loader: Any = DataLoader(torch.arange(4.0 * TOKENS), TOKENS)  # type: ignore[arg-type]
    with diloco.Worker(net, optimizer, exclude="1", **options) as worker:
        for batch in itertools.islice(worker.batches(loader), steps):
            net(torch.stack([batch.sin(), batch.cos()], 1)).square().mean().backward()
            optimizer.step()
            optimizer.zero_grad()
            rows.append(int(batch[0]))
    return net, optimizer, rows


def main() -> None:
    sys.path.insert(0, sys.argv[1])
    import diloco

    with tempfile.TemporaryDirectory() as work:
        settings: Any = {"tokens": 1000, "batch_tokens": TOKENS, "sync": {"interval": STEPS}}
        with diloco.Coordinator(model(), directory=f"{work}/run", exclude="1", **settings) as run:
            train(diloco, STEPS, coordinator=run.address, scratch=f"{work}/scratch")
        shutil.copytree(f"{work}/scratch/python", sys.argv[2])


if __name__ == "__main__":
    main()
