#!/usr/bin/env python3
"""Compares one epoch of `diloco.sft` at two sites of unequal size with TRL on the pooled rows.

A tiny model is pretrained on the `bible` program's text. One site then continues lines of Python's
manual, and the other of Debian's licences. Exits with 1 if the sites gain less than 90% of what
pooled training gains in held-out loss. It needs `tests/setup --frameworks`.
"""

import argparse
import contextlib
import os
import random
import subprocess
import sys
import tempfile
import textwrap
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
    flags += f" --dataset_name {directory} --assistant_only_loss --use_cpu --bf16 false"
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
        run.fork(train_pooled, run.path("pooled"), f"{flags} {options.pooled_batch}")
        run.join_forks()
        before, pooled, sites = (
            loss_of(path, [own[-HELD_OUT:] for own in lines], sizes)
            for path in (base, run.path("pooled", "model"), run.path("a", "model"))
        )
    share = (before - sites) / (before - pooled)
    print(f"| {ratio}:1 | {seed} | {before:.3f} | {pooled:.3f} | {sites:.3f} | {share:.1%} |")
    return share


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ratios", type=int, nargs="+", default=[1, 5, 50])
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    parser.add_argument("--pooled-batch", type=int, default=2 * BATCH)
    parser.add_argument("--equal-sites", action="store_true")
    lora = "--use_peft --lora_target_modules all-linear --lora_dropout 0 --learning_rate 1e-3"
    parser.add_argument("--recipe", default=lora, help="TRL's flags (default: the guide's)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as base:
        pretrain(base)
        print("| Rows | Seed | Base | Pooled TRL | Two sites | Share of the gain |")
        print("|---|---|---|---|---|---|")
        shares = [compare(base, r, seed, options) for r in options.ratios for seed in options.seeds]
    return min(shares) < 0.9


if __name__ == "__main__":
    sys.exit(main())
