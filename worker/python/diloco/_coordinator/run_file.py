"""Writes Python values as a run file, for `diloco.Coordinator` and `diloco.sft init`.

The native coordinator validates the keys and values, and chooses the keys that a file leaves open.
"""

import json
import numbers
import os
import re
from collections.abc import Mapping
from typing import Any

HEADER = "# Written by diloco.Coordinator at every start. Edits are lost.\n"

# The parser takes a quoted `10s`, `2B` or `never` for text, so these stay bare.
_BARE = re.compile(r"(?!null$)[\w./][\w./%+-]*( [\w/]+)?", re.ASCII | re.IGNORECASE)
# The keys that name input files, which the coordinator would look for beside the run file.
_INPUTS = {"from", "manifest", "tokenizer", "shard", "ca", "ca_key", "certificate", "key"}


def run_file_text(sections: Mapping[str, Mapping[str, Any]]) -> str:
    """Returns one line of YAML for each section."""
    return "".join(f"{name}: {_yaml(name, keys)}\n" for name, keys in sections.items())


def _yaml(key: str, value: object) -> str:
    if isinstance(value, Mapping):
        entries = (f"{_yaml('', k)}: {_yaml(f'{key}.{k}', v)}" for k, v in value.items())
        return "{" + ", ".join(entries) + "}"
    if isinstance(value, list | tuple):
        return "[" + ", ".join(_yaml(key, item) for item in value) + "]"
    if isinstance(value, str) and key.rpartition(".")[2] in _INPUTS and os.path.exists(value):
        value = os.path.abspath(value)
    if isinstance(value, os.PathLike):
        value = os.path.abspath(value)
    if isinstance(value, str):
        return value if _BARE.fullmatch(value) else json.dumps(value, ensure_ascii=False)
    if isinstance(value, numbers.Real):
        return str(value)
    raise TypeError(f"{key} must be a number, text, a path, a list or a dict, not {value!r}")
