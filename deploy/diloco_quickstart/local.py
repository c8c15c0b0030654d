"""Work that needs no coordinator: timing, the initial loss, baselines and samples."""

import json
from pathlib import Path

from .console import QuickstartError, say
from .machine import Machine
from .processes import Process, flags, wait
from .run import Run
from .schedule import BATCH_TOKENS, EVAL_TOKENS, INTERVAL, WARMUP_DIVISOR


def read_figure(path: Path, key: str) -> float:
    """Returns a number from the JSON line that a program wrote among its other output."""
    for line in reversed(path.read_text(errors="replace").splitlines()):
        if line.startswith("{") and (value := json.loads(line).get(key)) is not None:
            return float(value)
    raise QuickstartError(f"{path} reports no {key}")


def _train(
    machine: Machine, run: Run, log: Path, slot: int, shards: range, more: list[str]
) -> Process:
    """Starts train-local on the device of worker `slot`, with one batch for each shard."""
    arguments = flags(
        data=",".join(str(run.data / f"train-{i}.bin") for i in shards),
        dtype=run.model.dtype,
        seq_len=run.model.seq_len,
        batch=BATCH_TOKENS // run.model.seq_len * len(shards),
        device=machine.devices.gpu_for(slot),
        precision=run.settings.precision,
        optimizer=run.settings.optimizer,
        threads=1,
        json=True,
    )
    log.unlink(missing_ok=True)
    command = ["train-local", *run.model.flags, *arguments, *more]
    return machine.processes.start([machine.programs.worker, *command], log)


def measure_steps_per_second(machine: Machine, run: Run) -> float:
    """Returns the mean speed of a worker while all of them train."""
    say("timing five steps on all workers at once")
    logs = [run.dir / f"timing-{i}.log" for i in range(run.settings.workers)]
    more = flags(steps=6, log_every=0)  # The first step is not timed.
    children = [_train(machine, run, log, i, range(i, i + 1), more) for i, log in enumerate(logs)]
    for child, log in zip(children, logs, strict=True):
        wait("timing the steps", child, log)
    total = sum(1 / read_figure(log, "median_step_seconds") for log in logs)
    print(f"{total * BATCH_TOKENS:.0f} tokens/s in total")
    return total / len(logs)


def measure_initial_loss(machine: Machine, run: Run) -> None:
    arguments = flags(
        model=run.settings.hf,
        data=run.data / "valid.bin",
        dtype=run.model.dtype,
        seq_len=run.model.seq_len,
        tokens=EVAL_TOKENS,
        threads=run.settings.workers,
        json=True,
    )
    try:
        result = machine.processes.output("eval", [machine.programs.worker, "eval", *arguments])
    except QuickstartError as error:
        raise QuickstartError(f"--hf {run.settings.hf}: {error}") from error
    (run.dir / "start.json").write_text(result)
    say(f"before the first step: eval loss {read_figure(run.dir / 'start.json', 'loss'):.4f}")


def train_baselines(machine: Machine, run: Run, steps: int) -> tuple[float, float]:
    """Returns the eval losses of one worker alone and of synchronous training."""
    more = flags(
        steps=steps,
        warmup_steps=run.settings.steps // WARMUP_DIVISOR,
        lr=run.model.lr,
        eval=run.data / "valid.bin",
        eval_tokens=EVAL_TOKENS,
        eval_every=2 * INTERVAL,
        log_every=100,
    )
    alone, synchronous = run.dir / "alone.log", run.dir / "synchronous.log"
    first = _train(machine, run, alone, 0, range(1), more)
    second = _train(machine, run, synchronous, 1, range(run.settings.workers), more)
    wait("the single-worker baseline", first, alone)
    wait("the synchronous baseline", second, synchronous)
    return read_figure(alone, "eval_loss"), read_figure(synchronous, "eval_loss")


def sample_arguments(run: Run, model: Path, tokens: int, seed: int) -> list[str]:
    sampling = flags(tokens=tokens, temperature=0.8, top_p=0.95, seed=seed)
    return ["sample", *flags(model=model, prompt=run.prompt()), *sampling]
