"""Starts a process for each GPU of a node, and lets a site's processes find each other.

The command first calls `find_processes`. If it must run several ranks, `supervise` starts the same
command once for each. A process that is a single rank calls `join_ranks`.
"""

import ctypes
import os
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass

import torch
import torch.distributed as dist

from .._base.driver import old_driver_error
from .._base.log import logger
from .architecture import UsageError
from .placement import Machine

_PARENT = "DILOCO_LAUNCHER_PID"
_STORE = "DILOCO_RANK_STORE"
_PR_SET_PDEATHSIG = 1
_POLL_SECONDS = 0.05
# The other ranks get this long after the first has exited. Only one that hangs needs it all.
_STRAGGLER_SECONDS = 15


@dataclass(frozen=True)
class Processes:
    """The ranks that this command is to run: `count` of them, from `first` on, among `total`."""

    first: int = 0
    count: int = 1
    total: int = 1
    local_rank: int = 0  # The first rank's number within this node.
    local_count: int = 1  # The ranks that share this node.


def find_processes(machine: Machine, ranks: int | None, nodes: int, node_rank: int) -> Processes:
    """Finds this command's ranks, from its flags or from the variables of torchrun or Slurm.

    `ranks` is the number of --ranks, 0 for auto, or None without that flag.
    """
    if machine.device != "cpu" and (error := old_driver_error("--device cpu")):
        raise UsageError(error)
    is_child = _PARENT in os.environ
    if is_child or ("WORLD_SIZE" in os.environ and not (machine.alone or machine.slurm)):
        rank, total = _number("RANK"), _number("WORLD_SIZE")
        return Processes(rank, 1, total, _number("LOCAL_RANK", 0), _number("LOCAL_WORLD_SIZE", 1))
    if machine.slurm:
        nodes, node_rank = _number("SLURM_NTASKS"), _number("SLURM_PROCID")
        os.environ.setdefault("MASTER_PORT", str(20000 + _number("SLURM_JOB_ID") % 10000))
        if ranks is None:
            return Processes(node_rank, 1, nodes, _number("SLURM_LOCALID"))
    if ranks is None and ":" in machine.device:
        ranks = 1
    gpus = 0 if machine.device == "cpu" else torch.cuda.device_count() - _first_gpu(machine)
    count = ranks or max(1, gpus)
    if node_rank >= nodes:
        raise UsageError(f"--node-rank {node_rank}: expected 0 to {nodes - 1}")
    return Processes(node_rank * count, count, nodes * count, 0, count)


def supervise(
    processes: Processes, arguments: list[str], module: str = "diloco.train", stopped_code: int = 0
) -> int:
    """Runs this command once for each rank of the node, and returns the site's exit code.

    `stopped_code` is the code of a rank that a forwarded signal ends before it can handle one.
    """
    children: list[subprocess.Popen[bytes]] = []

    received: set[int] = set()

    def forward(number: int, _frame: object) -> None:
        received.add(number)
        for child in children:
            child.send_signal(number)

    signal.signal(signal.SIGUSR1, signal.SIG_IGN)  # A rank inherits that until it can handle one.
    with tempfile.TemporaryDirectory(prefix="diloco-ranks-") as directory:
        shared = {_PARENT: os.getpid(), "WORLD_SIZE": processes.total}
        environment = os.environ | {key: str(value) for key, value in shared.items()}
        if processes.count == processes.total:  # Nothing then listens beyond loopback.
            loopback = {"GLOO_SOCKET_IFNAME": "lo", "NCCL_SOCKET_IFNAME": "lo"}
            environment = loopback | environment | {_STORE: f"file://{directory}/store"}
        for local in range(processes.count):
            own = {"RANK": processes.first + local, "LOCAL_RANK": local}
            own["LOCAL_WORLD_SIZE"] = processes.count
            command = [sys.executable, "-m", module, *arguments]
            variables = environment | {key: str(value) for key, value in own.items()}
            children.append(subprocess.Popen(command, env=variables))
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGUSR1):
            signal.signal(number, forward)
        return _wait(children, processes.first, received, stopped_code)


