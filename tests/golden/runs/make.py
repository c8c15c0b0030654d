"""Stores interrupted runs of a release for tests/e2e/upgrade_test.py.

    DILOCO_BIN=PROGRAMS_OF_THE_RELEASE PYTHONPATH=tests/e2e python3 tests/golden/runs/make.py \\
        NAME [RUN...]

Each release gets a new directory NAME. Never rewrite one with newer programs. RUN selects some of
the runs. `tensors` and `fast_tensors` need torch, and use the `diloco` package of this checkout
unless PYTHONPATH has another. `init` has the file that the release's `config init --text` writes.
It stops in the middle of a sync, as do the runs whose names begin with `fast`. The other
runs name the values of tests/e2e/paper_settings.py. `sft` needs .deps/frameworks on PYTHONPATH.
"""

import contextlib
import gzip
import json
import os
import re
import shutil
import socket
import sys
import tempfile
import zipfile
from pathlib import Path

import first_run
import harness
import paper_settings
import yaml
from proxy import Proxy
from store_proxies import DROP, Front
from stored_run import KINDS, RUNS, open_run
from transformers_run import SHAPES, TransformersRun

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
SPECTRAL = """\
data: {seq_len: 32}
sync: {preset: spectral, interval: 100, deadline: 10m, stagger: false, fragments: 2}
"""
ADAM = """\
outer: {rule: adam}
data: {seq_len: 32}
sync: {interval: 100, deadline: 10m, merge_rule: trimmed_mean}
"""
# The ranks' shares then have a residual, and the state of a second optimiser.
ISLANDS = RUN_FILE.replace("{lr:", "{name: muon, lr:").replace("76800", "7680") + DILOCO.replace(
    "interval: 100", "interval: 10, up: int8"
)
STORE = RUN_FILE.replace("layers: 2", "layers: 1") + DILOCO
# The journal's first pack, of 128 objects, then ends within the first rounds.
STORE_COMMITS = 120
STAGES = RUN_FILE.replace("76800", "12800") + DILOCO + "eval: {sets: {genesis: data/valid.bin}}\n"
TLS = DILOCO + "security: {tls: auto}\n"
TLS_STORE = (
    STORE.replace(
        "{seq_len: 32}", "{seq_len: 32, text: {path: data/genesis.txt, documents: lines}}"
    )
    + "security: {tls: auto}\n"
)
TENSORS = """\
run: {name: genesis, seed: 1}
model: {from: initial.safetensors}
train: {tokens: 76800, batch_tokens: 64}
join: {wait_for: 2, lease: 2m}
listen: {control: 127.0.0.1:7600, metrics: none}
state: {dir: state, image_every: 2}
keep: {free_space: 0}
outer: {momentum: 0.5}
sync: {interval: 100, deadline: 10m}
"""
FAST_SYNC = "{preset: spectral, transfer: fast, interval: 25, overlap: 0, deadline: 10m}"
FAST = (
    RUN_FILE.replace("tied: true", "tied: false").replace("{lr:", "{name: muon, lr:")
    + DILOCO.replace("{interval: 100, deadline: 10m}", FAST_SYNC)
    + "eval: {shard: data/valid.bin, tokens: 256}\n"
).replace("76800", "19200")
FAST_TENSORS = TENSORS.replace("{interval: 100, deadline: 10m}", FAST_SYNC).replace(
    "76800", "19200"
)
FAST_OVERLAP = (
    FAST.replace("overlap: 0", "overlap: 80%")
    .replace("{seq_len: 32}", "{seq_len: 32, text: {path: data/genesis.txt, documents: lines}}")
    .replace("shard: data/valid.bin, ", "")
)
FAST_SAMPLED = FAST_OVERLAP.replace("data/genesis.txt", "data/corpus")
# Larger matrices spread the turns over more steps.
FAST_TURNS = FAST.replace("overlap: 0", "overlap: 80%").replace("ffn: 16", "ffn: 128")
FAST_TWO_BITS = FAST.replace("transfer: fast", "transfer: fast, up: int2, down: int2")
TRANSFORMERS = (
    re.sub("model: .*", "model: {from: run.initial.safetensors, trainer: transformers}", RUN_FILE)
    .replace("{lr:", "{name: muon, lr:")
    .replace("76800", "7680")
) + DILOCO.replace("interval: 100", "interval: 10")
SITES = RUN_FILE + DILOCO + "eval: {every: 1 round, tokens: 256}\n"
SFT = TENSORS.replace("76800, batch_tokens: 64", "60 steps, batch_tokens: 4").replace(
    "interval: 100", "interval: 10, weight: reported"
)
SFT_RECIPE = """\
model_name_or_path: base
use_peft: true
learning_rate: 1.0e-2
per_device_train_batch_size: 4
max_steps: 60
bf16: false
"""
STORED_DIRECTORIES = ("state", "scratch", "authority", "revoked")
SLOW_RATE = 4000  # Bytes a second.
INIT_FLAGS = ("--text=data/genesis.txt", "--tokens=76800", "--seq-len=32", "--batch-tokens=64")
INIT_CHANGE = {
    "model": {"layers": 2, "hidden": 8, "heads": 1, "ffn": 16, "tied": False},
    "listen": {"control": "127.0.0.1:7600", "metrics": "none"},
    # No timer may drop a worker that is slow to start when the run resumes.
    "sync": {"deadline": "10m"},
    "join": {"lease": "10m"},
}
# The journal records who asked, and on which host. Certificates name the host too.
HOST = "example"
ANONYMOUS = ["unshare", "--uts", "sh", "-c", f'hostname {HOST} && exec "$@"', "sh"]
WORKER_FILE = """\
coordinator: 127.0.0.1:7600
name: worker-{number}
scratch: scratch-{number}
"""
NATIVE = "device: cpu\nthreads: 1\ndata_dir: data\n"
OWN_SHARD = WORKER_FILE + NATIVE + "shard: train-{number}.bin\n"
SAVES_UPDATES = OWN_SHARD + "checkpoint:\n  with_update: true\n"
LEASED = WORKER_FILE + NATIVE + "shard: none\n"
WITHOUT_DATA = WORKER_FILE + "device: cpu\nthreads: 1\n"


