#!/usr/bin/env python3
"""Compares DiLoCo on LoRA factors with and without flattening them, in plain PyTorch.

Eight workers adapt the pretrained tiny model to one kind of text. DATA is the `data` directory
that reproduce.py has made.
"""

import argparse
import copy
import statistics
import sys
from pathlib import Path

import numpy as np
import peft
import programs
import runs
import torch
import transformers

sys.path.append(str(programs.ROOT / "worker/python"))
from diloco._worker.flatten import flatten_spectrum

WORKERS, INTERVAL, ROUNDS, BATCH, LENGTH = 8, 16, 8, 2, 32
RATES, SEEDS = (0.01, 0.02), (1, 2)


def final_loss(base, sequences, flatten: bool, rate: float, seed: int) -> float:
    torch.manual_seed(seed)
    adapter = peft.LoraConfig(r=8, target_modules="all-linear")
    model = peft.get_peft_model(copy.deepcopy(base), adapter)
    local = [parameter for parameter in model.parameters() if parameter.requires_grad]
    theta = [parameter.detach().clone() for parameter in local]
    inner = [torch.optim.AdamW(local, rate, weight_decay=0, fused=True) for _ in range(WORKERS)]
    outer = torch.optim.SGD(theta, lr=1.2, momentum=0.41, nesterov=True)  # `auto`, if flattening.
    held_out, training = sequences[:1024], sequences[1024:]
    batches = iter(training[torch.randperm(len(training))].split(BATCH))

    def load() -> None:
        for parameter, value in zip(local, theta, strict=True):
            parameter.data.copy_(value)

    for number in range(ROUNDS):
        for value in theta:
            value.grad = torch.zeros_like(value)
        for optimizer in inner:
            load()
            optimizer.param_groups[0]["lr"] = rate * (1 - number / ROUNDS)
            for _ in range(INTERVAL):
                batch = next(batches)
                model(batch, labels=batch).loss.backward()
                optimizer.step()
                optimizer.zero_grad()
            for parameter, value in zip(local, theta, strict=True):
                update = value - parameter.data
                value.grad += (
                    flatten_spectrum(update) if flatten else update
                ) / WORKERS
        outer.step()
    load()
    with torch.no_grad():
        return float(model(held_out, labels=held_out).loss)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", type=Path, metavar="DATA")
    data = parser.parse_args().data
    torch.set_num_threads(1)
    base = transformers.AutoModelForCausalLM.from_pretrained(
        runs.pretrained(runs.Run("tiny"), data)
    )
    ids = np.fromfile(data / "kind-0.bin", np.uint16, 4096 * LENGTH).astype(np.int64)
    sequences = torch.from_numpy(ids).view(-1, LENGTH)
    for rate in RATES:
        for flatten in (False, True):
            loss = statistics.mean(final_loss(base, sequences, flatten, rate, s) for s in SEEDS)
            print(f"rate {rate}, {'flattened' if flatten else 'plain'}: {loss:.3f}", flush=True)


if __name__ == "__main__":
    main()