def _wait(
    children: list[subprocess.Popen[bytes]], first_rank: int, received: set[int], stopped_code: int
) -> int:
    codes: dict[int, int] = {}  # The ranks are added in the order in which they end.
    deadline = float("inf")
    while len(codes) < len(children):
        time.sleep(_POLL_SECONDS)
        for rank, child in enumerate(children, first_rank):
            if time.monotonic() > deadline:
                child.kill()
            if rank not in codes and (code := child.poll()) is not None:
                if -code in received:  # The rank was still importing, and has nothing to lose.
                    code = stopped_code
                elif code < 0:
                    logger.warning("rank %d was ended by signal %d", rank, -code)
                codes[rank] = code if code >= 0 else os.EX_TEMPFAIL
                deadline = min(deadline, time.monotonic() + _STRAGGLER_SECONDS)
    # The ranks that only lose their peer fail temporarily, so any other code is the cause.
    failures = sorted(filter(None, codes.values()), key=lambda code: code == os.EX_TEMPFAIL)
    return failures[0] if failures else 0


def join_ranks(machine: Machine, processes: Processes) -> torch.device:
    """Opens this rank's device, and forms the process group if the site has several ranks."""
    if _PARENT in os.environ:
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != _number(_PARENT):
            sys.exit(os.EX_TEMPFAIL)
    torch.set_num_threads(machine.threads or max(1, machine.cpus // processes.local_count))
    device = _open_device(machine, processes)
    if processes.total > 1:
        _form_group(processes, device)
    return device


def _form_group(processes: Processes, device: torch.device) -> None:
    if _STORE not in os.environ and not {"MASTER_ADDR", "MASTER_PORT"} <= os.environ.keys():
        raise UsageError(
            "a site of several nodes needs MASTER_ADDR and MASTER_PORT: set them on every node to "
            "the first node's address and a free port"
        )
    os.environ.setdefault("NCCL_RUNTIME_CONNECT", "0")  # It would take more memory later.
    dist.init_process_group(
        "nccl" if device.type == "cuda" else "gloo",
        os.environ.get(_STORE),
        rank=processes.first,
        world_size=processes.total,
        # NCCL would otherwise take the GPU that LOCAL_RANK names.
        device_id=device if device.type == "cuda" else None,
    )
    # NCCL takes its memory at the first collective, which must precede any measure of what is free.
    dist.all_reduce(torch.zeros(1, device=device))


def _open_device(machine: Machine, processes: Processes) -> torch.device:
    gpus = 0 if machine.device == "cpu" else torch.cuda.device_count()
    if not (gpus and torch.cuda.is_available()):
        if machine.device.startswith("cuda"):
            raise UsageError(
                f"device {machine.device}: PyTorch {torch.__version__} finds no usable GPU; check "
                "nvidia-smi and that this PyTorch suits the driver, or give --device cpu"
            )
        if machine.device != "cpu" and not processes.first:
            logger.warning("PyTorch %s finds no usable GPU, so the CPU trains", torch.__version__)
        return torch.device("cpu")
    # Slurm may show each task only its own GPU.
    index = _first_gpu(machine) + (0 if machine.slurm and gpus == 1 else processes.local_rank)
    if index >= gpus:
        raise UsageError(f"this rank needs GPU {index}, but the node has {gpus}; lower --ranks")
    torch.cuda.set_device(index)
    return torch.device("cuda", index)


def _first_gpu(machine: Machine) -> int:
    return int(machine.device.partition(":")[2] or 0)


def _number(variable: str, default: int | None = None) -> int:
    text = os.environ.get(variable, "")
    if text.isdecimal():
        return int(text)
    if text or default is None:
        raise UsageError(f"{variable} is {text!r}; expected the launcher to set it to a number")
    return default
