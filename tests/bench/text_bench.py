#!/usr/bin/env python3
"""Measures what a worker pays for tokenizing the run's text itself.

Build `bench_paced_worker` first. The worker consumes 500,000 tokens a second from corpora of 1,000
and 10,000 files. Its training thread has one core, and all its other threads share another. A wait
is the time between two steps beyond the step's own, and includes the syncs of a tiny model. A
prepared shard gives the wait without tokenizing. Exits with 1 if text adds 1% of the time or more.
"""

import argparse
import contextlib
import os
import re
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness
from text_run import TextRun

STEP_SECONDS = 1
BATCH_TOKENS = 500_000
TARGET = 0.01


def write_corpus(run: TextRun, files: int) -> None:
    """Each file is a hard link to the same 4 MB."""
    run.write("bible.txt", harness.run(["bible", "-f", "Ge1:1-Re22:21"]).stdout.encode())
    os.mkdir(run.path("corpus"))
    for number in range(files):
        os.link(run.path("bible.txt"), run.path(f"corpus/{number}.txt"))


def use_prepared_shard(run: TextRun, tokenizer: str) -> dict[str, object]:
    del run.settings["data"]["text"]
    flags = ["--tokenizer", tokenizer, "--out", run.path("data"), "--document-per-line"]
    harness.run([harness.WORKER, "tokenize", "--in", run.path("corpus"), *flags]).check_returncode()
    return {"data_dir": run.path("data"), "shard": "train-0.bin"}


def measure(files: int, args: argparse.Namespace, prepared: bool = False) -> float:
    change = {
        "model": {"layers": 1, "hidden": 8, "heads": 1, "ffn": 16, "vocab": args.vocab},
        "data": {"tokenizer": args.tokenizer, "seq_len": 250},
        "train": {"tokens": "1G", "batch_tokens": BATCH_TOKENS},
        "sync": {"interval": 30},
        "eval": {"every": "never"},
        "join": {"probe": False},
    }
    with TextRun("{path: corpus, documents: lines}", workers=1, change=change) as run:
        write_corpus(run, files)
        file = run.write_worker_file(0, use_prepared_shard(run, args.tokenizer) if prepared else {})
        run.start_coordinator()
        one_core = ["taskset", "-c", str(max(os.sched_getaffinity(0)))]
        command = [*one_core, Path(harness.BIN, "bench_paced_worker"), file, f"{STEP_SECONDS}s"]
        begin = time.monotonic()
        worker = run.start_program(command, "worker")
        run.wait_log(worker, "step_at")
        first_step = time.monotonic() - begin
        os.sched_setaffinity(worker.pid, {min(os.sched_getaffinity(0))})
        disk = 0

        def step_times() -> list[float]:
            nonlocal disk
            with contextlib.suppress(FileNotFoundError):
                disk = max(disk, sum(shard.stat().st_size for shard in run.shards(0)))
            times = [float(at) for at in re.findall(r"step_at (\S+)\n", worker.log())]
            return times if len(times) > args.steps else []

        times = run.wait(step_times, "the steps", pause=1)
        waited = 1 - args.steps * STEP_SECONDS / (times[args.steps] - times[0])
    name = "a prepared shard" if prepared else f"{files} files"
    print(f"{name}: first step {first_step:.1f} s, {disk / 1e6:.0f} MB, waits {waited:.2%}")
    return waited


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tokenizer", type=os.path.abspath, help="a tokenizer.json")
    parser.add_argument("vocab", type=int, help="the size of its vocabulary")
    parser.add_argument("--steps", type=int, default=100)
    args = parser.parse_args()
    worst = max(measure(files, args) for files in (1000, 10_000))
    return int(worst - measure(2, args, prepared=True) >= TARGET)


if __name__ == "__main__":
    sys.exit(main())
