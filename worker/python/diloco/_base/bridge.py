"""Starts diloco-bridge, the native process that speaks to the coordinator, and talks to it.

The session has one `Bridge` on each rank. `diloco.sft` and `diloco.train` also start one briefly,
to ask about the run before they join. bridge/README.md lists the messages.
"""

import contextlib
import ctypes
import json
import logging
import mmap
import os
import signal
import socket
import subprocess
import threading
from typing import Any

import torch

from .errors import DilocoError, TemporaryDilocoError, caused
from .log import logger
from .programs import find_program
from .pulse import Activity, answer_pulses
from .retry import request_retry

Message = dict[str, Any]

_WINDOW_BYTES = 16 << 20
_EXIT_SECONDS = 4
_CONNECTING = "connecting"
_MFD_CLOEXEC = 1
_LEVELS = {"D": logging.DEBUG, "I": logging.INFO, "W": logging.WARNING, "E": logging.ERROR}
_still_pinned: list[torch.Tensor] = []  # These windows cannot be unpinned, so they stay mapped.


def log_entry(line: bytes) -> tuple[int, str, Message]:
    """Returns the level, the text and all members of a line in a native program's JSON log."""
    try:
        entry = json.loads(line)
        return _LEVELS[entry["level"][0].upper()], entry["message"], entry
    except (ValueError, LookupError, TypeError):  # The loader or a library has written it.
        return logging.ERROR, line.decode(errors="replace").strip(), {"fields": {}}


def _create_memfd() -> int:
    """Calls the C library, because conda's builds of Python lack os.memfd_create."""
    memory: int = ctypes.CDLL(None, use_errno=True).memfd_create(b"diloco", _MFD_CLOEXEC)
    if memory < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return memory


def _cuda() -> Any:
    return torch.cuda.cudart()  # type: ignore[no-untyped-call]


