"""Stores interrupted runs of a release for tests/e2e/upgrade_test.py.

    DILOCO_BIN=PROGRAMS_OF_THE_RELEASE PYTHONPATH=tests/e2e python3 tests/golden/runs/make.py NAME

Each release gets a new directory NAME. Never rewrite one with newer programs.
"""

import json
import shutil
import sys
from pathlib import Path

import harness
from stored_run import RUNS, StoredRun

RUN_FILE = """\
run: {name: genesis, seed: 1}
model: {from: config, layers: 2, hidden: 8, heads: 1, ffn: 16, vocab: 256, tied: true}
train: {tokens: 76800, batch_tokens: 64, optimizer: {lr: 0.003}}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2}
keep: {free_space: 0}
"""
DILOCO = """\
outer: {momentum: 0.5}
data: {seq_len: 32}
sync: {interval: 100, deadline: 10m}
"""
STREAMING = """\
outer: {momentum: 0.5}
data: {seq_len: 32, assignment: leased, manifest: data/dataset.json}
sync: {interval: 100, deadline: 10m, fragments: 2, overlap: 2, mix: 0.5, up: e3m0,
       error_feedback: on}
"""
SPARSE = """\
data: {seq_len: 32}
sync: {preset: sparse, interval: 100, deadline: 10m}
"""
WORKER_FILE = """\
coordinator: 127.0.0.1:7600
name: worker-{number}
device: cpu
threads: 1
data_dir: data
shard: {shard}
scratch: scratch-{number}
"""


def write_dataset(release):
    text = release / "genesis.txt"
    text.write_text(harness.run(["bible", "-f", "Ge1:1-Ge8:22"], check=True).stdout)
    flags = ["--tokenizer", "bytes", "--document-per-line", "--valid-every", "10", "--parts", "2"]
    command = [harness.WORKER, "tokenize", "--in", text.name, "--out", "data", *flags]
    harness.run(command, cwd=release, check=True)
    text.unlink()


def stop_gracefully(run):
    # With the coordinator gone, the workers keep their steps and do not leave the run.
    for process in (run.coordinator, *run.workers.values()):
        assert process.terminate() == 0, process.log()


def kill_with_updates_pending(run):
    run.coordinator.kill()
    run.coordinator = None
    for worker in run.workers.values():
        run.wait(lambda worker=worker: "interrupted" in worker.log(), "an upload fails")
        worker.kill()


def store(out, settings, shards, interrupt):
    out.mkdir()
    (out / "run.yaml").write_text(RUN_FILE + settings)
    for number, shard in enumerate(shards):
        (out / f"worker-{number}.yaml").write_text(WORKER_FILE.format(number=number, shard=shard))
    with StoredRun(out) as run:
        run.start_all()
        run.wait_version(3)
        interrupt(run)
        for name in ("state", "scratch-0", "scratch-1"):
            # LOCK names a process and a host.
            shutil.copytree(Path(run.dir, name), out / name, ignore=shutil.ignore_patterns("LOCK"))
    # Record how the release itself resumes the run.
    with StoredRun(out) as run:
        run.start_coordinator()
        digests = [fragment["digest"] for fragment in run.status()["rounds"]]
        for number in range(run.count):
            run.start_worker(number)
        run.finish()
        expected = {"stored_digests": digests, "final_loss": run.final_loss()}
    (out / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


def main():
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    release = RUNS / sys.argv[1]
    release.mkdir()
    write_dataset(release)
    shards = ["train-0.bin", "train-1.bin"]
    store(release / "diloco", DILOCO, shards, stop_gracefully)
    store(release / "streaming", STREAMING, ["none", "none"], kill_with_updates_pending)
    store(release / "sparse", SPARSE, shards, stop_gracefully)
    store(release / "islands", DILOCO, shards, stop_gracefully)


if __name__ == "__main__":
    main()
