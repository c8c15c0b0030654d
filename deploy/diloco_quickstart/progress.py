"""Follows a run to its end: prints a line and a sampled sentence for each round."""

import json
import re
import time
from pathlib import Path

from .cluster import Cluster
from .console import QuickstartError, printable
from .faults import Faults
from .local import sample_arguments
from .processes import POLL_SECONDS, LogReader, flags, wait

# Sampling a larger model after every round would slow the workers down.
_MAX_SAMPLED_BYTES = 100_000_000
# A line of `dilococtl watch --rounds` about the first fragment.
_ROUND = re.compile(r" *(?P<number>\d+) +\S+/\S+ +(?P<updates>\d+) ")


def follow(cluster: Cluster, faults: Faults) -> None:
    directory, processes = cluster.run.dir, cluster.machine.processes
    table, rows, rows_log = directory / "rounds.log", directory / "rows", directory / "rows.log"
    table.unlink(missing_ok=True)
    rows.unlink(missing_ok=True)
    reader = LogReader(table)
    watch = cluster.ctl_command("watch", "--rounds", "--from-start")
    watcher = processes.start(watch, table)
    # The rows are recorded live, because a restarted coordinator forgets their traffic.
    recorded = LogReader(rows)
    recorder = processes.start([*watch, "--json"], rows_log, stdout=rows)
    last_recorded = 0

    first_new = cluster.recovered.number // cluster.recovered.fragments + 1
    running = True
    while running:
        time.sleep(POLL_SECONDS)
        running = watcher.poll() is None
        lines = reader.new_lines()
        newest = next(filter(_ROUND.match, reversed(lines)), None)
        for line in lines:
            if not line.startswith("dilococtl: coordinator away"):  # Faults announces that.
                print(line)
            row = _ROUND.match(line)
            if running and row and (number := int(row["number"])) >= first_new:
                # A fault must not cost the record of a round that has been shown.
                while last_recorded < number and recorder.poll() is None:
                    last_recorded = max(last_recorded, _next_recorded(cluster, recorded))
                if faults.after_round(number, int(row["updates"])):
                    continue
                # Rounds that are faster than sampling must not pile up.
                if number == first_new or line == newest:
                    _print_sentence(cluster, seed=number)
        cluster.check_alive()
    wait("following the run", watcher, table)
    wait("recording the rounds", recorder, rows_log)
    _merge_rows(rows, directory / "rounds.json")
    cluster.wait_for_workers()


def _next_recorded(cluster: Cluster, rows: LogReader) -> int:
    """Returns the newest round among the new rows, or 0 after a pause if there are none."""
    rounds: list[int] = [json.loads(line)["round"] for line in rows.new_lines()]
    if not rounds:
        time.sleep(POLL_SECONDS)
        cluster.check_alive()
    return max(rounds, default=0)


def _print_sentence(cluster: Cluster, seed: int) -> None:
    """A failure is only logged, because the run does not depend on it."""
    run, machine = cluster.run, cluster.machine
    hf = run.settings.hf
    if hf and sum(file.stat().st_size for file in hf.glob("*.safetensors")) > _MAX_SAMPLED_BYTES:
        return
    arguments = sample_arguments(run, run.dir / "sampled", tokens=40, seed=seed)
    arguments += flags(device="cpu" if machine.devices.gpus else None)  # The GPUs are busy.
    with (run.dir / "sample.log").open("a") as log:
        try:
            cluster.export(run.dir / "sampled")
            text = machine.processes.output("sampling", [machine.programs.worker, *arguments])
        except QuickstartError as error:
            print(error, file=log)
            return
    sentence = re.split(r"(?<=[.?!]) ", " ".join(printable(text).split()))[0]
    print(f'       "{sentence}"')


def _merge_rows(new: Path, kept: Path) -> None:
    """Moves the new rounds into `kept`. Rows that are already there know more, so they stay."""
    merged: dict[tuple[int, int], str] = {}
    for path in filter(Path.exists, (kept, new)):
        for line in path.read_text().splitlines():
            row = json.loads(line)
            merged.setdefault((row["fragment"], row["round"]), line + "\n")
    new.write_text("".join(merged.values()))
    new.replace(kept)
