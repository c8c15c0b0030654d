"""Runs diloco-coordinator as a child process that cannot outlive this one.

`diloco.Coordinator` and the short run of `diloco.doctor` start their coordinators through it.
"""

import logging
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from .._base.bridge import log_entry
from .._base.errors import DilocoError
from .._base.log import logger
from .._base.private import private_file
from .._base.watchdog import waiting_for

_POLL_SECONDS = 0.1
_EXIT_SECONDS = 15
# PR_SET_PDEATHSIG with SIGKILL, which loses nothing that the daemon has acknowledged. A second
# interpreter sets it, because a preexec_fn can deadlock in a process that has threads.
_TETHER = """
import ctypes, os, sys
if ctypes.CDLL(None).prctl(1, ctypes.c_ulong(9)) != 0:
    sys.exit("the system refuses prctl(PR_SET_PDEATHSIG)")
if os.getppid() == int(sys.argv[1]):
    os.execv(sys.argv[2], sys.argv[2:])
"""


class Daemon:
    """One coordinator process, with a thread that passes its log on to Python's logger.

    The constructor starts the process. Its owner calls `wait_until_serving` once, `check` when a
    request has failed, and `stop` at the end. The log goes through a file, so that a busy or
    suspended Python never blocks the daemon.
    """

    def __init__(self, command: list[str], log: Path) -> None:
        self._command = [sys.executable, "-I", "-S", "-c", _TETHER, str(os.getpid()), *command]
        self._log = log
        self._process: subprocess.Popen[bytes] | None = None
        self._address = ""
        self._errors: list[str] = []
        self._stopping = False
        self._spawned = threading.Event()  # The process has started, or could not be started.
        self._settled = threading.Event()  # The daemon serves, or has exited.
        # The kernel sends the signal when the thread that started the child ends.
        self._thread = threading.Thread(target=self._run, name="diloco-coordinator", daemon=True)
        self._thread.start()

    def wait_until_serving(self) -> str:
        """Returns the address, with the port that the daemon has chosen."""
        with waiting_for("the coordinator to start", f"see {self._log}"):
            self._settled.wait()
        if not self._address:
            raise DilocoError(f"the coordinator did not start: {self._cause()}")
        return self._address

    def check(self) -> None:
        """Raises DilocoError if the daemon has exited."""
        if self._process and self._process.poll() is not None:
            self._thread.join()
            raise DilocoError(f"the coordinator has stopped: {self._cause()}; see {self._log}")

    def stop(self) -> None:
        """Asks the daemon to stop, and kills it if it takes too long."""
        self._stopping = True
        self._spawned.wait()
        if self._process:
            try:
                self._process.terminate()
                self._thread.join(_EXIT_SECONDS)
            finally:
                self._process.kill()
                self._process.wait()

    def _cause(self) -> str:
        code = self._process.returncode if self._process else None
        if code is not None and code < 0:
            return f"it was killed by signal {-code}"
        return "\n".join(self._errors) or f"it exited with code {code}"

    def _run(self) -> None:
        try:
            for line in self._lines():
                self._report(line)
        except OSError as error:
            self._errors.append(str(error))
        finally:
            self._spawned.set()
            self._settled.set()
        if self._address and not self._stopping:
            logger.error("the coordinator has stopped: %s; see %s", self._cause(), self._log)

    def _lines(self) -> Iterator[bytes]:
        """Starts the daemon, and follows its log until it exits."""
        with private_file(self._log).open("ab") as output, self._log.open("rb") as log:
            log.seek(0, os.SEEK_END)
            self._process = subprocess.Popen(
                [*self._command, "--log-format", "json"],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,  # Ctrl-C is for Python to handle.
            )
            self._spawned.set()
            rest, running = b"", True
            while running:
                time.sleep(_POLL_SECONDS)
                running = self._process.poll() is None
                *lines, rest = (rest + log.read()).split(b"\n")
                yield from filter(None, lines)

    def _report(self, line: bytes) -> None:
        """Logs a line, and takes the address or the cause of a failure from it."""
        level, text, entry = log_entry(line)
        self._errors = [*self._errors, text] if level == logging.ERROR else []
        if not self._address and {"control", "port"} <= entry["fields"].keys():
            host = entry["fields"]["control"].rpartition(":")[0]
            host = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}.get(host, host)
            self._address = f"{host}:{entry['fields']['port']}"
            self._settled.set()
        if self._address or level != logging.ERROR:  # A failed start raises its errors instead.
            logger.log(level, "coordinator: %s", text)
