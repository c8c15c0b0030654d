"""The coordinator and the workers of one run."""

import json
import os
import shutil
import socket
import time
from pathlib import Path
from typing import Any, NamedTuple

from .console import QuickstartError, last_line, say
from .machine import Machine
from .processes import POLL_SECONDS, Command, LogReader, Process, flags, kill
from .run import Run

FINISHED = "finished"
_HOST = "127.0.0.1"
_START_SECONDS = 60
_PORT_ATTEMPTS = 10
_MOST_DIGESTS_SHOWN = 4


class ModelVersion(NamedTuple):
    number: int  # The sum over all fragments.
    digest: str  # Commas separate the fragments' digests.

    @property
    def fragments(self) -> int:
        return self.digest.count(",") + 1

    def __str__(self) -> str:
        many = self.fragments > _MOST_DIGESTS_SHOWN
        digest = self.digest.partition(",")[0] + ",..." if many else self.digest
        return f"digest {digest}"


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((_HOST, port))
        except OSError:
            return False
    return True


def _free_port(first: int) -> int:
    for port in range(first, 2**16):
        if _is_free(port):
            return port
    raise QuickstartError(f"no port from {first} up is free; choose another with --port")


class Cluster:
    _coordinator: Process  # Set by start().

    def __init__(self, machine: Machine, run: Run) -> None:
        self.machine = machine
        self.run = run
        self.recovered = ModelVersion(0, "")  # What the coordinator loaded at its last start.
        self._control = ""
        self._workers: dict[int, Process] = {}
        self._tokens: dict[int, str] = {}
        # A stored run without TLS has no such directory.
        self._operator = run.dir / "state" / "operator"
        self._config = run.dir / "run.yaml"
        self._log = run.dir / "coordinator.log"

    def start(self, first_port: int) -> None:
        metrics = self._start_coordinator(first_port)
        say(f"coordinator on {self._control}, logs in {self.run.dir}")
        print(f"   status page  http://{metrics}/\n   metrics      http://{metrics}/metrics\n")
        for index in range(self.run.settings.workers):
            if self._operator.exists():
                self._tokens[index] = self.ctl("invite", f"worker-{index}", "--replace").strip()
            self.start_worker(index)

    def _start_coordinator(self, port: int) -> str:
        """Returns the metrics address. Moves on if another process takes a port first."""
        for _ in range(_PORT_ATTEMPTS):
            control = _free_port(port)
            metrics = _free_port(control + 1)
            port = metrics + 1
            self._control = f"{_HOST}:{control}"
            is_new = not self._config.exists()
            self._config.write_text(self.run.run_yaml(self._control, f"{_HOST}:{metrics}"))
            if is_new:
                self._print_preset()
            if self._launch_coordinator():
                return f"{_HOST}:{metrics}"
            if self._coordinator.poll() is None or (_is_free(control) and _is_free(metrics)):
                break
        raise QuickstartError(f"the coordinator did not start: {last_line(self._log)}")

    def _print_preset(self) -> None:
        check: Command = [self.machine.programs.ctl, "config", "check", self._config]
        print(self.machine.processes.output("checking the run file", check).splitlines()[-1])

    def _launch_coordinator(self) -> bool:
        """Waits for the log to report success: an answer on the port may be another run's."""
        log = LogReader(self._log)
        self._coordinator = self.machine.processes.start(
            [self.machine.programs.coordinator, "--config", self._config], self._log
        )
        deadline = time.monotonic() + _START_SECONDS
        while self._coordinator.poll() is None and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
            if any(" serving run=" in line for line in log.new_lines()):
                self.recovered = self.model()
                return True
        return False

    def kill_and_restart_coordinator(self) -> None:
        kill(self._coordinator)
        if not self._launch_coordinator():
            raise QuickstartError(f"the coordinator did not restart: {last_line(self._log)}")

    def start_worker(self, index: int) -> None:
        config = self.run.dir / f"worker-{index}.yaml"
        ranks = self.run.settings.ranks
        gpu = self.machine.devices.gpu_for(index, ranks)
        arguments = flags(config=config, ranks=ranks if ranks > 1 else None)
        config.write_text(self.run.worker_yaml(index, self._control, gpu))
        # A restarted worker recognises its token, and keeps the certificate that it got for it.
        env = os.environ | {"DILOCO_JOIN_TOKEN": self._tokens.get(index, "")}
        self._workers[index] = self.machine.processes.start(
            [self.machine.programs.worker, "run", *arguments], config.with_suffix(".log"), env=env
        )

    def kill_worker(self, index: int) -> None:
        kill(self._workers.pop(index))

    def wait_for_workers(self) -> None:
        for index, worker in self._workers.items():
            if code := worker.wait():
                say(f"a worker exited with code {code}; see {self.run.dir}/worker-{index}.log")

    def check_alive(self) -> None:
        """Raises QuickstartError if the run can no longer make progress."""
        if self._coordinator.poll() is not None:
            raise QuickstartError(f"the coordinator has exited: {last_line(self._log)}")
        training = any(worker.poll() is None for worker in self._workers.values())
        if not training and self.status()["phase"] != FINISHED:
            reason = last_line(self.run.dir / "worker-0.log")
            raise QuickstartError(f"all workers have exited: {reason}")

    def ctl_command(self, *arguments: str | Path) -> Command:
        credentials = self._operator if self._operator.exists() else None
        connection = flags(coordinator=self._control, credentials=credentials)
        return [self.machine.programs.ctl, *connection, *arguments]

    def ctl(self, *arguments: str | Path) -> str:
        command = self.ctl_command(*arguments)
        return self.machine.processes.output(f"dilococtl {arguments[0]}", command)

    def status(self) -> dict[str, Any]:
        return dict(json.loads(self.ctl("status", "--json")))

    def model(self) -> ModelVersion:
        fragments = self.status()["rounds"]
        return ModelVersion(
            sum(fragment["version"] for fragment in fragments),
            ",".join(fragment["digest"][:12] for fragment in fragments),
        )

    def export(self, out: Path) -> None:
        """Replaces the directory `out` with the newest global model."""
        shutil.rmtree(out, ignore_errors=True)
        self.ctl("export", "--out", out)
