#!/usr/bin/env python3
"""Compares one process with two DiLoCo workers in fine-tunes, with and without flattening.

It simulates the workers in plain PyTorch, with the outer settings that `auto` gives. The models
come from the Hugging Face hub, and the text from the `bible` program.
"""

import argparse
import copy
import dataclasses
import itertools
import math
import subprocess
import sys
from collections.abc import Callable

import programs
import torch
import transformers
from torch import Tensor, nn
from torch.nn.functional import cross_entropy, mse_loss

sys.path.append(str(programs.ROOT / "worker/python"))
from diloco._model.tensors import Selection
from diloco._worker.flatten import flatten_spectrum, hidden_matrices

BOOKS = ("Gen1:1-50:26", "Lev1:1-27:34", "Ps1:1-150:6", "Isa1:1-66:24", "Luke1:1-24:53")


@dataclasses.dataclass
class Task:
    """`inputs` are the outputs of the frozen layers. The first `held_out` rows are not trained."""

    body: nn.Module
    head: nn.Module
    inputs: Tensor
    labels: Tensor
    batch: int
    held_out: int

    def loss(self, model: nn.Module, rows: Tensor) -> Tensor:
        logits = model(self.inputs[rows])
        return cross_entropy(logits.flatten(0, -2), self.labels[rows].flatten())


class MeanOverTokens(nn.Module):
    def forward(self, states: Tensor) -> Tensor:
        return states.mean(1)


def bible(verses: str) -> str:
    lines = subprocess.check_output(["bible", "-f", verses], text=True).splitlines()
    return " ".join(line.partition(" ")[2] for line in lines)


def sequences(tokenizer: Callable[..., dict[str, list[int]]], verses: str, length: int) -> Tensor:
    ids = tokenizer(bible(verses), add_special_tokens=False, verbose=False)["input_ids"]
    return torch.tensor(ids).unfold(0, length, length)


def mlp() -> Task:
    """A network that has learnt a regression gets a new head, and classifies the same inputs."""
    width, inputs = 256, torch.randn(100_000, 32)
    targets = (inputs @ torch.randn(32, 32) / 32**0.5).tanh()
    body = nn.Sequential(
        *(nn.Linear(32, width), nn.GELU(), nn.Linear(width, width), nn.GELU()),
        *(nn.Linear(width, width), nn.Tanh()),
    )
    whole = nn.Sequential(body, nn.Linear(width, 32))
    optimizer = torch.optim.AdamW(whole.parameters(), 2e-3, fused=True)
    for rows in torch.arange(4000, 7000).split(30):
        mse_loss(whole(inputs[rows]), targets[rows]).backward()
        optimizer.step()
        optimizer.zero_grad()
    return Task(body, nn.Linear(width, 4), inputs, targets[:, :4].argmax(1), 16, 4000)


@torch.no_grad()
def minilm() -> Task:
    """MiniLM's last layer and a new head tell which of five books a passage is from."""
    name = "sentence-transformers/all-MiniLM-L6-v2"
    tokenizer = transformers.AutoTokenizer.from_pretrained(name)
    model = transformers.AutoModel.from_pretrained(name).eval()
    books = [sequences(tokenizer, book, 16)[:1500] for book in BOOKS]
    labels = torch.cat([torch.full((len(book),), number) for number, book in enumerate(books)])
    order = torch.randperm(len(labels))
    last = model.encoder.layer.pop(-1)
    inputs = torch.cat([model(ids)[0] for ids in torch.cat(books)[order].split(64)])
    head = nn.Sequential(MeanOverTokens(), nn.Linear(384, len(BOOKS)))
    return Task(last, head, inputs, labels[order], 8, 1000)


@torch.no_grad()
def distilgpt2() -> Task:
    """The last block of distilgpt2 learns the Psalms. The frozen head has only their tokens."""
    name = "distilbert/distilgpt2"
    tokenizer = transformers.AutoTokenizer.from_pretrained(name)
    model = transformers.AutoModel.from_pretrained(name).eval()
    ids = sequences(tokenizer, BOOKS[2], 33)
    ids = ids[torch.randperm(len(ids))[:360]]
    vocabulary, labels = ids[:, 1:].unique(return_inverse=True)
    head = nn.Sequential(model.ln_f, nn.Linear(768, len(vocabulary), bias=False))
    head[1].weight.copy_(model.wte.weight[vocabulary])
    last, model.ln_f = model.h.pop(-1), nn.Identity()
    inputs = torch.cat([model(part[:, :-1], use_cache=False)[0] for part in ids.split(32)])
    return Task(last, head.requires_grad_(False), inputs, labels, 2, 120)


