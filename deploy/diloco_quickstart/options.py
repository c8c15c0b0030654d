"""Parses the command line that help.txt describes."""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from pathlib import Path

from .console import UsageError
from .model import SIZES, is_hub_name
from .settings import MAX_RANKS, MAX_WORKERS, PRESETS


@dataclass
class Options:
    workers: int = 2
    ranks: int = 1
    model: str | None = None
    hf: Path | str | None = None  # A string is a hub name.
    text: Path | None = None
    field: str | None = None
    minutes: int | None = None
    rounds: int | None = None
    sync: str = "spectral"
    compare: bool = False
    no_faults: bool = False
    dir: Path | None = None
    port: int = 7600
    resume: str | None = None
    help: bool = False


_SWITCHES = ("--compare", "--no-faults")
_PATHS = ("--hf", "--text", "--dir")
_MAXIMA = {
    "--workers": MAX_WORKERS,
    "--ranks": MAX_RANKS,
    "--minutes": 100_000,
    "--rounds": 100_000,
    "--port": 65_534,
}
_CHOICES: dict[str, Collection[str]] = {"--model": SIZES, "--sync": PRESETS}


def _value(flag: str, word: str) -> int | str | Path:
    if not word:
        raise UsageError(f"{flag} needs a value")
    if flag in _MAXIMA:
        if not re.fullmatch(r"[1-9][0-9]{0,5}", word) or int(word) > _MAXIMA[flag]:
            raise UsageError(f"{flag} {word}: expected a whole number from 1 to {_MAXIMA[flag]}")
        return int(word)
    if flag in _CHOICES and word not in _CHOICES[flag]:
        raise UsageError(f"{flag} {word}: expected one of {', '.join(_CHOICES[flag])}")
    if flag == "--hf" and is_hub_name(word):
        return word
    return Path(word).resolve() if flag in _PATHS else word


def parse(arguments: Sequence[str]) -> Options:
    """Unlike argparse, this accepts values that start with a dash."""
    options = Options()
    given = []
    words = iter(arguments)
    for flag in words:
        field = flag[2:].replace("-", "_")
        if flag in ("-h", "--help"):
            return Options(help=True)
        if flag in _SWITCHES:
            setattr(options, field, True)
        elif flag in (*_PATHS, *_MAXIMA, *_CHOICES, "--field", "--resume"):
            setattr(options, field, _value(flag, next(words, "")))
        else:
            raise UsageError(f"unknown argument {flag}")
        given.append(flag)

    fixed = [flag for flag in given if flag not in ("--dir", "--port", "--resume")]
    if options.resume and fixed:
        raise UsageError(f"{fixed[0]} cannot be combined with --resume: a run keeps its settings")
    for first, second in (("--minutes", "--rounds"), ("--model", "--hf")):
        if first in given and second in given:
            raise UsageError(f"{first} cannot be combined with {second}")
    if options.field and not options.text:
        raise UsageError("--field needs --text")
    return options
