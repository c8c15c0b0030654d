"""Makes two steps of the trainer transformers at the shape of Llama 3 8B, on eight GPUs.

usage: transformers_steps.py DIRECTORY

transformers_test.py runs it on the null driver. It has no coordinator and no bridge, since each of
those would hold 32 GB of real weights. Each rank writes its memory to a file in the directory.
"""

import json
import logging
import os
import sys
from pathlib import Path

import torch
import torch.distributed as dist
import torch.distributed.fsdp
import transformers.models.llama.modeling_llama  # noqa: F401  (The ranks share these pages.)

sys.path.append(str(Path(__file__).resolve().parents[1] / "bench"))
import step_models

from diloco._base.ranks import Ranks
from diloco.train import launcher, placement, site

RANKS, SEQUENCES, LENGTH = 8, 32, 4096


def train(rank: int, directory: Path) -> None:
    machine = step_models.machine()
    device = launcher.join_ranks(machine, launcher.Processes(rank, 1, RANKS, rank, RANKS))
    placement.prepare_gpu(device)
    ranks = Ranks()
    description = ranks.share(step_models.describe(step_models.SHAPES["8b"]) if rank == 0 else {})
    model = site.build_model(description, None)
    placed = placement.plan(model, description, machine, device, ranks)
    placement.place(model, placed, ranks)
    trainer = step_models.started(model, description, machine, placed, ranks)
    rows = torch.zeros(2, SEQUENCES, LENGTH, dtype=torch.int32)
    for number in (1, 2):
        reply = trainer.run(step_models.request(rows, True, number), bytearray(rows.nbytes))
    (batch,), estimate = trainer._micro_batches.values(), placed.estimate
    passes = batch.sequences * estimate.sequence(LENGTH, batch.recomputed, True)
    report = {
        "set_up": f"{placed.shards} shards, {batch}",
        "peak": reply["memory_bytes"],
        "estimate": estimate.state(placed.shards, True) + passes,
    }
    (directory / f"rank-{rank}.json").write_text(json.dumps(report))
    ranks.close()
    dist.destroy_process_group()


if __name__ == "__main__":
    logging.basicConfig()
    home = Path(sys.argv[1])
    os.environ |= {"DILOCO_RANK_STORE": f"file://{home}/store", "GLOO_SOCKET_IFNAME": "lo"}
    torch.multiprocessing.start_processes(train, [home], RANKS, start_method="fork")