def write_dataset(release):
    text = release / "genesis.txt"
    text.write_text(harness.run(["bible", "-f", "Ge1:1-Ge8:22"], check=True).stdout)
    flags = ["--tokenizer", "bytes", "--document-per-line", "--valid-every", "10", "--parts", "2"]
    command = [harness.WORKER, "tokenize", "--in", text.name, "--out", "data", *flags]
    harness.run(command, cwd=release, check=True)
    text.rename(release / "data" / text.name)


def write_corpus(data):
    """Writes enough compressed files that a run reads the large one in small parts."""
    lines = (data / "genesis.txt").read_text().splitlines(keepends=True)
    large = "".join(f"{copy} {line}" for copy in range(10) for line in lines)
    (data / "corpus").mkdir()
    for number, text in enumerate([large, *lines[:32]]):
        packed = gzip.compress(text.encode(), compresslevel=0, mtime=0)
        (data / "corpus" / f"{number:02}.txt.gz").write_bytes(packed)


def parse(text):
    """Every value stays a string, because PyYAML would read `on` as a boolean."""
    return yaml.load(text, yaml.BaseLoader)


def text_of(settings):
    return "".join(f"{name}: {harness.yaml(section)}\n" for name, section in settings.items())


def init_file(release):
    """Returns the file of `config init`, with a smaller model and the tests' address."""
    with tempfile.TemporaryDirectory() as directory:
        shutil.copytree(release / "data", Path(directory, "data"))
        command = [harness.CTL, "config", "init", "run.yaml", *INIT_FLAGS]
        harness.run(command, cwd=directory, check=True)
        file = parse(Path(directory, "run.yaml").read_text())
    return text_of(harness.merged(file, INIT_CHANGE))


def write_initial_file(out):
    """Has `config init` write the weights of a tiny mixture of experts."""
    sizes = {"hidden_size": 8, "head_dim": 4, "moe_intermediate_size": 4, "num_experts": 3}
    with TransformersRun(SHAPES["qwen3-moe"] | sizes) as run:
        run.init()
        shutil.copy(run.path("run.initial.safetensors"), out)