class CausalBlock(nn.TransformerEncoderLayer):
    def forward(self, states: Tensor) -> Tensor:  # type: ignore[override]
        mask = nn.Transformer.generate_square_subsequent_mask(states.size(1))
        return super().forward(states, mask, is_causal=True)


def from_scratch() -> Task:
    """A transformer of one block learns the bytes of Genesis, from random weights."""
    ids = torch.tensor(list(bible(BOOKS[0]).encode())).unfold(0, 33, 33)
    ids = ids[torch.randperm(len(ids))]
    width = 128
    block = CausalBlock(width, 4, 2 * width, 0, batch_first=True, norm_first=True)
    body = nn.Sequential(nn.Embedding(128, width), block)
    head = nn.Sequential(nn.LayerNorm(width), nn.Linear(width, 128))
    return Task(body, head, ids[:, :-1], ids[:, 1:], 4, 500)


def train(task: Task, rate: float, rounds: int, interval: int, mode: str) -> float:
    """Returns the held-out loss. `mode` is "alone", "plain" or "flattened"."""
    workers = 1 if mode == "alone" else 2
    model = copy.deepcopy(nn.Sequential(task.body, task.head))
    local = [parameter for parameter in model.parameters() if parameter.requires_grad]
    hidden = {slot.held for slot in hidden_matrices(Selection(model))}
    theta = [parameter.detach().clone() for parameter in local]
    inner = [torch.optim.AdamW(local, rate, fused=True) for _ in range(workers)]
    outer_rate = 0.9 if mode == "plain" else 1.0
    momentum = 0 if workers == 1 else round(1 - 1 / min(max(math.sqrt(rounds / 11), 1), 4), 2)
    outer = torch.optim.SGD(theta, outer_rate, momentum, nesterov=momentum > 0)
    steps = rounds * interval
    order = torch.randperm(len(task.inputs) - task.held_out, generator=torch.manual_seed(1))
    batches = (order + task.held_out)[: 2 * steps * task.batch].view(2, steps, task.batch)

    def load() -> None:
        for parameter, value in zip(local, theta, strict=True):
            parameter.data.copy_(value)

    for first in range(0, steps, interval):
        for value in theta:
            value.grad = torch.zeros_like(value)
        for optimizer, own in zip(inner, batches, strict=False):
            load()
            for step in range(first, first + interval):
                cosine = (1 + math.cos(math.pi * step / steps)) / 2
                optimizer.param_groups[0]["lr"] = rate * min(20 * (step + 1) / steps, cosine)
                task.loss(model, own[step]).backward()
                optimizer.step()
                optimizer.zero_grad()
            for parameter, value in zip(local, theta, strict=True):
                update = value - parameter.data
                if mode == "flattened" and parameter in hidden:
                    update = flatten_spectrum(update)
                value.grad += update / workers
        outer.step()
    load()
    with torch.no_grad():
        return float(task.loss(model, torch.arange(task.held_out)))


# Each task has the rates to try, and the rounds and interval of each run.
TASKS: dict[Callable[[], Task], tuple[tuple[float, ...], tuple[tuple[int, int], ...]]] = {
    mlp: ((1e-3, 3e-3, 1e-2), ((4, 20), (80, 10))),
    from_scratch: ((1e-3, 3e-3, 1e-2), ((3, 20), (12, 20))),
    distilgpt2: ((3e-4, 1e-3, 3e-3), ((3, 20),)),
    minilm: ((3e-4, 1e-3, 3e-3), ((8, 15), (100, 4))),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=[make.__name__ for make in TASKS])
    only = parser.parse_args().only
    torch.set_num_threads(1)
    for make, (rates, runs) in TASKS.items():
        if only not in (None, make.__name__):
            continue
        torch.manual_seed(0)
        task = make()
        for rounds, interval in runs:
            losses = {rate: train(task, rate, rounds, interval, "alone") for rate in rates}
            best = min(losses, key=losses.__getitem__)
            report = [f"alone {loss:.3f} at {rate:g}" for rate, loss in losses.items()]
            for mode, rate in itertools.product(("plain", "flattened"), (best, best / 2)):
                report.append(f"{mode} {train(task, rate, rounds, interval, mode):.3f} at {rate:g}")
            print(f"{make.__name__}, {rounds} rounds of {interval}:", ", ".join(report), flush=True)


if __name__ == "__main__":
    main()
