"""The Newton-Schulz iteration, which brings the singular values of a matrix close to 1.

`sync.flatten` applies it to an update, and Muon in train/optimizer.py applies it to a momentum.
Each caller has its own coefficients, and scales its matrix first.
"""

from collections.abc import Iterable

import torch


def newton_schulz(x: torch.Tensor, steps: Iterable[tuple[float, float, float]]) -> torch.Tensor:
    """Replaces each singular value s by a*s + b*s**3 + c*s**5, once for each (a, b, c) in `steps`.

    `x` is a matrix or a stack of matrices, whose norms are at most 1. The products are cheapest if
    a matrix has no more rows than columns.
    """
    add_product = torch.addmm if x.ndim == 2 else torch.baddbmm
    for a, b, c in steps:
        gram = x @ x.mT
        polynomial = add_product(gram, gram, gram, beta=b, alpha=c)
        x = add_product(x, polynomial, x, beta=a)
    return x
