#!/usr/bin/env python3
"""Sends a run's curves to wandb until the run has finished.

    pip install tensorboard wandb
    WANDB_PROJECT=my-project python3 to_wandb.py state

wandb's history only grows, so each start of this script and each rollback begins a new wandb run
with the whole curves. `dilococtl` must be on the PATH.
"""

import argparse
import contextlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import wandb
from tensorboard.backend.event_processing.event_file_loader import LegacyEventFileLoader
from tensorboard.compat.proto.event_pb2 import Event


def read_events(follower: subprocess.Popen[bytes], logs: Path) -> Iterator[Event]:
    """Yields the events that `follower` writes, until it has exited."""
    loader = None
    running = True
    while running:
        time.sleep(1)
        running = follower.poll() is None
        if loader is None and (path := next(logs.glob("events.*"), None)):
            loader = LegacyEventFileLoader(str(path))
        if loader is not None:
            yield from loader.Load()


def send(events: Iterator[Event]) -> None:
    run = None
    with contextlib.ExitStack() as current:
        for event in events:
            if event.HasField("session_log"):  # A rollback has withdrawn the points so far.
                current.close()
                run = None
            elif values := {value.tag: value.simple_value for value in event.summary.value}:
                if run is None:
                    run = current.enter_context(wandb.init())
                    # An evaluation can arrive after later rounds, so log(step=) would drop it.
                    run.define_metric("*", step_metric="tokens")
                run.log({"tokens": event.step, **values})


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("run", help="the state directory or the run file")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as logs:
        command = ["dilococtl", "history", arguments.run, "--tensorboard", logs, "--follow"]
        with subprocess.Popen(command) as follower, contextlib.suppress(KeyboardInterrupt):
            try:
                send(read_events(follower, Path(logs)))
            finally:
                follower.terminate()
    return follower.returncode


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sys.exit(main())
