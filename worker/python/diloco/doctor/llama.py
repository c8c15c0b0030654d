"""A Llama and its training step in plain PyTorch, which speed.py compares the worker with.

The argument `s` holds the model's shape and the training settings, as speed.py names them.
"""

import statistics
import time
from collections.abc import Iterator
from types import SimpleNamespace

import torch
from torch import Tensor, nn
from torch.nn import functional


def rotate(x: Tensor, cos: Tensor, sin: Tensor) -> Tensor:
    a, b = x.chunk(2, -1)
    return (x * cos + torch.cat((-b, a), -1) * sin).type_as(x)


class Block(nn.Module):
    """One transformer layer: causal attention with rotary positions, and a gated MLP."""

    def __init__(self, s: SimpleNamespace) -> None:
        super().__init__()
        self.heads = s.heads
        self.norm1, self.norm2 = nn.RMSNorm(s.hidden, 1e-5), nn.RMSNorm(s.hidden, 1e-5)
        self.q, self.k, self.v, self.o = (nn.Linear(s.hidden, s.hidden, False) for _ in range(4))
        self.gate, self.up = (nn.Linear(s.hidden, s.ffn, False) for _ in range(2))
        self.down = nn.Linear(s.ffn, s.hidden, False)

    def forward(self, x: Tensor, cos: Tensor, sin: Tensor) -> Tensor:
        h = self.norm1(x)
        q, k, v = (
            f(h).unflatten(2, (self.heads, -1)).transpose(1, 2) for f in (self.q, self.k, self.v)
        )
        q, k = rotate(q, cos, sin), rotate(k, cos, sin)
        h = functional.scaled_dot_product_attention(q, k, v, is_causal=True)
        x = x + self.o(h.transpose(1, 2).reshape(x.shape))
        h = self.norm2(x)
        out: Tensor = x + self.down(functional.silu(self.gate(h)) * self.up(h))
        return out


class Llama(nn.Module):
    """The whole model. Its forward pass returns the mean loss of predicting each next token."""

    def __init__(self, s: SimpleNamespace) -> None:
        super().__init__()
        self.embed = nn.Embedding(s.vocab, s.hidden)
        nn.init.normal_(self.embed.weight, std=0.02)
        self.blocks = nn.ModuleList(Block(s) for _ in range(s.layers))
        self.norm = nn.RMSNorm(s.hidden, 1e-5)
        self.head = nn.Linear(s.hidden, s.vocab, False)
        size = s.hidden // s.heads
        angle = torch.outer(torch.arange(s.seq_len), 1e4 ** (-torch.arange(0, size, 2) / size))
        self.register_buffer("cos", angle.repeat(1, 2).cos())
        self.register_buffer("sin", angle.repeat(1, 2).sin())

    def forward(self, ids: Tensor) -> Tensor:
        x = self.embed(ids[:, :-1])
        for block in self.blocks:
            x = block(x, self.cos, self.sin)
        return functional.cross_entropy(self.head(self.norm(x)).flatten(0, 1), ids[:, 1:].flatten())


def timed_rounds(model: nn.Module, s: SimpleNamespace) -> Iterator[float]:
    """Trains on random tokens, and yields each round's median step time without its first step."""
    torch.backends.cuda.matmul.allow_tf32 = True
    optimizer = torch.optim.AdamW(model.parameters(), s.lr, (0.9, 0.95), fused=True)

    def step() -> float:
        ids = torch.randint(s.vocab, (s.batch, s.seq_len + 1))
        start = time.perf_counter()
        optimizer.zero_grad()
        with torch.autocast(s.device, torch.bfloat16, s.precision == "bf16"):
            loss = model(ids.to(s.device))
        loss.backward()
        nn.utils.clip_grad_norm_(model.parameters(), 1.0)
        optimizer.step()
        loss.item()
        return time.perf_counter() - start

    while True:
        yield statistics.median([step() for _ in range(s.steps)][1:])
