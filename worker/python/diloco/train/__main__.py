"""Joins a run of the trainer transformers, and trains until it ends.

An invitation goes in DILOCO_JOIN_TOKEN. The flags, variables, worker file and exit codes are those
of `diloco-worker run`.
"""

import argparse
import logging
import os
import signal
import sys
from pathlib import Path

import torch.distributed as dist

from .._base.bridge import Message
from .._base.errors import DilocoError
from .._base.faults import is_temporary
from .._base.log import logger
from .launcher import find_processes, join_ranks, supervise
from .placement import Machine
from .site import ask_bridge, run_site

# The bridge reads these settings, and also their variables.
_SETTINGS = {
    "config": "worker file (see deploy/examples/worker.yaml)",
    "device": "auto, cpu, cuda or cuda:N (or DILOCO_DEVICE)",
    "text": "this site's private text (or DILOCO_TEXT)",
    "field": "JSON field or table column of --text",
    "scratch": "directory for state and credentials (or DILOCO_SCRATCH)",
    "coordinator": "HOST:PORT (or DILOCO_COORDINATOR)",
    "proxy": "the URL of an HTTP proxy (or DILOCO_PROXY)",
    "name": "this worker's name (or DILOCO_NAME)",
    "shard": "token file or quoted pattern (or DILOCO_SHARD)",
    "data-dir": "directory of leased data (or DILOCO_DATA_DIR)",
    "idle-timeout": "leave a paused or waiting run after this long (or DILOCO_IDLE_TIMEOUT)",
    "launcher": "auto, slurm or none (or DILOCO_LAUNCHER)",
    "island-shard": "auto, none, or gradients for FSDP2 (or DILOCO_ISLAND_SHARD)",
    "island-timeout": "how long a rank may be silent (or DILOCO_ISLAND_TIMEOUT)",
}


def _count(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text!r}: expected a number, at least 1")
    return int(text)


def _parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m diloco.train", description=__doc__, allow_abbrev=False
    )
    add = parser.add_argument
    add(
        "--ranks",
        type=lambda text: 0 if text == "auto" else _count(text),
        help="processes on this node, or auto (the default) for one on each GPU",
    )
    add(
        "--nodes", type=_count, default=1, help="this site's nodes; set MASTER_ADDR and MASTER_PORT"
    )
    add("--node-rank", type=int, default=0, help="this node's number, from 0")
    for name, text in _SETTINGS.items():
        add(f"--{name}", dest=name, metavar="VALUE", help=text)
    add("--take-over", action="store_true", help="replace a running worker of the same name")
    add(
        "--trust-remote-code",
        type=Path,
        metavar="DIR",
        help="run the Python code in this model's directory, if the architecture needs it",
    )
    add("--log-level", choices=("debug", "info", "warning", "error"), default="info")
    return parser.parse_args(arguments)


def _run(flags: argparse.Namespace, arguments: list[str]) -> int:
    values = vars(flags)
    settings: Message = {name: values[name] for name in _SETTINGS if values[name]}
    settings |= {"trainer": "transformers", "take_over": flags.take_over}
    machine = Machine(**ask_bridge(settings | {"wants_settings": True}))
    processes = find_processes(machine, flags.ranks, flags.nodes, flags.node_rank)
    if processes.count > 1:
        return supervise(processes, arguments)
    if processes.local_rank:  # The first rank of each node reports for it.
        logger.setLevel(max(logger.level, logging.WARNING))
    device = join_ranks(machine, processes)
    session = run_site(settings, machine, device, flags.trust_remote_code)
    if dist.is_initialized():
        dist.destroy_process_group()
    return os.EX_TEMPFAIL if session.left_idle else 0


def main(arguments: list[str]) -> int:
    flags = _parse(arguments)
    logging.basicConfig(format="%(asctime)s %(levelname).1s %(message)s")
    logger.setLevel(flags.log_level.upper())
    # Until the site has joined, it has nothing to submit or to save.
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: sys.exit(0))
    signal.signal(signal.SIGUSR1, lambda *_: None)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # A site outlives its terminal.
    try:
        return _run(flags, arguments)
    except DilocoError as error:
        logger.error("%s", error)
        return error._exit_code
    except RuntimeError as error:
        if not is_temporary(error):
            raise
        logger.error("a GPU or another rank has failed; start the site again: %s", error)
        return os.EX_TEMPFAIL


if __name__ == "__main__":
    exit_code = main(sys.argv[1:])
    signal.alarm(240)  # No bridge watches the process any more, and freeing a GPU can hang.
    sys.exit(exit_code)
