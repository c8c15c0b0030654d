"""The model to train: a new one, or the user's Hugging Face checkpoint."""

import json
import re
from dataclasses import dataclass
from pathlib import Path

from .console import UsageError

VOCAB = 2048
SEQ_LEN = 128
# The shape and the learning rate of each new model.
SIZES = {
    "tiny": ("layers: 4, hidden: 128, heads: 4, ffn: 344", "3.0e-3"),
    "small": ("layers: 6, hidden: 256, heads: 8, ffn: 688", "2.0e-3"),
}
# Well below the usual peak rate of pretraining, to limit forgetting.
_PRETRAINED_LR = "2.0e-4"
_FAMILIES = ("llama", "mistral", "qwen2", "qwen3")


@dataclass(frozen=True)
class Model:
    name: str
    yaml: str  # The keys of the run file's `model` section.
    flags: tuple[str, ...]  # The same model for `diloco-worker train-local`.
    lr: str
    seq_len: int = SEQ_LEN
    dtype: str = "uint16"  # Of the token ids.
    tokenizer: Path | None = None  # A new model has none yet.


def slug(name: str) -> str:
    """Reduces a file name to what the name of a run may contain."""
    plain = re.sub(r"[^A-Za-z0-9_]+", "-", name).lower()
    return plain.lstrip("-_")[:32].rstrip("-") or "text"


def is_hub_name(word: str) -> bool:
    """Applies the programs' rule: a mistyped path in an existing directory stays a path."""
    match = re.fullmatch(r"(\w[\w.-]*)/\w[\w.-]*(@.+)?", word, re.ASCII)
    return match is not None and not Path(word if match[2] else match[1]).exists()


def _name_of(directory: Path) -> str:
    if directory.parent.name == "snapshots":  # In the hub's cache: models--OWNER--NAME.
        return directory.parents[1].name.rpartition("--")[2]
    return directory.name


def from_scratch(size: str) -> Model:
    shape, lr = SIZES[size]
    return Model(
        name=size,
        yaml=f"{shape}, vocab: {VOCAB}, tied: true",
        flags=("--model", size, "--vocab", str(VOCAB)),
        lr=lr,
    )


def from_pretrained(directory: Path) -> Model:
    where = f"--hf {directory}"
    try:
        config = json.loads((directory / "config.json").read_bytes())
    except OSError as error:
        raise UsageError(
            f"{where}: cannot read config.json; expected a Hugging Face model directory"
        ) from error
    except ValueError as error:
        raise UsageError(f"{where}: config.json is not valid JSON: {error}") from error
    if not isinstance(config, dict):
        raise UsageError(f"{where}: config.json is not a JSON object")

    family = config.get("model_type") or "llama"
    if family not in _FAMILIES:
        raise UsageError(f"{where}: the model type is {family}; expected {', '.join(_FAMILIES)}")
    vocab = config.get("vocab_size", 0)
    positions = config.get("max_position_embeddings") or SEQ_LEN
    for key, value in (("vocab_size", vocab), ("max_position_embeddings", positions)):
        if not isinstance(value, int) or value < 1:
            raise UsageError(f"{where}: config.json needs a positive whole number for {key}")
    seq_len = SEQ_LEN
    while seq_len > positions:
        seq_len //= 2

    tokenizer = directory / "tokenizer.json"
    if not tokenizer.exists():
        tokenizer = directory / "tokenizer.model"
    if not tokenizer.is_file():
        raise UsageError(f"{where}: found neither tokenizer.json nor tokenizer.model")
    return Model(
        name=slug(_name_of(directory)),
        yaml=f"from: {json.dumps(str(directory), ensure_ascii=False)}",
        flags=("--init-from", str(directory)),
        lr=_PRETRAINED_LR,
        seq_len=seq_len,
        dtype="uint32" if vocab > 2**16 else "uint16",
        tokenizer=tokenizer,
    )
