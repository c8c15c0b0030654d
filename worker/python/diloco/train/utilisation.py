"""Gives the two sides of MFU: a batch's FLOPs as torchtitan counts them, and a device's peak."""

import functools
import time
from collections import Counter
from typing import Any

import torch
from torch import nn

from .attention import windows

# These are the TFLOP/s of dense products in bf16, as in worker/train/backend.cc.
_PUBLISHED_PEAKS = {"GB200": 2500, "B200": 2250, "H200 NVL": 836, "H200": 989, "H100 NVL": 835}
_PUBLISHED_PEAKS |= {"H100 PCIe": 756, "H100": 989, "A100-": 312, "A100 ": 312, "L40S": 362}


class FlopCounter:
    """Counts the products with weights and causal attention, but no recomputation."""

    def __init__(self, model: Any, active_parameters: int) -> None:
        head = getattr(model.get_output_embeddings(), "weight", None)
        tables = {each.weight for each in model.modules() if isinstance(each, nn.Embedding)}
        looked_up: int = sum(each.numel() for each in tables if each is not head)
        self._of_token = 6 * (active_parameters - looked_up)
        config = model.config.to_dict()
        heads = getattr(model.config, "num_attention_heads", None)
        heads = heads if isinstance(heads, int) else 0
        size = config.get("head_dim") or model.get_input_embeddings().weight.size(1) // (heads or 1)
        sizes = (config.get("qk_head_dim") or size) + (config.get("v_head_dim") or size)
        self._of_key: int = 6 * heads * sizes
        self._windows = Counter(windows(model.config))

    def count(self, rows: torch.Tensor) -> int:
        """`rows` has the ids, the targets and perhaps the positions of a batch."""
        ids, _, *positions = rows
        seen = 1 + (positions[0].long() if positions else torch.arange(ids.size(1)).expand_as(ids))
        keys = sum(n * int(seen.clamp_max(window).sum()) for window, n in self._windows.items())
        return int(self._of_token * ids.numel() + self._of_key * keys)


@functools.cache
def peak_flops(device: torch.device, is_narrow: bool) -> float:
    """Returns the published rate of a well-known GPU, and otherwise that of a timed product."""
    name = torch.cuda.get_device_name(device) if device.type == "cuda" else ""
    for known, teraflops in _PUBLISHED_PEAKS.items():
        if known in name and "MIG" not in name:
            return teraflops * (1e12 if is_narrow else 0.5e12)
    side, seconds = 4096 if name else 512, []
    x = torch.ones(side, side, device=device, dtype=torch.bfloat16 if is_narrow else torch.float32)
    for _ in range(5):
        begin = time.perf_counter()
        (x @ x.T)[0, 0].item()
        seconds.append(time.perf_counter() - begin)
    return 2 * side**3 / min(seconds)
