"""The Python worker of the stored runs of named tensors. Changing its training changes their loss.

named_worker.py [--deep] initial.safetensors | worker-N.yaml
"""

import logging
import sys
from pathlib import Path

import torch
from torch import nn

sys.path.append(str(Path(__file__).resolve().parents[3] / "worker/python"))
import diloco

BATCH = 64


def loss_on(model, shard, start, count):
    """Predicts each byte from the one before it."""
    ids = shard[(start + torch.arange(count + 1)) % len(shard)]
    return nn.functional.cross_entropy(model(ids[:-1]), ids[1:])


def read_shard(name):
    return torch.frombuffer(bytearray(Path("data", name).read_bytes()), dtype=torch.int16).long()


class Block(nn.Linear):
    def forward(self, values):
        return values + super().forward(values).tanh() / 4


def deep_model():
    """Has 16 matrices and no buffers, so fast transfers use 16 fragments and int4."""
    blocks = (Block(8, 8, bias=False) for _ in range(14))
    return nn.Sequential(nn.Embedding(128, 8), *blocks, nn.Linear(8, 128))


def shallow_model():
    # Has tied and frozen parameters, and float and integer buffers.
    model = nn.Sequential(nn.Embedding(128, 8), nn.BatchNorm1d(8), nn.Linear(8, 128))
    model[2].weight = model[0].weight
    nn.init.zeros_(model[2].bias).requires_grad = False
    return model


def main(model, file):
    logging.basicConfig(level=logging.INFO)
    torch.set_num_threads(1)
    if file.endswith(".safetensors"):
        diloco.save_initial(model, file)
        return
    name = Path(file).stem
    shard = read_shard(name.replace("worker", "train") + ".bin")
    # The optimiser has no state, and the position selects the data, so a restart loses nothing.
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    with diloco.Worker(model, optimizer, config=file) as worker:
        while worker.running:
            loss_on(model, shard, worker.position, BATCH).backward()
            optimizer.step()
            optimizer.zero_grad()
    if worker.finished:
        print(f"final_loss={loss_on(model.eval(), read_shard('valid.bin'), 0, 2048).item()}")


if __name__ == "__main__":
    main(deep_model() if "--deep" in sys.argv else shallow_model(), sys.argv[-1])
