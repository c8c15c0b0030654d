#!/usr/bin/env python3
"""Measures what a blocking fp16 sync costs each rank of a Python site under FSDP2, on Gloo.

The model has Llama's shapes. For a plain and a flattened sync, this prints each rank's CPU time,
the peak of its bridge's memory that is not a mapped file, and the values that pass between ranks.
The CPU time is that of the bridge and of Python's main thread. It leaves out Gloo's threads, but
includes rank 0's upload and download.

Exits with 1 if a bridge holds more than 0.6 of the model in a plain sync, a plain sync moves more
than twice the model, or a rank takes more than 1.5 times the mean CPU time in a flattened sync.
"""

import argparse
import itertools
import json
import sys
import threading
import time
from pathlib import Path
from unittest import mock

import psutil
import torch
import torch.distributed as dist
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "python"))
from island_sync_bench import figure
from support import Run, children, diloco
from two_layouts import job

from diloco._base.ranks import Ranks

VOCABULARY, WIDTH, FFN = 32000, 1024, 2736
POLL_SECONDS = 0.02


def sharded_llama(layers: int) -> nn.Module:
    shapes = layers * (4 * [(WIDTH, WIDTH)] + 2 * [(WIDTH, FFN)] + [(FFN, WIDTH)])
    with torch.device("meta"):
        model = nn.Sequential(
            nn.Embedding(VOCABULARY, WIDTH),
            nn.Sequential(*(nn.Linear(*shape, bias=False) for shape in shapes)),
            nn.Linear(WIDTH, VOCABULARY, bias=False),
        )
    fully_shard(model, mesh=init_device_mesh("cpu", (dist.get_world_size(),)))
    for parameter in model.to_empty(device="cpu").parameters():
        parameter.detach().zero_()
    return model


def measure(run: Run, layers: int, rounds: int) -> None:
    """Rank 0 writes the figures of all ranks, as means over the syncs, to the run's directory."""

    def counted(ranks: Ranks, sent: torch.Tensor, *sizes: list[int]) -> torch.Tensor:
        own["moved"] += len(sent) / size / rounds
        return all_to_all(ranks, sent, *sizes)

    def sample() -> None:
        while not done.wait(POLL_SECONDS):
            status = Path(f"/proc/{bridge.pid}/status").read_text()
            held = 1024 * (figure("RssAnon", status) + figure("RssShmem", status))
            own["held"] = max(own["held"], held / (4 * size))

    def cpu_seconds() -> float:
        return time.thread_time() + sum(bridge.cpu_times()[:2])

    model, all_to_all, done = sharded_llama(layers), Ranks.all_to_all, threading.Event()
    size = sum(parameter.numel() for parameter in model.parameters())
    own = {"size": size, "cpu": 0.0, "held": 0.0, "moved": 0.0}
    optimizer = torch.optim.SGD(model.parameters(), lr=1e-3)
    torch.manual_seed(dist.get_rank())
    with run.worker(model, optimizer, resume=False, flatten="1.*", drain_timeout=600) as worker:
        bridge, batches = psutil.Process(children().pop()), worker.batches(itertools.count())
        (sampler := threading.Thread(target=sample)).start()
        next(batches)
        with mock.patch.object(Ranks, "all_to_all", counted):
            for _ in range(rounds):
                for parameter in model.parameters():
                    parameter.grad = torch.empty_like(parameter)
                    parameter.grad.to_local().uniform_(-1, 1)
                optimizer.step()
                begin = cpu_seconds()
                next(batches)
                own["cpu"] += (cpu_seconds() - begin) / rounds
        done.set()
        sampler.join()
    dist.all_gather_object(figures := [own] * dist.get_world_size(), own)
    if dist.get_rank() == 0:
        Path("figures.json").write_text(json.dumps(figures))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ranks", type=int, default=4)
    parser.add_argument("--layers", type=int, default=11, help="12.6 M parameters each")
    parser.add_argument("--rounds", type=int, default=2)
    args = parser.parse_args()
    missed = False
    for flatten in (False, True):
        sync = {"interval": 1, "up": "fp16", "down": "fp16", "flatten": flatten}
        with Run(rounds=100, sync=sync, state={"image_every": 100}) as run:
            job(
                run,
                args.ranks,
                lambda: diloco.save_initial(sharded_llama(args.layers), run.initial),
            )
            run.start_coordinator()
            job(run, args.ranks, measure, run, args.layers, args.rounds)
            figures = json.loads(Path(run.path("figures.json")).read_text())
        cpu, held, moved = ([each[key] for each in figures] for key in ("cpu", "held", "moved"))
        busiest = max(cpu) * len(cpu) / sum(cpu)
        print(f"{'flattened' if flatten else 'plain'}, {figures[0]['size'] / 1e6:.0f} M parameters")
        print(
            f"  CPU seconds: {' '.join(f'{s:.2f}' for s in cpu)}; at most {busiest:.2f}x the mean"
        )
        print(f"  bridges' memory, in fp32 models: {' '.join(f'{share:.2f}' for share in held)}")
        print(f"  values between ranks, in models: {sum(moved):.2f}", flush=True)
        missed |= busiest > 1.5 if flatten else max(held) > 0.6 or sum(moved) > 2
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
