"""Reads a run's settings from `dilococtl config print`."""

import re
from pathlib import Path

import harness
import yaml
from paper_settings import Settings, merged

# The defaults of these keys follow the model, the data or the run's length.
SIZED = (
    *(f"train.optimizer.{key}" for key in ("name", "lr", "weight_decay")),
    *("train.precision", "train.schedule.warmup_tokens"),
    *(f"sync.{key}" for key in ("flatten", "min_interval", "steps", "weight", "min_updates")),
    *("outer.lr", "outer.momentum", "outer.schedule.fade_momentum"),
    *("join.wait_for", "state.image_every", "keep.every"),
)


def _printed(file: Path | str) -> str:
    done = harness.run([harness.CTL, "config", "print", file])
    assert done.returncode == 0, done.stderr
    return str(done.stdout)


def values(file: Path | str) -> Settings:
    """Returns the value of every key."""
    return dict(yaml.safe_load(_printed(file)))


def flat(settings: Settings, prefix: str = "") -> Settings:
    """Returns the same values under keys such as `train.optimizer.lr`."""
    result: Settings = {}
    for name, value in settings.items():
        key = prefix + name
        result |= flat(value, f"{key}.") if isinstance(value, dict) else {key: value}
    return result


def pinned(file: Path | str) -> Settings:
    """Returns the file's own keys and those of SIZED, so that a change of size moves no other key.

    A key that is derived by `auto` stays open.
    """
    printed = flat(yaml.safe_load(re.sub(r"(?m)^.*# auto: .*\n", "", _printed(file))))
    settings: Settings = yaml.safe_load(Path(file).read_text())
    for key in SIZED:
        if key in printed:
            change = printed[key]
            for name in reversed(key.split(".")):
                change = {name: change}
            settings = merged(settings, change)
    return settings


def rounds(file: Path | str) -> Settings:
    """Returns the keys of `sync` that give another run the rounds of this one."""
    sync = values(file)["sync"]
    named = {key: sync[key] for key in ("preset", "transfer", "interval", "overlap")}
    return named | dict(pinned(file)["sync"])
