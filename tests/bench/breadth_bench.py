#!/usr/bin/env python3
"""Times the commands and Python entry points at a usual size, and at ten times that size.

README.md describes the method. Exits with 1 if a row's CPU time grows more than 13 times, or if its
ratio to a peer is above the row's target.
"""

import argparse
import contextlib
import csv
import fnmatch
import functools
import gzip
import json
import math
import os
import random
import re
import shlex
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import age_bench
import psutil
import pyarrow
import tokenize_bench
from age_bench import harness
from pyarrow import parquet

ROOT = Path(__file__).resolve().parents[2]
MAX_GROWTH = 13
MIN_SECONDS = 0.05  # A shorter time is mostly noise.
MEASURED = [sys.executable, "-S", "-c", age_bench.MEASURE]
TOKENIZE = "diloco-worker tokenize --threads 1 --out out"
INIT = "dilococtl config init out --seq-len 16"


class Cost(NamedTuple):
    """What one row needs at one size."""

    seconds: float
    megabytes: float
    peer: float = 0  # These are the peer's seconds.
    target: float = math.inf  # This is the highest acceptable ratio to the peer.


Rows = Iterator[tuple[str, Cost]]


def output_of(command: list[str]) -> str:
    done = harness.run(command, timeout=3600)
    if done.returncode:
        sys.exit(f"{shlex.join(command[-12:])} has failed:\n{done.stderr[-2000:]}")
    return str(done.stdout)


def cost(line: str, peer: float = 0, target: float = math.inf) -> Cost:
    """Runs a command, and removes its output `out`."""
    seconds, megabytes = map(float, output_of([*MEASURED, *shlex.split(line)]).split())
    shutil.rmtree("out", ignore_errors=True)
    Path("out").unlink(missing_ok=True)
    return Cost(seconds, megabytes, peer, target)


