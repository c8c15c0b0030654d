"""Creates a run, or reopens one for --resume."""

import fcntl
import json
from dataclasses import replace
from pathlib import Path

from . import corpus, dataset, devices, local, model, schedule, settings
from .console import QuickstartError, UsageError, say
from .machine import Machine
from .options import Options
from .processes import Processes
from .programs import Programs
from .run import Run


def _set_up(processes: Processes) -> Machine:
    programs = Programs()
    programs.provide(processes)
    return Machine(processes, programs, devices.detect(processes, programs.worker))


def _model(hf: Path | None, size: str | None) -> model.Model:
    return model.from_pretrained(hf) if hf else model.from_scratch(size or "tiny")


def _make_numbered_directory(base: Path, name: str) -> Path:
    number = 1
    while True:
        directory = base / f"{name}-{number}"
        try:
            directory.mkdir(mode=0o700)
        except FileExistsError:
            number += 1
        else:
            return directory


def create(processes: Processes, base: Path, options: Options) -> tuple[Machine, Run]:
    workers = options.workers
    hf = options.hf
    if isinstance(hf, Path):
        model.from_pretrained(hf)  # Rejects an unusable model before the build starts.
    text = corpus.check(options.text, workers, options.field) if options.text else None
    machine = _set_up(processes)
    machine.devices.check_ranks(options.ranks)
    if isinstance(hf, str):
        say(f"model: {hf} from the Hugging Face hub")
        hf = Path(processes.result([machine.programs.worker, "download", "--model", hf])).resolve()
    chosen = _model(hf, options.model)
    draft = settings.Settings(
        workers=workers,
        model=chosen.name,
        hf=hf,
        minutes=options.minutes or (20 if options.model == "small" else 3),
        compare=options.compare,
        sync=options.sync,
        fragments=settings.FRAGMENTS.get(options.sync, 1),
        data_name=dataset.directory_name(text, chosen, workers),
        steps=0,
        tokens=0,
        precision=machine.devices.precision,
        ranks=options.ranks,
        # The other presets are published recipes for AdamW.
        optimizer="muon" if options.sync == "spectral" and not hf else "adamw",
    )
    dataset.prepare(machine, base / draft.data_name, text, chosen, workers)
    directory = _make_numbered_directory(base, f"{dataset.source_name(text)}-{chosen.name}")
    run = Run(directory, draft, chosen)
    if options.rounds:
        steps = schedule.steps_in_rounds(options.rounds)
    else:
        speed = local.measure_steps_per_second(machine, run)
        steps = schedule.steps_in_minutes(draft.minutes, speed)
    if options.hf:
        local.measure_initial_loss(machine, run)
    tokens = steps * schedule.BATCH_TOKENS * workers
    rounds = schedule.rounds_in_steps(steps)
    sized = replace(
        draft,
        steps=steps,
        tokens=tokens,
        momentum=settings.outer_momentum(options.sync, workers, rounds),
        outer_lr=settings.outer_lr(options.sync, workers, rounds),
    )
    run = replace(run, settings=sized)
    settings.save(run.settings, directory / "settings")
    say(f"run {directory.name} in {directory}: {steps} steps per worker, {tokens} tokens in total")
    return machine, run


def find(base: Path, name: str) -> Path:
    if "/" in name or not (base / name / "settings").is_file():
        raise UsageError(f"--resume {name}: no such run in {base}/")
    return base / name


def is_finished(processes: Processes, directory: Path) -> bool:
    """Returns whether the exported model is the final one.

    The marker file alone cannot tell, because an operator may have extended the run since.
    """
    if not (directory / "finished").exists():
        return False
    if not (directory / "state").exists():
        return True
    programs = Programs()
    if not programs.ctl.exists():
        programs.provide(processes)
    inspect = ["inspect", str(directory / "state"), "--json"]
    state = json.loads(processes.output("reading the run's state", [programs.ctl, *inspect]))
    report = directory / "report.json"
    return bool(
        state["finished"]
        and report.exists()
        and state["folded_tokens"] == local.read_figure(report, "folded_tokens")
    )


def _is_locked(path: Path) -> bool:
    try:
        with path.open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        pass
    return False


def reopen(processes: Processes, directory: Path) -> tuple[Machine, Run]:
    if _is_locked(directory / "state" / "LOCK"):
        raise QuickstartError(f"{directory.name} is still running; stop its coordinator first")
    saved = settings.load(directory / "settings")
    run = Run(directory, saved, _model(saved.hf, saved.model))
    is_bible = saved.data_name == dataset.directory_name(None, run.model, saved.workers)
    if not is_bible and not dataset.exists(run.data):
        raise QuickstartError(f"the tokens in {run.data} are missing; restore them to resume")
    machine = _set_up(processes)
    machine.devices.check_ranks(saved.ranks)
    dataset.prepare(machine, run.data, None, run.model, saved.workers)
    (directory / "finished").unlink(missing_ok=True)
    say(f"resuming {directory.name} in {directory}")
    return machine, run
