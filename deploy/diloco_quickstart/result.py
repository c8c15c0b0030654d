"""Ends a run with the exported model, the report, the comparison and a sample."""

import json
import shlex
import shutil
import sys
from contextlib import suppress

from . import local
from .cluster import Cluster
from .console import QuickstartError, say
from .machine import Machine
from .processes import flags
from .programs import in_checkout
from .run import Run
from .schedule import BATCH_TOKENS


def present(cluster: Cluster, time_taken: str) -> None:
    run, machine = cluster.run, cluster.machine
    model = run.dir / "model"
    shutil.rmtree(run.dir / "sampled", ignore_errors=True)
    cluster.export(model)
    report = cluster.ctl("report", "--json")
    (run.dir / "report.json").write_text(report)
    say("result")
    print(cluster.ctl("report"), end="")
    if run.settings.hf:
        before = local.read_figure(run.dir / "start.json", "loss")
        print(f"  before           eval loss {before:.4f} of {run.settings.hf}")
    print(f"  time             {time_taken}")
    print(f"  model            {model} (Hugging Face directory)")
    tokens = cluster.status()["train_tokens"]  # An operator may have changed it.
    machine.processes.stop_all()

    if run.settings.compare and (evaluation := json.loads(report)["eval"]):
        _compare(machine, run, tokens, evaluation["loss"])
    say("a sample")
    arguments = local.sample_arguments(run, model, tokens=120, seed=1)
    machine.processes.run("sampling", [machine.programs.worker, *arguments])
    (run.dir / "finished").touch()

    say("next")
    sample = [str(machine.programs.worker), "sample", *flags(model=model, prompt=run.prompt())]
    serve = [str(machine.programs.coordinator), *flags(config=run.dir / "run.yaml")]
    print(f"  {shlex.join(sample)}")
    print(f"  {shlex.join(serve)}  # serves this run and its status page again")
    print("  deploy/quickstart --text FILE  # trains on your own text")
    print("  To train on several machines, see docs/quickstart.md.")


def _compare(machine: Machine, run: Run, tokens: int, loss: float) -> None:
    workers = run.settings.workers
    steps = tokens // (BATCH_TOKENS * workers)
    say(f"training two baselines for {steps} steps each")
    baselines = local.train_baselines(machine, run, steps)
    labels = ("one worker alone", f"synchronous, {workers} times the batch")
    print(f"  eval loss        {loss:.4f} DiLoCo, {workers} workers")
    for label, baseline in zip(labels, baselines, strict=True):
        gap = f"{abs(loss / baseline - 1):.1%} {'lower' if loss < baseline else 'higher'}"
        print(f"                   {baseline:.4f} {label}: DiLoCo is {gap}")
    with suppress(QuickstartError):  # draw_loss explains when a run is too short to draw.
        machine.processes.run("drawing", [sys.executable, in_checkout("deploy/draw_loss"), run.dir])
