"""Compares the worker's training speed with that of PyTorch, on the same Llama with AdamW.

The doctor's step "Speed" runs this module as a command, with the device as its argument.
"""

import json
import random
import subprocess
import sys
import tempfile
from array import array
from types import SimpleNamespace
from typing import Any

import torch

from .._base.programs import find_program
from .llama import Llama, timed_rounds

KEYS = ("vocab", "hidden", "layers", "heads", "ffn", "seq_len", "batch", "steps")
SHAPES = {
    "cuda": (32000, 1024, 12, 16, 2688, 1024, 8, 20),  # This has 215 M parameters.
    "cpu": (256, 32, 1, 2, 64, 32, 2, 4),
}


def precision_for(device: str) -> str:
    """Asks the driver, because Python's PyTorch may be unable to use a GPU that the worker can."""
    if device == "cpu":
        return "fp32"
    query = ["nvidia-smi", "--query-gpu=compute_cap", "--format=csv,noheader"]
    capabilities = subprocess.check_output(query, text=True).split()
    return "bf16" if min(map(float, capabilities)) >= 8 else "fp32"


def train_worker(program: str, settings: dict[str, Any]) -> Any:
    """Returns the summary of `train-local` on random tokens."""
    with tempfile.NamedTemporaryFile(suffix=".bin") as shard:
        shard.write(array("H", random.Random(1).choices(range(settings["vocab"]), k=1 << 18)))
        shard.flush()
        command = [program, "train-local", "--data", shard.name, "--tied=false", "--json"]
        command += [f"--{key.replace('_', '-')}={value}" for key, value in settings.items()]
        return json.loads(subprocess.check_output([*command, "--log-every=0", "--launcher=none"]))


def compare(device: str) -> None:
    settings: dict[str, Any] = dict(zip(KEYS, SHAPES[device], strict=True))
    settings.update(lr=1e-4, threads=1, device=device, precision=precision_for(device))
    print(f"Python {sys.version.split()[0]}, PyTorch {torch.__version__}, {settings}")
    s = SimpleNamespace(**settings)
    ours = train_worker(str(find_program("diloco-worker")), settings)["median_step_seconds"]
    print(f"diloco-worker: {s.batch * s.seq_len / ours:.0f} tokens/s")

    def measure(name: str, model: Any) -> None:
        seconds = next(timed_rounds(model, s))
        speed = s.batch * s.seq_len / seconds
        print(f"{name}: {speed:.0f} tokens/s; the worker has {seconds / ours:.2f} times that speed")

    if device == "cuda" and not torch.cuda.is_available():
        print("PyTorch was not measured, since this build of it cannot use the GPU.")
        return
    torch.set_num_threads(s.threads)
    model = Llama(s).to(device)
    measure("PyTorch eager", model)
    try:
        measure("torch.compile", torch.compile(model))
    except Exception as error:  # PyTorch has no one type for a missing compiler or Triton.
        print(f"torch.compile was not measured. It needs a C compiler, and Triton: {error}")


if __name__ == "__main__":
    compare(sys.argv[1])
