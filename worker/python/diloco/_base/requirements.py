"""Ends a command such as `python -m diloco.train` with a clear message if it lacks PyTorch.

Python imports the package before the command's own file, so the package imports this first.
"""

import importlib.util
import sys

if sys.argv[:1] == ["-m"]:  # It is so only while Python looks for the command.
    _NEEDED = "torch", "numpy", "safetensors"
    if _missing := " ".join(name for name in _NEEDED if not importlib.util.find_spec(name)):
        sys.exit(
            "diloco: this command needs PyTorch, NumPy and safetensors; run: "
            f"{sys.executable} -m pip install {_missing}"
        )
