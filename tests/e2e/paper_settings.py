"""The simple settings on which the engine's tests and the recorded measurements are based.

They are those of the DiLoCo paper, without TLS, and none of them follows a run's size or the
machine's speed. A test gets the product's default for a key by setting that key to None.
"""

from typing import Any

Settings = dict[str, Any]

PAPER: Settings = {
    "data": {"plain_text": "paragraphs"},
    "train": {"precision": "fp32"},
    "sync": {"preset": "diloco"},
    "eval": {"tokens": "all"},
    "guard": {"health": "warn"},
    "keep": {"last": 5, "every": 50},
    "state": {"spread": False, "image_every": 8},
    "security": {"tls": "off"},
}
# With these keys, a `spectral*` preset adds only flattening and derived values to its paper.
SPECTRAL: Settings = {
    "train": {
        "optimizer": {"name": "adamw", "lr": 4e-4, "weight_decay": "auto"},
        "schedule": {"warmup_tokens": 0},
    },
    "sync": {
        "transfer": "plain",
        "min_interval": "auto",
        "flatten": "auto",
        "steps": "equal",
        "weight": "tokens",
        "min_updates": 1,
    },
    "outer": {"lr": "auto", "momentum": "auto", "schedule": {"fade_momentum": False}},
    "join": {"wait_for": 1},
}
# This change leaves every key of PAPER to the product.
OPEN: Settings = {section: dict.fromkeys(keys) for section, keys in PAPER.items()}
# A Python loop decides these itself, and a run file that names them gets warnings.
_LEFT_TO_PYTHON: Settings = {
    "data": {"plain_text": None},
    "train": dict.fromkeys(("precision", "optimizer", "schedule")),
    "eval": {"tokens": None},
}


def merged(base: Settings, change: Settings) -> Settings:
    """Returns `base` with the sections of `change` laid over its own."""
    result = dict(base)
    for key, value in change.items():
        both = isinstance(value, dict) and isinstance(result.get(key), dict)
        result[key] = merged(result[key], value) if both else value
    return result


def complete(settings: Settings) -> Settings:
    """Returns a run's settings, with the values above for the keys that they do not mention."""
    base, model = PAPER, settings.get("model", {})
    preset = str(settings.get("sync", {}).get("preset"))
    if preset.startswith("spectral"):
        base = merged(base, SPECTRAL)
        if preset == "spectral":  # The other two have rounds of their own.
            base = merged(base, {"sync": {"interval": 100, "overlap": 0}})
        if settings.get("outer", {}).get("rule") == "sgd":
            base = merged(base, {"outer": {"momentum": 0}})
    if str(model.get("from")).endswith(".safetensors") and model.get("trainer") != "transformers":
        base = merged(base, _LEFT_TO_PYTHON)
    # The test's own keys stay first, because some tests expect a line and a column.
    return _without_open_keys(merged(merged(settings, base), settings))


def _without_open_keys(settings: Settings) -> Settings:
    kept = {
        key: _without_open_keys(value) if isinstance(value, dict) else value
        for key, value in settings.items()
    }
    return {key: value for key, value in kept.items() if value not in (None, {})}
