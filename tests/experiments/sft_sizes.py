#!/usr/bin/env python3
"""Compares one epoch of `diloco.sft` at two sites of unequal size with TRL on the pooled rows.

A tiny model is pretrained on the `bible` program's text. One site then continues lines of Python's
manual, and the other of Debian's licences. Exits with 1 if the sites gain less than 90% of what
pooled training gains in held-out loss. It needs `tests/setup --frameworks`.

With --packing, three sites instead hold a few long texts, many notes and some articles.
"""

import argparse
import contextlib
import operator
import os
import random
import subprocess
import sys
import tempfile
import textwrap
from itertools import chain
from pathlib import Path
from pydoc_data.topics import topics
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/python"), str(ROOT / ".deps/frameworks")]
import sft_support  # noqa: E402
import torch  # noqa: E402
import transformers  # noqa: E402
from support import Run  # noqa: E402
from trl.scripts import sft as trl_sft  # noqa: E402

ROWS, HELD_OUT, BATCH, PROMPT = 1020, 200, 4, 12
SEQUENCE = 48
DOCUMENTS = {"a": (4, 12000), "b": (400, 24), "c": (40, 180)}  # Their number and characters.


def pretrain(path: str) -> None:
    config = transformers.AutoConfig.from_pretrained(sft_support.tiny(path))
    config.update({"hidden_size": 64, "intermediate_size": 128})
    model = transformers.AutoModelForCausalLM.from_config(config)
    text = subprocess.check_output(["bible", "Gen1:1-Deu34:12"], stdin=subprocess.DEVNULL)
    sequences = torch.tensor(list(b" ".join(text.split()))).unfold(0, 48, 48)
    optimizer = torch.optim.AdamW(model.parameters(), 3e-3)
    for _ in range(500):
        batch = sequences[torch.randint(len(sequences), (16,))]
        model(batch, labels=batch).loss.backward()
        optimizer.step()
        optimizer.zero_grad()
    model.save_pretrained(path)


def lines_of(text: str, seed: int) -> list[str]:
    wrapped = textwrap.wrap(" ".join(text.split()), 46)
    lines = sorted({line for line in wrapped if line.isascii() and len(line) > 2 * PROMPT})
    return random.Random(seed).sample(lines, len(lines))


@torch.no_grad()
def loss_of(path: str, held_out: list[list[str]], sizes: list[int]) -> float:
    model, total = transformers.AutoModelForCausalLM.from_pretrained(path), 0.0
    for lines, size in zip(held_out, sizes, strict=True):
        texts = [f"{line[:PROMPT]}>{line[PROMPT:]}\x04".ljust(48, "\0") for line in lines]
        ids = torch.tensor([list(text.encode()) for text in texts])
        labels = ids.where((ids > 0) & (torch.arange(48) > PROMPT), -100)
        total += model(ids, labels=labels).loss.item() * size / ROWS
    return total


def train_pooled(directory: str, flags: str) -> None:
    os.chdir(directory)
    flags += f" --dataset_name {directory} --use_cpu --bf16 false"
    with contextlib.redirect_stdout(sys.stderr):
        trl_sft.main(*trl_sft.make_parser().parse_args_and_config(flags.split()))


