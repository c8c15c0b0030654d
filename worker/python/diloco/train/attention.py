"""Chooses how a model attends, so that no layer keeps a score for every pair of tokens.

PyTorch's fused attention serves plain causal layers. On a GPU, FlexAttention serves the others,
and skips their masked blocks. Without it, a family's own attention runs in chunks of queries.
"""

import ctypes
import functools
import inspect
import math
import sys
from collections.abc import Callable
from typing import Any

import torch
from torch.nn.attention.flex_attention import BlockMask, create_mask
from torch.utils.checkpoint import checkpoint

from .._base.log import logger
from .architecture import library
from .compiling import first_line

_FLEX = "flex_attention"
_EAGER = "eager_attention_forward"  # Each family's module has a function of this name.
_MIN_QUERIES = 128
_MAX_CHUNKS = 16
_M_MMAP_THRESHOLD = -3
_MAX_HEAP_BLOCK_BYTES = 1 << 20


def chunk_eager_attention(model: Any) -> None:
    """Changes the family's function for the whole process."""
    for source in {sys.modules.get(type(module).__module__) for module in model.modules()}:
        if inspect.isfunction(own := getattr(source, _EAGER, None)):
            setattr(source, _EAGER, functools.partial(_in_chunks, own))


def _in_chunks(own: Callable[..., Any], *inputs: Any, **named: Any) -> Any:
    """Each chunk's scores are computed again in the backward pass."""
    if len(inputs) != 5 or inputs[4] is None:
        return own(*inputs, **named)
    module, query, key, value, mask = inputs
    length = query.size(2)
    # A bias for each pair of tokens would have to be split too.
    has_more = any(isinstance(each, torch.Tensor) and each.ndim > 2 for each in named.values())
    if length <= _MIN_QUERIES or has_more or mask.ndim != 4 or mask.size(2) != length:
        return own(*inputs, **named)

    def attend(queries: torch.Tensor, rows: torch.Tensor) -> Any:
        return own(module, queries, key, value, rows, **named)[0]

    size = max(_MIN_QUERIES, math.ceil(length / _MAX_CHUNKS))
    chunks = zip(query.split(size, 2), mask.split(size, 2), strict=True)
    return torch.cat([checkpoint(attend, *each, use_reentrant=False) for each in chunks], 1), None


class Attention:
    """`Trainer` calls `choose` before the passes of each batch."""

    def __init__(self, model: Any, can_compile: bool) -> None:
        chunk_eager_attention(model)
        self._model = model
        self._usual = model.config._attn_implementation
        if self._usual == "eager" and model.device.type == "cpu":
            # The chunks' scores would leave as many gaps in the heap as one whole matrix takes.
            ctypes.CDLL(None).mallopt(_M_MMAP_THRESHOLD, _MAX_HEAP_BLOCK_BYTES)
        rates = [v for k, v in model.config.to_dict().items() if "drop" in k and "att" in k]
        self._has_flex = can_compile and model._supports_flex_attn and not any(rates)
        if self._has_flex:
            from transformers.integrations.flex_attention import flex_attention_forward

            self._flex = flex_attention_forward
            # A layer's recomputation must attend as its forward pass did, even if another fails.
            self._served: set[torch.nn.Module] = set()
            library().AttentionInterface.register(_FLEX, self._attend)
            library().AttentionMaskInterface.register(_FLEX, self._mask)

    def choose(self, length: int, is_masked: bool) -> None:
        config = self._model.config
        is_windowed = min(windows(config), default=length) < length
        needs_mask = self._usual == "eager" or is_masked or is_windowed
        wanted = _FLEX if self._has_flex and needs_mask else self._usual
        if config._attn_implementation != wanted:
            self._model.set_attn_implementation(wanted)
        # With a mask and such a length, cuDNN has returned NaN gradients on H100s.
        torch.backends.cuda.enable_cudnn_sdp(not needs_mask or length % 128 != 64)

    def _mask(self, **named: Any) -> Any:
        """transformers compiles the making of a block mask, outside the blocks' fallback."""
        masks = library().masking_utils
        if self._has_flex:
            try:
                return masks.flex_attention_mask(**named)
            except Exception as error:
                self._give_up(error)
        return masks.eager_mask(**named)

    def _attend(
        self, module: Any, query: Any, key: Any, value: Any, attention_mask: Any, **named: Any
    ) -> Any:
        """If the kernel fails to compile, the family's own attention completes the pass."""
        mask = attention_mask
        if isinstance(mask, BlockMask):
            if torch.compiler.is_compiling():
                return self._flex(module, query, key, value, mask, **named)
            if self._has_flex or module in self._served:
                try:
                    output = self._flex(module, query, key, value, mask, **named)
                    self._served.add(module)
                    return output
                except Exception as error:
                    self._give_up(error)
                    self._served.discard(module)
            sizes = (len(query), 1, query.size(2), key.size(2))
            is_seen = create_mask(mask.mask_mod, *sizes, query.device)
            mask = query.new_zeros(sizes).masked_fill(~is_seen, torch.finfo(query.dtype).min)
        own = getattr(sys.modules[type(module).__module__], _EAGER)
        return own(module, query, key, value, mask, **named)

    def _give_up(self, error: Exception) -> None:
        logger.warning("attention computes masked blocks too, after %s", first_line(error))
        self._has_flex = False


def windows(config: Any) -> list[int]:
    """Returns the most keys that a query sees, for each layer with softmax attention."""
    window = getattr(config, "sliding_window", None) or sys.maxsize
    limits = {"sliding_attention": window}
    limits["chunked_attention"] = getattr(config, "attention_chunk_size", None) or sys.maxsize
    layers = getattr(config, "num_hidden_layers", None) or 0
    kinds = getattr(config, "layer_types", None) or ["sliding_attention"] * layers
    attends = [each for each in kinds if "attention" in each and "linear" not in each]
    return [limits.get(each, sys.maxsize) for each in attends]
