#!/usr/bin/env python3
"""Times steps of the trainer transformers on one device, or those of a plain transformers loop.

Both use AdamW and clipping, and bf16 on a GPU. Memory is the allocator's peak on a GPU. On a CPU it
is the growth of the peak resident size from the moment before the model is built, and the time is
the CPU time of its one thread.
"""

import argparse
import logging
import resource
import statistics
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

import step_models
import torch

from diloco._base.ranks import Ranks
from diloco.train import launcher, placement, site, trainer

Step = Callable[[torch.Tensor, int], dict[str, Any]]


def randomise(model: Any) -> None:
    torch.manual_seed(0)
    for name, parameter in model.named_parameters():
        parameter.detach().fill_(1) if "norm" in name else parameter.detach().normal_(std=0.02)


def plain_loop(model: Any, device: torch.device, micro_batch: int) -> Step:
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4, fused=True)

    def step(rows: torch.Tensor, _number: int) -> dict[str, Any]:
        total = 0.0
        for ids, targets in (each[:2] for each in rows.to(device).long().split(micro_batch, 1)):
            with torch.autocast(device.type, torch.bfloat16, enabled=device.type == "cuda"):
                loss = model(ids, labels=ids, shift_labels=targets, use_cache=False).loss
            (loss * len(ids) / rows.size(1)).backward()
            total += loss.item() * ids.numel()
        norm = torch.nn.utils.clip_grad_norm_(model.parameters(), 1)
        optimizer.step()
        optimizer.zero_grad()
        return {"loss_sum": total, "grad_norm": norm.item()}

    return step


def run(flags: argparse.Namespace, description: Any) -> None:
    own, ranks = step_models.machine(flags.micro_batch), Ranks()
    device = launcher.join_ranks(own, launcher.Processes())
    if is_gpu := device.type == "cuda":
        placement.prepare_gpu(device)
    before = 1024 * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    model = site.build_model(description, None)
    placed = placement.plan(model, description, own, device, ranks)
    placement.place(model, placed, ranks)
    randomise(model)
    if flags.plain:
        step = plain_loop(model, device, flags.micro_batch or 1)
    else:
        made = step_models.started(model, description, own, placed, ranks)

        def step(rows: torch.Tensor, number: int) -> dict[str, Any]:
            data = bytearray(rows.numpy().tobytes())
            return made.run(step_models.request(rows, is_gpu, number), data)

    ids = torch.randint(1000, (flags.sequences, flags.length + 1), dtype=torch.int32)
    positions = torch.arange(flags.length).expand(flags.sequences, -1) % (flags.documents or 1)
    rows = torch.stack([ids[:, :-1], ids[:, 1:], positions.int()][: 3 if flags.documents else 2])
    seconds, replies = [], []
    clock = time.perf_counter if is_gpu else time.process_time
    for number in range(1, flags.steps + 1):
        begin = clock()
        replies.append(step(rows, number))
        if is_gpu:
            torch.cuda.synchronize()
        seconds.append(clock() - begin)
    usual, tokens = statistics.median(seconds[1:]), rows[0].numel()
    grown = 1024 * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before
    print(
        f"first step {seconds[0]:.1f} s, then {usual:.3f} s; {tokens / usual:.0f} tokens/s; "
        f"{(torch.cuda.max_memory_allocated() if is_gpu else grown) / 1e9:.2f} GB; "
        f"loss {replies[0]['loss_sum'] / tokens:.4f} to {replies[-1]['loss_sum'] / tokens:.4f}; "
        f"first gradient norm {replies[0]['grad_norm']:.4f}"
    )
    if is_gpu and not flags.plain:
        print(f"MFU {replies[-1]['seconds_at_peak'] / usual:.1%}")


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("shape", choices=step_models.SHAPES)
    parser.add_argument("--layers", type=int, help="only so many of the shape's layers")
    parser.add_argument("--length", type=int, default=2048)
    parser.add_argument("--sequences", type=int, default=1)
    parser.add_argument("--micro-batch", type=int, default=0)
    parser.add_argument("--documents", type=int, help="mask documents of this length")
    parser.add_argument("--steps", type=int, default=4)
    parser.add_argument("--plain", action="store_true", help="run the plain loop")
    parser.add_argument("--compile", action="store_true", help="compile on a CPU too")
    return parser.parse_args()


def main() -> None:
    flags = parse()
    logging.basicConfig(format="%(message)s")
    logging.getLogger("diloco").setLevel(logging.INFO)
    if flags.compile:
        mock.patch.object(trainer, "backend_for", return_value="inductor").start()
    depth = {"num_hidden_layers": flags.layers} if flags.layers else {}
    run(flags, step_models.describe(step_models.SHAPES[flags.shape] | depth))


if __name__ == "__main__":
    main()
