"""Runs a function in several forked processes, for `Coordinator.run_workers`.

Unlike spawning, forking also works for a function that a notebook has defined.
"""

import os
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, TypeVar

import torch
import torch.distributed as dist
from torch.multiprocessing.spawn import start_processes

from .._base.errors import DilocoError

Result = TypeVar("Result")
_CHECK_SECONDS = 2.0


def run_forked(
    function: Callable[[int], Result],
    environments: Sequence[dict[str, str]],
    directory: Path,
    check: Callable[[], None],
) -> list[Result]:
    """Calls `function` with each environment's index, in a process that has those variables.

    The results travel through files in `directory`. While the processes run, `check` is called
    every few seconds, and an error of it ends them.
    """
    if torch.cuda.is_initialized() or dist.is_initialized():  # type: ignore[no-untyped-call]
        raise DilocoError(
            "this process has used CUDA or torch.distributed, which forked workers cannot inherit. "
            "Restart it and use them only inside the function, or start the workers as scripts"
        )
    with tempfile.TemporaryDirectory(prefix="results-", dir=directory) as results:

        def main(number: int) -> None:
            # OpenMP's threads do not survive a fork, and a child would wait for them forever.
            torch.set_num_threads(1)
            os.environ.update(environments[number])
            torch.save(function(number), Path(results, str(number)))

        start: Any = start_processes
        context = start(main, nprocs=len(environments), join=False, start_method="fork")
        try:
            while not context.join(timeout=_CHECK_SECONDS):
                check()
        finally:
            for process in context.processes:
                process.kill()
                process.join()
        paths = [Path(results, str(number)) for number in range(len(environments))]
        missing = [path.name for path in paths if not path.exists()]
        if missing:
            raise DilocoError(f"worker {missing[0]} has exited before its function returned")
        return [torch.load(path, "cpu", weights_only=False) for path in paths]
