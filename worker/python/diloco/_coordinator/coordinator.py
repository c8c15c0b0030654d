"""The class `diloco.Coordinator`, with which a user's script or notebook hosts a run.

It writes the run file, starts the native coordinator through `daemon.py`, and does everything else
by calling `dilococtl`.
"""

import contextlib
import json
import os
import re
import secrets
import tempfile
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist

from .._base.errors import DilocoError
from .._base.invitations import TOKEN_VARIABLE, invite, operator_variable
from .._base.log import logger
from .._base.private import make_private, private_directory, private_file
from .._base.programs import dilococtl, find_program
from .._export.initial import load_export, save_initial
from .._model.tensors import Exclude
from .daemon import Daemon
from .local_workers import Result, run_forked
from .run_file import HEADER, run_file_text
from .status import Round, Status, parse_history, parse_status

_LONGEST_PAUSE_SECONDS = 2.0
_REMINDER_SECONDS = 60.0


class Coordinator:
    """Runs `diloco-coordinator` for the duration of a `with` block, by default on loopback.

    A script enters the block, starts its workers, calls `wait`, and takes the model with `load` or
    `export`. The daemon is a child process, and ends with this one even if that is killed.

    A new run has TLS unless you pass `security={"tls": "off"}`. A `Worker` that is given `address`
    needs no token if it runs in this process, or in one that is started inside the block. Any other
    worker needs a token from `invite`.

    Args:
        model: The initial model. Or, as `model.from` in a run file, a file from `save_initial`,
            or a Hugging Face directory or hub name for native workers.
        tokens: The length of the run, summed over all workers. A token is any unit of work.
        batch_tokens: The tokens in one step of one worker.
        workers: The number of workers that the first round waits for.
        directory: Keeps the run file, the state and the log. If it holds a run, that run
            resumes. Defaults to a new directory in diloco-runs.
        tokenizer, exclude: As for `save_initial`.
        sections: The other sections of a run file, such as `sync={"interval": 50}`. Keys that
            you leave open have the defaults of a run file.

    Attributes:
        directory: As above, made absolute.
    """

    def __init__(
        self,
        model: torch.nn.Module | str | os.PathLike[str],
        *,
        tokens: int | float | str,
        batch_tokens: int | str,
        workers: int = 1,
        directory: str | os.PathLike[str] | None = None,
        tokenizer: Any = None,
        exclude: Exclude | None = None,
        **sections: Mapping[str, Any],
    ) -> None:
        if not isinstance(model, torch.nn.Module | str | os.PathLike):
            raise TypeError(
                f"model must be a torch.nn.Module or a path, not {type(model).__name__}"
            )
        given = {"tokenizer": tokenizer, "exclude": exclude}
        self._save_options = {key: value for key, value in given.items() if value is not None}
        if self._save_options and not isinstance(model, torch.nn.Module):
            raise TypeError("with a saved model, give tokenizer and exclude to save_initial")
        default = Path("diloco-runs", time.strftime("%Y%m%d-%H%M%S-") + secrets.token_hex(2))
        self.directory = Path(directory or default).expanduser().absolute()
        self._model = model
        self._run_file = self.directory / "run.yaml"
        self._state = self.directory / "state"
        self._initial = self.directory / "initial.safetensors"
        self._log = self.directory / "coordinator.log"
        weights = self._initial if isinstance(model, torch.nn.Module) else model
        self._sections = _with_arguments(
            sections,
            model=("model", "from", weights),
            tokens=("train", "tokens", tokens),
            batch_tokens=("train", "batch_tokens", batch_tokens),
            workers=("join", "wait_for", workers),
            directory=("state", "dir", self._state.name),
        )
        self._text = HEADER + run_file_text(self._sections)
        self._daemon: Daemon | None = None
        self._owner = 0
        self._address = ""
        self._operator: Path | None = None  # The credentials of a running daemon that has TLS.

    @property
    def address(self) -> str:
        """HOST:PORT, for workers on this machine."""
        self._running_daemon()
        return self._address

    def __enter__(self) -> "Coordinator":
        if self._daemon:
            raise DilocoError("this Coordinator is already running; leave its `with` block first")
        command = [str(find_program("diloco-coordinator")), "--config", str(self._run_file)]
        with contextlib.ExitStack() as undo:
            self._prepare_directory(undo)
            daemon = Daemon([*command, "--accept"], self._log)
            undo.callback(daemon.stop)
            self._address = daemon.wait_until_serving()
            self._daemon, self._owner = daemon, os.getpid()
            self._operator = self._find_operator()
            if self._operator:
                os.environ[operator_variable(self._address)] = str(self._operator)
            undo.pop_all()
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        daemon, self._daemon = self._daemon, None
        if not daemon or os.getpid() != self._owner:  # A forked child leaves the block too.
            return
        os.environ.pop(operator_variable(self._address), None)
        daemon.stop()
        if failure is None and not self._finished():
            logger.warning(
                "the coordinator was stopped before the run had finished; call wait() inside the "
                "block, or resume with directory=%r",
                str(self.directory),
            )

    def wait(self, timeout: float | None = None) -> None:
        """Blocks until the run has finished and its workers have left with the final model.

        Raises TimeoutError after `timeout` seconds, and DilocoError if the daemon has stopped.
        """
        self._running_daemon()
        start = quiet_since = time.monotonic()
        while True:
            status = json.loads(self.ctl("status", "--json"))
            memberships = [worker["membership"] for worker in status["workers"]]
            present = memberships.count("active") + memberships.count("suspect")
            phase = status["phase"]
            if phase == "finished" and not present:
                return
            now = time.monotonic()
            noun = "worker" if present == 1 else "workers"
            report = (
                f"the run is {phase} at {status['folded_tokens']} of {status['train_tokens']} "
                f"tokens, and {self._address} has {present} {noun}"
            )
            if timeout is not None and now - start >= timeout:
                raise TimeoutError(f"after {timeout:g} s, {report}")
            if phase == "running" and present:
                quiet_since = now
            elif now - quiet_since >= _REMINDER_SECONDS:
                quiet_since = now
                logger.warning("still waiting: %s", report)
            time.sleep(min(0.1 + (now - start) / 10, _LONGEST_PAUSE_SECONDS))

    def run_workers(
        self, function: Callable[[int], Result], count: int | None = None
    ) -> list[Result]:
        """Calls function(0), function(1) and so on in forked processes, and returns the results.

        In each process, `diloco.Worker(model, optimizer)` joins this run as worker-0, worker-1 and
        so on, with its own invitation. If one raises, the others are stopped, and its traceback is
        raised here. If a guard pauses the run, as when it diverges, all are stopped, and
        DilocoError gives the reason.

        Args:
            count: The number of processes. Defaults to `join["expected"]`, or else `workers`.
        """
        if count is None:
            join = self._sections["join"]
            expected = join.get("expected", "auto")
            count = join["wait_for"] if expected == "auto" else max(int(expected), join["wait_for"])
        if not isinstance(count, int) or count < 1:
            raise ValueError(f"count={count!r}: expected a number of workers, at least 1")
        environments = [self._worker_environment(f"worker-{number}") for number in range(count)]
        return run_forked(function, environments, self.directory, self._check_guards)

    def invite(self, name: str, *, replace: bool = False) -> str:
        """Returns a token that admits one worker as `name` within 24 hours.

        Give it to `Worker` as `token=`, or to the worker's process in DILOCO_JOIN_TOKEN. Keep it
        off command lines, which other users can read.

        Args:
            replace: Allows a name that has enrolled or has an open token. That token is withdrawn,
                and the name's present holder exits when the new token is used.
        """
        self._running_daemon()
        if not self._operator:
            raise DilocoError("this run has no invitations, which need TLS with the key of its CA")
        return invite(self._address, self._operator, name, replace=replace)

    def status(self) -> Status:
        """The run's progress, its newest validation loss, and its workers with their metrics."""
        return parse_status(self.ctl("status", "--json"))

    def history(self) -> list[Round]:
        """One entry for each version of the global model. Also works after the block."""
        self._require_state()
        return parse_history(dilococtl("history", self._run_file, "--csv"))

    def export(self, out: str | os.PathLike[str], version: int | str | None = None) -> None:
        """Writes a global model to a new directory. Also works after the block.

        Args:
            version: A kept version, or a name such as "round:50" or "best". Defaults to the newest.
        """
        if version is None and not self._finished():
            logger.warning("the run has not finished, so this is not its final model; see wait()")
        chosen = [] if version is None else ["--version", str(version)]
        dilococtl("export", "--config", self._run_file, "--out", out, *chosen)

    def load(
        self,
        model: torch.nn.Module,
        version: int | str | None = None,
        *,
        frozen: bool | None = None,
    ) -> None:
        """Copies a global model into `model`. Also works after the block.

        Args:
            version: As for `export`. A run that has diverged gives no model without it.
            frozen: As for `load_export`.
        """
        self._require_state()
        # The system's temporary directory is often too small for a model.
        with tempfile.TemporaryDirectory(prefix="load-", dir=self.directory) as temporary:
            self.export(Path(temporary, "model"), version)
            load_export(model, Path(temporary, "model"), frozen=frozen)

    def ctl(self, *arguments: str) -> str:
        """Runs a dilococtl command against this coordinator, and returns its output."""
        daemon = self._running_daemon()
        flags: list[str | Path] = ["--coordinator", self._address]
        if self._operator:
            flags += ["--credentials", self._operator]
        try:
            return dilococtl(*flags, *arguments)
        except DilocoError:
            daemon.check()
            raise

    def _check_guards(self) -> None:
        """Raises if a guard has paused the run, which a blocked script could never resume."""
        status = self.status()
        if status.phase == "paused" and re.search(r"\bguard(\.health)?: ", status.reason):
            raise DilocoError(
                f"the run is {status.reason}. Its state is in {self.directory}. To train a new run "
                'to its end regardless, pass guard={"health": "warn"}'
            )

    def _running_daemon(self) -> Daemon:
        if not self._daemon:
            raise DilocoError("the coordinator runs only inside `with diloco.Coordinator(...)`")
        return self._daemon

    def _find_operator(self) -> Path | None:
        """Looks at the state, because a resumed run may lack TLS without its file saying so."""
        if self._sections.get("security", {}).get("tls") == "off":
            return None
        operator = self._state / "operator"
        return operator if operator.is_dir() else None

    def _worker_environment(self, name: str) -> dict[str, str]:
        """The token is always new, since the worker may have lost its earlier certificate."""
        scratch = self.directory / "scratch" / name
        private_directory(scratch)  # A `$` in a missing path would be expanded.
        return {
            "DILOCO_COORDINATOR": self.address,
            "DILOCO_NAME": name,
            "DILOCO_SCRATCH": str(scratch),
            TOKEN_VARIABLE: self.invite(name, replace=True) if self._operator else "",
        }

    def _require_state(self) -> None:
        if not self._state.exists():
            raise DilocoError(f"{self.directory} holds no run; enter the `with` block first")

    def _finished(self) -> bool:
        self._require_state()
        return bool(json.loads(dilococtl("inspect", self._state, "--json"))["finished"])

    def _prepare_directory(self, undo: contextlib.ExitStack) -> None:
        """Writes the daemon's inputs. `undo` restores the directory if the start fails."""
        previous = self._run_file.read_bytes() if self._run_file.is_file() else b""
        if previous.startswith(HEADER.encode()):
            undo.callback(self._run_file.write_bytes, previous)
        elif self.directory.exists() and (
            self.directory.is_file() or any(self.directory.iterdir())
        ):
            raise DilocoError(
                f"{self.directory} is neither empty nor a run of diloco.Coordinator; "
                "choose another directory"
            )
        else:
            undo.callback(self._remove_new_run)
        private_file(self._run_file).write_text(self._text, encoding="utf-8")
        own = self._run_file, self._initial, self._log, self._state, self.directory / "scratch"
        make_private(self.directory, own)
        if self._state.exists():
            logger.warning("resuming the run in %s, with its weights", self.directory)
        elif isinstance(self._model, torch.nn.Module):
            if dist.is_initialized() and dist.get_rank() != 0:
                raise DilocoError("a run has one coordinator: start it on rank 0 only")
            save_initial(self._model, self._initial, **self._save_options)

    def _remove_new_run(self) -> None:
        if self._state.exists():
            return
        for path in (self._initial, self._log, self._run_file):
            path.unlink(missing_ok=True)
        with contextlib.suppress(OSError):
            self.directory.rmdir()


def _with_arguments(
    sections: Mapping[str, Mapping[str, Any]], **arguments: tuple[str, str, object]
) -> dict[str, dict[str, Any]]:
    """Adds each argument's section, key and value, a name, and ports that no other run has."""
    merged = {}
    for name, keys in sections.items():
        if not isinstance(keys, Mapping):
            raise TypeError(
                f"{name}={keys!r}: Coordinator has no such argument. Give the run file's other "
                'keys by section, as in sync={"interval": 50}'
            )
        merged[name] = dict(keys)
    for argument, (name, key, value) in arguments.items():
        section = merged.setdefault(name, {})
        if key in section:
            raise TypeError(f"set {name}.{key} with the argument `{argument}`")
        section[key] = value
    merged.setdefault("run", {}).setdefault("name", "experiment")
    merged.setdefault("listen", {}).setdefault("metrics", "none")
    if not merged.get("security", {}).get("hosts"):  # Workers elsewhere need a fixed port.
        merged["listen"].setdefault("control", "127.0.0.1:0")
    return merged