def write_pretrained_initial_file(out):
    """Has `config init` read a mixture in bf16, with a bias in fp32 and a layer that it ignores."""
    import torch
    import transformers
    from safetensors.torch import load_file, save_file

    shape = SHAPES["llama"] | {"model_type": "glm4_moe", "hidden_size": 8, "head_dim": 4}
    shape |= {"n_routed_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 8}
    config = transformers.AutoConfig.for_model(**shape, first_k_dense_replace=1)
    with TransformersRun(shape) as run:
        model = transformers.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16)
        model.save_pretrained(run.path("shape"))
        tensors = load_file(run.path("shape/model.safetensors"))
        tensors["model.layers.1.mlp.gate.e_score_correction_bias"] = torch.linspace(6.98, 7.02, 4)
        tensors["model.layers.2.eh_proj.weight"] = torch.randn(8, 16).bfloat16()
        save_file(tensors, out / "checkpoint.safetensors", {"format": "pt"})
        shutil.copy(out / "checkpoint.safetensors", run.path("shape/model.safetensors"))
        run.init("--tokenizer=bytes", "--tokens=7680", model="shape")
        shutil.copy(run.path("run.initial.safetensors"), out)


def write_own_texts(out):
    verses = (out.parent / "data/genesis.txt").read_text().splitlines()
    for number in range(2):
        (out / f"own-{number}.txt").write_text("\n".join(verses[number::2]))


def write_fine_tune(out):
    """Has `diloco.sft init` plan a LoRA run of a tiny model, for sites of unequal size."""
    sys.path.append(str(Path(harness.ROOT, "tests/python")))
    import sft_support

    sft_support.tiny(out / "base")
    (out / "sft.yaml").write_text(SFT_RECIPE)
    for number, count in enumerate((12, 36)):
        rows = [sft_support.chat(f"{number}+{row}", str(number + row)) for row in range(count)]
        sft_support.write_rows(out / f"rows-{number}.jsonl", rows)
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        shutil.copytree(out / "base", "base")
        shutil.copy(out / "sft.yaml", ".")
        flags = ["--config=sft.yaml", "--sites=2", "--examples=48"]
        assert sft_support.sft.main(["init", *flags]) == 0
        shutil.copy("initial.safetensors", out)


def stop_gracefully(run):
    # With the coordinator gone, the workers keep their steps and do not leave the run.
    for process in (run.coordinator, *run.workers.values()):
        assert process.terminate() == 0, process.log()


def stop_fine_tune(run):
    """A site of `diloco.sft` succeeds only if the run has finished."""
    assert run.coordinator.terminate() == 0, run.coordinator.log()
    for worker in run.workers.values():
        worker.terminate()
        assert "start it again to resume" in worker.log(), worker.log()


def kill_with_updates_pending(run):
    run.coordinator.kill()
    run.coordinator = None
    for worker in run.workers.values():
        run.wait(lambda worker=worker: "interrupted" in worker.log(), "an upload fails")
        worker.kill()


def stop_with_updates_pending(run):
    assert run.coordinator.terminate() == 0, run.coordinator.log()
    for worker in run.workers.values():
        run.wait(lambda worker=worker: "interrupted" in worker.log(), "an upload fails")
        assert worker.terminate() == 0, worker.log()


def stop_and_lose_the_disk(run):
    stop_gracefully(run)
    run.keep_only_objects()


