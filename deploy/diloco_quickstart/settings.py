"""A run's `settings` file: one shell assignment a line, read by --resume and draw_loss."""

import os
import shlex
from dataclasses import asdict, dataclass
from pathlib import Path

from .console import QuickstartError
from .model import SIZES

MAX_WORKERS = 64
MAX_RANKS = 8  # A batch has eight sequences.
PRESETS = ("spectral", "diloco", "fedavg", "streaming", "decoupled", "sparse")
# By preset. The 24 fragments of `decoupled` would outnumber the steps of the first rounds.
FRAGMENTS = {"streaming": 2, "decoupled": 4}


@dataclass(frozen=True)
class Settings:
    workers: int
    model: str
    hf: Path | None
    minutes: int
    compare: bool
    sync: str
    fragments: int
    data_name: str
    steps: int
    tokens: int
    precision: str | None = None  # None means fp32.
    ranks: int = 1
    momentum: float = 0.5
    outer_lr: float | None = None  # Of a preset without momentum. None selects its default.
    optimizer: str = "adamw"


def outer_momentum(sync: str, workers: int, rounds: int) -> float:
    """Returns 0.9 only where it beats 0.5 at the same rate (see tests/experiments/defaults.md)."""
    return 0.9 if sync == "diloco" and workers >= 8 and rounds >= 100 else 0.5


def outer_lr(sync: str, workers: int, rounds: int) -> float | None:
    """Lowers the sparse preset's rate where `dilococtl plan` recommends it."""
    return 3.0 if sync == "sparse" and rounds < (100 if workers >= 4 else 200) else None


def _quote(text: str) -> str:
    if text.isprintable():
        return shlex.quote(text)
    return "$'" + "".join(f"\\{byte:03o}" for byte in os.fsencode(text)) + "'"


def _unquote(word: str) -> str:
    if word.startswith("$'"):
        return os.fsdecode(os.fsencode(word[2:-1]).decode("unicode_escape").encode("latin-1"))
    return " ".join(shlex.split(word))


def save(settings: Settings, path: Path) -> None:
    values = asdict(settings) | {"hf": settings.hf or "", "compare": int(settings.compare)}
    path.write_text(
        "".join(
            f"{key}={_quote(str(value))}\n" for key, value in values.items() if value is not None
        )
    )


def load(path: Path) -> Settings:
    advice = "restore the file or start a new run"
    try:
        lines = [line.partition("=") for line in path.read_text("utf-8-sig").split("\n")]
        values = {key: _unquote(word) for key, _, word in lines}
        settings = Settings(
            workers=int(values["workers"]),
            model=values["model"],
            hf=Path(values["hf"]) if values.get("hf") else None,
            minutes=int(values["minutes"]),
            compare=values["compare"] == "1",
            sync=values.get("sync", "diloco"),
            fragments=int(values.get("fragments", 1)),
            data_name=values["data_name"],
            steps=int(values["steps"]),
            tokens=int(values["tokens"]),
            precision=values.get("precision"),
            ranks=int(values.get("ranks", 1)),
            momentum=float(values.get("momentum", Settings.momentum)),
            outer_lr=float(values["outer_lr"]) if "outer_lr" in values else None,
            optimizer=values.get("optimizer", Settings.optimizer),
        )
    except KeyError as error:
        raise QuickstartError(f"{path}: the key {error} is missing; {advice}") from error
    except ValueError as error:
        raise QuickstartError(f"{path}: {error}; {advice}") from error
    if not settings.hf and settings.model not in SIZES:
        raise QuickstartError(f"{path}: unknown model {settings.model}; {advice}")
    return settings