def documents(size: int, length: int = 500) -> list[str]:
    """Returns about `size` characters of the Bible, from random places."""
    bible = " ".join(output_of(["bible", "-f", "Ge1:1-Re22:21"]).split())
    starts = (random.randrange(len(bible) - length) for _ in range(1 + size // length))
    return [bible[start : start + length].strip() for start in starts]


def write_tokenizer() -> None:
    Path("sample.txt").write_text("\n".join(documents(200_000)))
    os.mkdir("bpe")
    tokenize_bench.train("sample.txt", "bpe/tokenizer.json")


def text_rows(size: int) -> Rows:
    texts = documents(size)
    lines = "".join(json.dumps({"id": n, "text": text}) + "\n" for n, text in enumerate(texts))
    Path("a.txt").write_text("\n\n".join(texts))
    Path("a.jsonl").write_text(lines)
    Path("a.jsonl.gz").write_bytes(gzip.compress(lines.encode(), 1))
    parquet.write_table(pyarrow.table({"text": texts}), "a.parquet")
    with open("a.csv", "w", newline="") as file:
        csv.writer(file).writerows([("id", "text"), *enumerate(texts)])
    table = cost(f"{TOKENIZE} --in a.csv")
    yield "tokenize .csv", table
    yield "tokenize .jsonl", cost(f"{TOKENIZE} --in a.jsonl", table.seconds, 1.2)
    for kind in ("txt", "jsonl.gz", "parquet"):
        yield f"tokenize .{kind}", cost(f"{TOKENIZE} --in a.{kind}")
    write_tokenizer()
    yield "tokenize with BPE", cost(f"{TOKENIZE} --in a.txt --tokenizer bpe")
    yield "config init", cost(f"{INIT} --text a.jsonl")
    yield "train-tokenizer", cost("diloco-worker train-tokenizer --in a.txt --out out --vocab 500")


def line_rows(size: int) -> Rows:
    text = " ".join(documents(size))
    Path("a.txt").write_text(text)
    Path("a.jsonl").write_text(json.dumps({"text": text}))
    write_tokenizer()
    for kind in ("txt", "jsonl"):
        yield f"tokenize .{kind}", cost(f"{TOKENIZE} --in a.{kind} --tokenizer bpe")
    yield "config init", cost(f"{INIT} --text a.txt")


def file_rows(count: int) -> Rows:
    for number, text in enumerate(documents(500 * count)):
        Path(f"texts/{number // 1000}").mkdir(parents=True, exist_ok=True)
        Path(f"texts/{number // 1000}/{number}.txt").write_text(text)
    hashing = cost("find texts -type f -exec sha256sum {} +").seconds
    yield "tokenize", cost(f"{TOKENIZE} --in texts", hashing)
    yield "config init", cost(f"{INIT} --text texts", hashing, 2)


def vocabulary_rows(count: int) -> Rows:
    write_tokenizer()
    tokenizer = json.loads(Path("bpe/tokenizer.json").read_text())
    first, like = len(tokenizer["model"]["vocab"]), tokenizer["added_tokens"][0]
    added = {first + n: like | {"id": first + n, "content": f"<|s_{n}|>"} for n in range(count)}
    tokenizer["added_tokens"] += added.values()
    Path("bpe/tokenizer.json").write_text(json.dumps(tokenizer))
    config = {"eos_token": like["content"], "added_tokens_decoder": added}
    Path("bpe/tokenizer_config.json").write_text(json.dumps(config))
    load = "import tokenizers; tokenizers.Tokenizer.from_file('bpe/tokenizer.json')"
    peer = cost(shlex.join([sys.executable, "-c", load])).seconds
    yield "tokenize", cost(f"{TOKENIZE} --in sample.txt --tokenizer bpe", peer)
    yield "config init", cost(f"{INIT} --text sample.txt --tokenizer bpe")


def layer_rows(count: int) -> Rows:
    Path("a.txt").write_text("\n\n".join(documents(100_000)))
    sizes = {"hidden_size": 16, "num_hidden_layers": count, "num_attention_heads": 2}
    sizes |= {"num_key_value_heads": 2, "moe_intermediate_size": 16, "vocab_size": 256}
    experts = {"model_type": "qwen3_moe", "num_experts": 4, "num_experts_per_tok": 2}
    Path("config.json").write_text(json.dumps(sizes | experts))
    flags = "--model config.json --from-scratch --tokenizer bytes --text a.txt"
    yield "config init for transformers", cost(f"{INIT} {flags}")


def cost_so_far(pid: int) -> Cost:
    status = Path(f"/proc/{pid}/status").read_text()
    peak = int(re.findall(r"VmHWM:\s+(\d+)", status)[0])
    return Cost(sum(psutil.Process(pid).cpu_times()[:2]), peak / 1024)


def run_rows(parameters: int = 0, rounds: int = 2, sites: int = 2) -> Rows:
    """Trains a run with overlapped syncs to its end, and then times what reads it."""
    hidden = 16 * max(1, round(math.sqrt(parameters / 32) / 16))
    tokens = rounds * sites * 2 * harness.SEQ_LEN
    change = {
        "model": {"layers": 2, "hidden": hidden, "heads": 2, "ffn": 4 * hidden},
        "train": {"tokens": tokens, "batch_tokens": harness.SEQ_LEN},
        "sync": {"interval": 2, "overlap": 1},
        "join": {"probe": False},
    }
    with harness.Cluster(workers=sites, change=change) as run, contextlib.chdir(run.dir):
        run.start_coordinator()
        for number in range(sites):
            file = run.write_worker_file(number, {"checkpoint": {"every": "1h"}})
            command = [*MEASURED, harness.WORKER, "run", "--config", file]
            run.workers[number] = run.start_program(command, f"worker-{number}")
        run.finish(timeout=3600)
        yield "worker", Cost(*map(float, run.workers[0].log().split()[-2:]))
        yield "coordinator", cost_so_far(run.coordinator.pid)
        ctl = f"dilococtl --coordinator 127.0.0.1:{run.port}"
        for line in ("status", "report", "export --out model", "plan run.yaml"):
            yield line.split()[0], cost(f"{ctl} {line}")
        run.coordinator.terminate()
        run.start_coordinator()
        yield "restart", cost_so_far(run.coordinator.pid)
        version = run.status()["rounds"][0]["version"]
        run.coordinator.terminate()
        run.write_settings("fork.yaml", {"state": {"dir": "out"}})
        hashing = cost("find state -type f -exec sha256sum {} +").seconds
        for line in ("verify state", "backup state --out backup", "restore backup --out out"):
            yield line.split()[0], cost(f"{ctl} {line}", hashing)
        fork = f"fork state --at {version} --config fork.yaml"
        for line in ("inspect state", "history state", "ledger state", fork):
            yield line.split()[0], cost(f"{ctl} {line}")
        yield "config check", cost(f"{ctl} config check run.yaml")
        yield "export offline", cost(f"{ctl} export --config run.yaml --out out")
        shards = ",".join(os.path.join(harness.data_dir(), run._shard_of(n)) for n in range(sites))
        flags = f"--config run.yaml --data {shards} --out out"
        yield "simulate", cost(f"diloco-worker simulate {flags}")
        if parameters:
            Path("a.txt").write_text(*documents(0))
            model = "--model model --tokenizer bytes"
            yield "eval", cost(f"diloco-worker eval {model} --text a.txt")
            yield "sample", cost(f"diloco-worker sample {model} --prompt In --tokens 8")


def python_rows(function: str, size: int) -> Rows:
    script = str(Path(__file__).with_name("breadth_python.py"))
    output_of([sys.executable, script, function, str(size), str(random.getrandbits(32))])
    for name, figures in json.loads(Path("rows.json").read_text()).items():
        yield name, Cost(*figures)


# Each group has what grows, its usual size, and a function that measures its rows on one input.
GROUPS: dict[str, tuple[int, Callable[[int], Rows]]] = {
    "text-bytes": (3_000_000, text_rows),
    "line-length": (3_000_000, line_rows),
    "files": (10_000, file_rows),
    "added-tokens": (6500, vocabulary_rows),
    "layers": (4, layer_rows),
    "parameters": (3_000_000, run_rows),
    "rounds": (30, lambda size: run_rows(rounds=max(2, size))),
    "sites": (2, lambda size: run_rows(sites=size)),
    "python-tensors": (3000, functools.partial(python_rows, "tensors")),
    "python-parameters": (3_000_000, functools.partial(python_rows, "parameters")),
    "sft-rows": (300, functools.partial(python_rows, "chats")),
    "sft-calls": (10, functools.partial(python_rows, "calls")),
    "sft-line-length": (500_000, functools.partial(python_rows, "line")),
}


def measure(group: str, scale: float) -> list[tuple[float, str]]:
    """Returns each row's gap, which is above 1 if it misses a target, and its line."""
    usual, function = GROUPS[group]
    size, results = math.ceil(usual * scale), []
    for factor in (1, 10):
        with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
            results.append(dict(function(factor * size)))
    lines = []
    for name, small in results[0].items():
        large = results[1][name]
        growth = large.seconds / max(small.seconds, MIN_SECONDS)
        ratio = large.seconds / max(large.peer, MIN_SECONDS) if large.peer else 0
        text = f"{group:17} {size:8} {name:28} {small.seconds:6.2f} {large.seconds:7.2f}"
        text += f" {growth:6.1f} {small.megabytes:6.0f} {large.megabytes:6.0f}"
        text += f" {large.megabytes / small.megabytes:6.1f}" + (f" {ratio:6.2f}" if ratio else "")
        lines.append((max(growth / MAX_GROWTH, ratio / large.target), text))
    return lines


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--rows", nargs="+", default=["*"], help=f"patterns for the groups: {', '.join(GROUPS)}")
    add("--scale", type=float, default=1, help="a factor for the usual sizes")
    add("--seed", type=int, default=0, help="another one gives other inputs")
    add("--bin", type=os.path.abspath, default=harness.BIN, help="the programs' directory")
    add("--python-path", type=Path, default=ROOT / "worker/python", help="it contains diloco/")
    args = parser.parse_args()
    if args.bin != harness.BIN:  # The harness reads the variable on import.
        os.execve(sys.executable, sys.orig_argv, os.environ | {"DILOCO_BIN": args.bin})
    paths = f"{args.python_path.resolve()}:{ROOT}/.deps/frameworks:{os.getenv('PYTHONPATH', '')}"
    os.environ.update(PYTHONPATH=paths, PATH=f"{args.bin}:{os.environ['PATH']}")
    os.environ.update(DILOCO_BIN=args.bin, DILOCO_PYTHON=sys.executable)
    os.environ.update(OMP_NUM_THREADS="1", HF_HUB_OFFLINE="1", HF_HUB_DISABLE_TELEMETRY="1")
    groups = [name for name in GROUPS if any(fnmatch.fnmatch(name, each) for each in args.rows)]
    if not groups:
        parser.error("--rows matches no group")
    lines = []
    for group in groups:
        print(f"measuring {group}", file=sys.stderr)
        random.seed(args.seed)
        lines += measure(group, args.scale)
    print(f"{'group':17} {'size':>8} {'row':28}  CPU s  at 10x growth     MB at 10x growth   peer")
    for gap, text in sorted(lines, reverse=True):
        print(text + ("  MISSED" if gap > 1 else ""))
    return int(max(lines)[0] > 1)


if __name__ == "__main__":
    sys.exit(main())
