"""The codecs and presets that the programs under test know."""

import functools
import re
import tempfile

import harness


@functools.cache
def _sync_choices(key):
    """Returns the values that `config check` offers in place of a wrong one."""
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        print(f"sync: {{{key}: unknown}}", file=file, flush=True)
        done = harness.run([harness.CTL, "config", "check", file.name])
    output = done.stdout + done.stderr
    offered = re.search(rf"sync\.{key}: .*\bone of (\w+(?:, \w+)+)", output)
    assert offered, output
    return tuple(offered[1].split(", "))


def codecs():
    return _sync_choices("down")


def presets():
    return _sync_choices("preset")
