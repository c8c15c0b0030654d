"""Invites workers to a run whose `diloco.Coordinator` is on this machine.

A Coordinator with TLS puts the path of its operator's credentials into the environment, which its
threads and child processes share. A Worker's session that is given that Coordinator's address asks
`dilococtl` for a token with them. The path is no secret, since only the run's owner can read the
files.
"""

import os
import re
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from .programs import dilococtl

TOKEN_VARIABLE = "DILOCO_JOIN_TOKEN"


def operator_variable(address: str) -> str:
    """Returns the name of the variable for the Coordinator at `address`."""
    return "DILOCO_OPERATOR_" + re.sub(r"\W", "_", address)


def invite(address: str, operator: str | Path, name: str, *, replace: bool = False) -> str:
    """Returns a token for one worker. A name that is in use needs `replace`."""
    flags = ["--coordinator", address, "--credentials", str(operator)]
    if replace:
        return dilococtl(*flags, "invite", name, "--replace").strip()
    return dilococtl(*flags, "invite", name).strip()


def with_own_token(environment: dict[str, str], settings: Mapping[str, Any]) -> dict[str, str]:
    """Adds a token to a bridge's variables if it has none, and joins a local Coordinator."""
    variables = os.environ | environment
    address = settings.get("coordinator") or variables.get("DILOCO_COORDINATOR", "")
    operator = variables.get(operator_variable(address))
    if not operator or variables.get(TOKEN_VARIABLE):
        return environment
    name = settings.get("name") or variables.get("DILOCO_NAME")
    if not name and "config" in settings:  # An invitation would replace the worker file's name.
        return environment
    name = name or socket.gethostname().partition(".")[0]
    return environment | {TOKEN_VARIABLE: invite(address, operator, name.lower(), replace=True)}