def lengthen_journal(run):
    """Starts the coordinator, and makes commits that need no training."""
    run.start_coordinator()
    for _ in range(STORE_COMMITS // 2):
        for command in ("pause", "resume"):
            run.ctl(command).check_returncode()


def enrol(run):
    """Starts two workers from one pool's token, and leaves a revoked viewer in `revoked`."""
    run.start_coordinator()
    login = [harness.CTL, "login", run.path("revoked")]
    harness.run(login, env=run.invite("revoked", "--role", "viewer"), check=True)
    run.ctl("revoke", "revoked").check_returncode()
    token = run.invite("worker", "--uses", "2")
    for number in range(run.count):
        run.start_worker(number, token)


def begin_a_later_stage(run, out):
    """Replaces the run with a fork of it, which has a restarted schedule and another mixture."""
    run.start_all()
    run.finish()
    run.coordinator.terminate()
    Path(run.path("state")).rename(run.path("trunk"))
    for name, old, new in (
        ("run.yaml", "12800", "89600"),
        ("worker-0.yaml", "shard: train-0.bin", "mixture: {train-0.bin: 3, train-1.bin: 1}"),
    ):
        for path in (out / name, Path(run.path(name))):
            path.write_text(path.read_text().replace(old, new))
    fork = [harness.CTL, "fork", "trunk", "--at", "1", "--continue", "--config", "run.yaml"]
    harness.run(fork, cwd=run.dir, check=True)
    shutil.rmtree(run.path("trunk"))
    run.start_coordinator()
    restart = ["set", "train.tokens", "89600", "--restart-schedule"]
    run.ctl(*restart).check_returncode()
    for number in range(run.count):
        run.start_worker(number)


def redirect(run, file, port, proxy):
    path = Path(run.path(file))
    path.write_text(path.read_text().replace(f"127.0.0.1:{port}", proxy.address))


def wait_for_outer_steps(run):
    """An unfinished outer step would change the digests soon after a restart."""
    run.wait(
        lambda: len(run.records("round_closed")) == len(run.records("version_published")),
        "all closed rounds are published",
    )


def start_fast_and_slow_down(run, link):
    """Trains four rounds at full speed, since this run would leave a slow joiner out."""
    link.set("rate", 1_000_000_000)
    run.start_coordinator()
    run.ctl("pause").check_returncode()
    for number in range(run.count):
        worker = run.start_worker(number, run.invite(f"worker-{number}"))
        run.wait_log(worker, "probe passed")
    run.ctl("resume").check_returncode()
    run.wait_log(run.coordinator, "round 4 closed")
    link.set("rate", SLOW_RATE)


def stop_in_mid_sync(run, version=3, start=lambda run, link: run.start_all(), stop=stop_gracefully):
    """Cuts worker-1 off when some fragments have reached `version`."""
    file = Path(run.path("worker-1.yaml"))
    direct = file.read_text()
    with Proxy(run.port, rate=SLOW_RATE) as link:
        redirect(run, file.name, run.port, link)
        start(run, link)
        run.wait(lambda: run.versions()[2] >= version, "the sync has begun", pause=0.1)
        link.block()
        wait_for_outer_steps(run)
        harness.require(min(run.versions()) < version, "the sync is incomplete")
        stop(run)
    file.write_text(direct)


def stop_amid_spread_snapshots(run):
    """With `state.spread`, only some fragments have a second snapshot by then."""
    stop_in_mid_sync(run, version=5, start=start_fast_and_slow_down)


def stop_in_an_overlap(run):
    stop_in_mid_sync(run)
    harness.require(min(run.overlapped_steps()) > 0, "both checkpoints hold overlapped steps")


def kill_between_two_parts(run):
    """A worker that is asked to stop would take all of its parts first."""

    def kill(run):
        for process in (run.coordinator, *run.workers.values()):
            process.kill()

    stop_in_mid_sync(run, stop=kill)
    harness.require(max(run.parts_awaiting_turns()) > 0, "a checkpoint has parts to take")


def stop_in_mid_sync_and_lose_the_disk(run):
    with Front(run.server.port) as front:
        redirect(run, "run.yaml", run.server.port, front)
        hold = front.hold(r"PUT .*/uploads/f1\d/r000003/worker-1")
        run.start_all()
        run.wait(lambda: min(run.versions()[:10]) == 3, "ten fragments are published", pause=0.5)
        stop_and_lose_the_disk(run)
        hold.release(DROP)


def shift_and_stop_in_mid_sync(run):
    """Restores a backup from mid-sync, after which no round ends at a multiple of 16."""
    stop_in_mid_sync(run, version=1)
    for command, source, target in (("backup", "state", "copy"), ("restore", "copy", "state")):
        harness.run([harness.CTL, command, source, "--out", target], cwd=run.dir, check=True)
        shutil.rmtree(run.path(source))
    stop_in_mid_sync(run)


def compress_directories(out):
    """A run of 16 fragments has hundreds of small files."""
    with zipfile.ZipFile(out / "directories.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        for directory in sorted(filter(Path.is_dir, out.iterdir())):
            for path in sorted(directory.rglob("*")):
                archive.write(path, path.relative_to(out))
            shutil.rmtree(directory)


def train_three_rounds(run, out):
    if out.name == "tls":
        enrol(run)
    elif out.name == "tls_store":
        run.create_authority()
        enrol(run)
    elif out.name == "stages":
        begin_a_later_stage(run, out)
    elif out.name == "store":
        lengthen_journal(run)
        for number in range(run.count):
            run.start_worker(number)
    else:
        run.start_all()
    run.wait_version(3)


def store(out, run_file, worker_file, interrupt):
    out.mkdir()
    (out / "run.yaml").write_text(run_file)
    for number in range(2 if worker_file else 0):
        (out / f"worker-{number}.yaml").write_text(worker_file.format(number=number))
    fast = out.name.startswith(("fast", "init"))
    if out.name.endswith("tensors"):
        harness.run([*KINDS[out.name].program, out / "initial.safetensors"], check=True)
    if out.name == "transformers":
        write_initial_file(out)
    if out.name == "pretrained":
        write_pretrained_initial_file(out)
    if out.name == "sites":
        write_own_texts(out)
    if out.name == "sft":
        write_fine_tune(out)
    with open_run(out) as run:
        if fast:
            first_run.check(run, "int2" if out.name == "fast_two_bits" else "int4")
        else:
            train_three_rounds(run, out)
        interrupt(run)
        for path in Path(run.dir).iterdir():
            if path.name == "objects.zip":
                shutil.copy(path, out)
            elif path.is_dir() and path.name.startswith(STORED_DIRECTORIES):
                # A lock file names a process and a host.
                locks = shutil.ignore_patterns("LOCK", ".lock")
                shutil.copytree(path, out / path.name, ignore=locks)
    if fast or out.name in ("transformers", "pretrained", "sites", "sft"):
        compress_directories(out)
    # Record how the release itself resumes the run.
    with open_run(out) as run:
        run.start_coordinator()
        digests = [fragment["digest"] for fragment in run.status()["rounds"]]
        if out.name == "init":
            run.fix_the_rounds()
        for number in range(run.count):
            run.start_worker(number)
        run.finish()
        expected = {"stored_digests": digests, "final_loss": run.final_loss()}
    (out / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")


def main():
    if socket.gethostname() != HOST:
        os.execvp(ANONYMOUS[0], [*ANONYMOUS, sys.executable, *sys.argv])
    runs = {
        "diloco": (RUN_FILE + DILOCO, OWN_SHARD, stop_gracefully),
        "streaming": (RUN_FILE + STREAMING, LEASED, kill_with_updates_pending),
        "sparse": (RUN_FILE + SPARSE, OWN_SHARD, stop_gracefully),
        "spectral": (RUN_FILE + SPECTRAL, OWN_SHARD, stop_gracefully),
        "adam": (RUN_FILE + ADAM, OWN_SHARD, stop_gracefully),
        "islands": (ISLANDS, OWN_SHARD, stop_with_updates_pending),
        "tls": (RUN_FILE + TLS, OWN_SHARD, stop_gracefully),
        "store": (STORE, OWN_SHARD, stop_and_lose_the_disk),
        "tls_store": (TLS_STORE, WITHOUT_DATA, stop_and_lose_the_disk),
        "stages": (STAGES, OWN_SHARD, stop_gracefully),
        "tensors": (TENSORS, WORKER_FILE, stop_gracefully),
        "fast": (FAST, OWN_SHARD, stop_in_mid_sync),
        "fast_overlap": (FAST_OVERLAP, WITHOUT_DATA, stop_in_an_overlap),
        "fast_sampled": (FAST_SAMPLED, WITHOUT_DATA, stop_in_mid_sync),
        "fast_shifted": (FAST, OWN_SHARD, shift_and_stop_in_mid_sync),
        "fast_store": (FAST, OWN_SHARD, stop_in_mid_sync_and_lose_the_disk),
        "fast_tensors": (FAST_TENSORS, WORKER_FILE, stop_in_mid_sync),
        "fast_turns": (FAST_TURNS, SAVES_UPDATES, kill_between_two_parts),
        "fast_two_bits": (FAST_TWO_BITS, OWN_SHARD, stop_in_mid_sync),
        "transformers": (TRANSFORMERS, OWN_SHARD, stop_gracefully),
        "pretrained": (TRANSFORMERS, OWN_SHARD, stop_gracefully),
        "sites": (SITES, WITHOUT_DATA, stop_gracefully),
        "sft": (SFT, "", stop_fine_tune),
        "init": (None, WITHOUT_DATA, stop_amid_spread_snapshots),
    }
    if len(sys.argv) < 2 or not runs.keys() >= set(sys.argv[2:]):
        sys.exit(__doc__)
    release = RUNS / sys.argv[1]
    release.mkdir()
    write_dataset(release)
    for name in sys.argv[2:] or runs:
        run_file, worker_file, interrupt = runs[name]
        if name == "fast_sampled":
            write_corpus(release / "data")
        text = text_of(paper_settings.complete(parse(run_file))) if run_file else init_file(release)
        store(release / name, text, worker_file, interrupt)


if __name__ == "__main__":
    main()