def compare(base: str, ratio: int, seed: int, options: argparse.Namespace) -> float:
    licences = sorted(Path("/usr/share/common-licenses").iterdir())
    texts = " ".join(topics.values()), " ".join(path.read_text() for path in licences)
    lines = [lines_of(text, seed) for text in texts]
    sizes = [ROWS - ROWS // (ratio + 1), ROWS // (ratio + 1)]
    rows: dict[str, list[Any]] = {
        site: [sft_support.chat(line[:PROMPT], line[PROMPT:]) for line in own[:size]]
        for site, own, size in zip("ab", lines, sizes, strict=True)
    }
    flags = f"--model_name_or_path {base} --seed {seed} --num_train_epochs 1 --output_dir model"
    flags += f" --activation_checkpointing false --disable_tqdm true {options.recipe}"
    flags += " --per_device_train_batch_size"
    with Run() as run:
        init = f"--examples {ROWS}" + " --equal_sites" * options.equal_sites
        sft_support.train_sites(run, rows, f"{flags} {BATCH}", init)
        os.mkdir(run.path("pooled"))
        sft_support.write_rows(run.path("pooled", "train.jsonl"), rows["a"] + rows["b"])
        run.fork(
            train_pooled,
            run.path("pooled"),
            f"{flags} {options.pooled_batch} --assistant_only_loss",
        )
        run.join_forks()
        before, pooled, sites = (
            loss_of(path, [own[-HELD_OUT:] for own in lines], sizes)
            for path in (base, run.path("pooled", "model"), run.path("a", "model"))
        )
    return print_row(f"{ratio}:1", seed, before, pooled, sites)


def compare_packed(base: str, seed: int, options: argparse.Namespace) -> float:
    licences = sorted(Path("/usr/share/common-licenses").iterdir())
    texts = " ".join(topics.values()), " ".join(path.read_text() for path in licences)
    texts += (Path(argparse.__file__).read_text(),)
    rows, held_out, sizes = {}, [], []
    for (site, (count, size)), text in zip(DOCUMENTS.items(), texts, strict=True):
        text = " ".join(lines_of(text, seed))
        rows[site] = [{"text": text[n * size : (n + 1) * size]} for n in range(count)]
        held_out.append(torch.tensor([*text[-HELD_OUT * SEQUENCE :].encode()]).view(-1, SEQUENCE))
        sizes.append(count * (size + 1))
    sequences = sum(sizes) // SEQUENCE
    flags = f"--model_name_or_path {base} --seed {seed} --output_dir model --disable_tqdm true"
    flags += f" --packing --packing_strategy wrapped --max_length {SEQUENCE} {options.recipe}"
    flags += f" --max_steps {round(sequences / 3 / BATCH)} --per_device_train_batch_size"

    @torch.no_grad()
    def loss(path: str) -> float:
        model = transformers.AutoModelForCausalLM.from_pretrained(path)
        losses = [model(ids, labels=ids).loss.item() for ids in held_out]
        return float(sum(map(operator.mul, losses, sizes)) / sum(sizes))

    with Run() as run:
        init = f"--examples {options.examples or sequences}"
        sft_support.train_sites(run, rows, f"{flags} {BATCH}", init)
        os.mkdir(run.path("pooled"))
        sft_support.write_rows(run.path("pooled", "train.jsonl"), [*chain(*rows.values())])
        run.fork(train_pooled, run.path("pooled"), f"{flags} {3 * BATCH}")
        run.join_forks()
        paths = base, run.path("pooled", "model"), run.path("a", "model")
        return print_row("packed", seed, *map(loss, paths))


def print_row(name: str, seed: int, before: float, pooled: float, sites: float) -> float:
    share = (before - sites) / (before - pooled)
    print(f"| {name} | {seed} | {before:.3f} | {pooled:.3f} | {sites:.3f} | {share:.1%} |")
    return share


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ratios", type=int, nargs="+", default=[1, 5, 50])
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--pooled-batch", type=int, default=2 * BATCH)
    parser.add_argument("--equal-sites", action="store_true")
    parser.add_argument("--packing", action="store_true")
    parser.add_argument("--examples", type=int, help="for --packing (default: the sequences)")
    lora = "--use_peft --lora_target_modules all-linear --lora_dropout 0 --learning_rate 1e-3"
    parser.add_argument("--recipe", default=lora, help="TRL's flags (default: the guide's)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as base:
        pretrain(base)
        print("| Rows | Seed | Base | Pooled TRL | Sites | Share of the gain |")
        print("|---|---|---|---|---|---|")
        if options.packing:
            shares = [compare_packed(base, seed, options) for seed in options.seeds]
        else:
            shares = [compare(base, r, s, options) for r in options.ratios for s in options.seeds]
    return min(shares) < 0.9


if __name__ == "__main__":
    sys.exit(main())