class Bridge:
    """One running diloco-bridge.

    The owner alternates `send` and `receive`, moves values through `window`, which is shared
    memory, and ends with `close`. One thread passes the bridge's log on, and another answers its
    pulses. The socket and the memory have no names, so nothing outlives the two processes.
    """

    def __init__(self, environment: dict[str, str], activity: Activity, rank: int | None) -> None:
        """Starts the bridge. `rank` is None in a worker that has only one process.

        `environment` has the secrets, which must not appear on a command line.
        """
        program = find_program("diloco-bridge")
        with contextlib.ExitStack() as passed:
            try:
                memory = _create_memfd()
                passed.callback(os.close, memory)
                os.posix_fallocate(memory, 0, _WINDOW_BYTES)
                self.window = torch.frombuffer(mmap.mmap(memory, 0), dtype=torch.float32)
            except OSError as error:
                raise DilocoError(
                    f"cannot allocate {_WINDOW_BYTES >> 20} MiB of shared memory: "
                    f"{error.strerror}; check the memory limit and `ulimit -f`"
                ) from error
            self._socket, theirs = socket.socketpair()
            passed.enter_context(theirs)
            self._pulses, pulses = socket.socketpair(type=socket.SOCK_SEQPACKET)
            passed.enter_context(pulses)
            for end in (self._socket, theirs):
                end.setblocking(True)  # The script may have called socket.setdefaulttimeout.
            if logger.isEnabledFor(logging.DEBUG):
                environment = {**environment, "DILOCO_BRIDGE_DEBUG": "1"}
            self._process = subprocess.Popen(
                [program, str(theirs.fileno()), str(memory)],
                pass_fds=(theirs.fileno(), memory, pulses.fileno()),
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                env={**os.environ, **environment, "DILOCO_PULSE_FD": str(pulses.fileno())},
                start_new_session=True,  # Ctrl-C is for Python to handle.
            )
        self._lines = self._socket.makefile("rb")
        self._last_words = self._site_end = ""
        self._is_pinned: bool | None = None
        self.status = _CONNECTING
        self._logs = threading.Thread(target=self._forward_logs, name="diloco-log", daemon=True)
        self._logs.start()
        self._activity, self._rank = activity, rank
        self._title = "diloco-bridge" if rank is None else f"rank {rank}: diloco-bridge"
        self._is_released = threading.Event()  # The training thread knows that the bridge has gone.
        threading.Thread(target=self._supervise, name="diloco-pulse", daemon=True).start()

    @property
    def exited(self) -> bool:
        return self._process.returncode is not None

    def failure(self, seconds: float) -> DilocoError | None:
        """Returns why the bridge has failed, if it has, after waiting so long for it to exit."""
        self._logs.join(seconds)
        error = self._verdict()
        return error and self._handed_over(error)

    def pin(self, device: torch.device) -> None:
        """Page-locks the window once, so that a GPU copies straight to it."""
        if device.type != "cuda" or self._is_pinned is not None:
            return
        with torch.cuda.device(device):
            error = int(_cuda().cudaHostRegister(self.window.data_ptr(), self.window.nbytes, 0))
            self._is_pinned = not error
            if error:
                logger.warning(
                    "host memory cannot be pinned (CUDA error %d), so syncs copy to and from the "
                    "GPU more slowly; check the free memory and `ulimit -l`",
                    error,
                )
                with contextlib.suppress(RuntimeError):  # The next launch reports the error again.
                    torch.ones(1, device=device)

    def send(self, message: Message) -> None:
        with self._activity.waiting(), contextlib.suppress(ConnectionError):  # receive reports it.
            self._socket.sendall(json.dumps(message).encode() + b"\n", socket.MSG_NOSIGNAL)

    def receive(self) -> Message:
        """Returns the bridge's next message, or raises DilocoError if the bridge has failed."""
        try:
            with self._activity.waiting():
                line = self._lines.readline()
        except ConnectionError:
            line = b""
        if not line.endswith(b"\n"):
            return self._exit_message()
        message: Message = json.loads(line.decode())
        if message["op"] == "error":
            text, cause = message["message"], message.get("cause", 0)
            error = caused(text, cause, message.get("temporary", False))
            error._exit_code = message.get("exit_code", error._exit_code)
            raise self._handed_over(error)
        if self.status == _CONNECTING:
            self.status = "synchronising the model"
        return message

    def receive_bytes(self, count: int) -> bytearray:
        """Reads what follows a message. If the bridge ends meanwhile, the next receive says why."""
        data = bytearray(count)
        with self._activity.waiting(), contextlib.suppress(ConnectionError):
            self._lines.readinto(data)
        return data

    def request_checkpoint(self) -> None:
        if self.status != _CONNECTING:  # Until then, the signal might end the bridge.
            self._process.send_signal(signal.SIGUSR1)

    def drain(self) -> None:
        """Asks the bridge to submit its steps and leave.

        Unlike SIGTERM, this does no harm if a scheduler has signalled the bridge too.
        """
        assert self._process.stdin
        with contextlib.suppress(BrokenPipeError, ValueError):
            os.write(self._process.stdin.fileno(), b"\n")

    def close(self, gpu_may_hang: bool = False) -> None:
        with self._process, self._socket, self._lines, self._pulses:
            self._is_released.set()
            with contextlib.suppress(OSError):  # The bridge then leaves without submitting.
                self._socket.shutdown(socket.SHUT_RDWR)
            self._logs.join(_EXIT_SECONDS)
            self._process.kill()
            self._logs.join()
        if self._is_pinned and gpu_may_hang:  # Unpinning waits for the GPU's kernels.
            _still_pinned.append(self.window)
        elif self._is_pinned:
            _cuda().cudaHostUnregister(self.window.data_ptr())
        del self.window

    def _exit_message(self) -> Message:
        self._logs.join()
        if error := self.failure(0):
            raise error
        return {"op": "end", "finished": False}  # drain_timeout has expired.

    def _handed_over(self, error: DilocoError) -> DilocoError:
        """Every failure passes through here on its way to the training thread."""
        self._is_released.set()
        if isinstance(error, TemporaryDilocoError):
            request_retry()
        return error

    def _verdict(self) -> DilocoError | None:
        """Returns the error that the bridge's exit code stands for, if it has failed."""
        if not (code := self._process.returncode):
            return None
        cause = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
        text = self._site_end or f"{self._title} {cause}{self._last_words}; start the worker again"
        return caused(text, is_temporary=code < 0 or code == os.EX_TEMPFAIL)

    def _supervise(self) -> None:
        """Ends a bridge that is frozen, and a rank that is stuck in a site that has failed."""
        timeout, is_silent = answer_pulses(self._pulses, self._activity)
        if is_silent:
            self._site_end = (
                f"{self._title} has been silent for {timeout:g}s (island.timeout); check its "
                "node, and start the worker again"
            )
            self._process.kill()
        self._logs.join()
        if self._rank is None or not timeout or not (error := self._verdict()):
            return
        # No exception can reach a thread that hangs, or is in one of the script's own collectives.
        if not self._is_released.wait(timeout / 2):
            code = os.EX_TEMPFAIL if isinstance(error, TemporaryDilocoError) else 1
            threading.Timer(_EXIT_SECONDS, os._exit, [code]).start()  # The log may hang too.
            logger.error("rank %d exits, because its site has failed: %s", self._rank, error)
            self._handed_over(error)  # torchrun does not pass the exit code on.
            os._exit(code)

    def _forward_logs(self) -> None:
        assert self._process.stderr
        for line in self._process.stderr:
            level, text, entry = log_entry(line)
            self._last_words = f": {text}" if level == logging.ERROR else ""
            if entry.get("component") == "site_failure":
                self._site_end = text
            elif "notice" in entry["fields"]:
                self.status = entry["fields"]["notice"]
            elif level >= logging.WARNING:
                self.status = text
            logger.log(level, "%s", text)
        if self._process.wait() < 0:
            logger.error("diloco-bridge has died; the next step will raise DilocoError")
