"""Collects the validation loss and the named metrics that a loop logs, until they are sent.

`Worker.log` and the adapters' callback add to the session's `Figures`. The session passes them to
the bridge, which reports them to the coordinator.
"""

import math

import torch

from .._base.bridge import Message

Number = float | torch.Tensor

MOST_METRICS = 32  # A heartbeat has this limit and the next.
LONGEST_NAME = 64


def number(name: str, value: Number) -> Number:
    """Returns a logged value as a float or a scalar tensor, without waiting for a GPU.

    Reducing a tensor also copies it, since the loop or a CUDA graph may overwrite the original.
    """
    if isinstance(value, torch.Tensor):
        return value.detach().mean(dtype=torch.float32)
    if isinstance(value, str | bytes) or not hasattr(value, "__float__"):
        raise TypeError(f"log({name}={value!r}): expected a number or a tensor")
    return float(value)


class Figures:
    """The validation losses and named metrics that one rank has logged since its last report.

    `Worker.log` adds to them. The session sums `take_validation` over the ranks, and passes the
    sums to `take_message`.
    """

    def __init__(self) -> None:
        self._validation: list[tuple[Number, Number]] = []  # Each pair is a mean loss and tokens.
        self._metrics: dict[str, list[Number]] = {}
        self._names: set[str] = set()

    def add_validation(self, loss: Number, tokens: int | torch.Tensor | None) -> None:
        count = tokens.sum() if isinstance(tokens, torch.Tensor) else tokens
        if count is not None and count < 0:
            raise ValueError(f"log(validation_tokens={int(count)}): tokens cannot be negative")
        if count != 0:
            self._validation.append((number("validation_loss", loss), count or 1))

    def has_room_for(self, name: str) -> bool:
        fits = len(self._names) < MOST_METRICS and len(name.encode()) <= LONGEST_NAME
        return fits or name in self._names

    def add_metric(self, name: str, value: Number) -> None:
        if not self.has_room_for(name):
            raise ValueError(
                f"log({name}=...): a worker reports at most {MOST_METRICS} metrics, with names "
                f"of at most {LONGEST_NAME} bytes"
            )
        value = number(name, value)
        self._metrics.setdefault(name, []).append(value)
        self._names.add(name)

    def take_validation(self) -> list[float]:
        """Returns the losses' sum, the tokens, and 1 if there are any. All add up over ranks."""
        parts, self._validation = self._validation, []
        return [
            sum(float(loss) * int(tokens) for loss, tokens in parts),
            sum(int(tokens) for _, tokens in parts),
            1 if parts else 0,
        ]

    def take_message(self, version: int, loss_sum: float, tokens: float) -> Message:
        """Returns the fields that the bridge passes on to the coordinator."""
        message: Message = {}
        if tokens:
            count = max(1, round(tokens))
            sums = {"loss_sum": _for_json(loss_sum * (count / tokens)), "tokens": count}
            message["validation"] = {"version": version, **sums}
        if self._metrics:
            metrics, self._metrics = self._metrics, {}
            message["metrics"] = {
                name: _for_json(sum(map(float, values)) / len(values))
                for name, values in metrics.items()
            }
        return message


def _for_json(value: float) -> float | None:
    return value if math.isfinite(value) else None
