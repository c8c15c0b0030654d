#!/usr/bin/env python3
"""Compares int2 with int4: in a fine-tune and on single updates. speed_up.py has limited links.

fine-tune   Continues SmolLM2-135M for 30 rounds with real daemons, from the file of `config init`.
errors      Encodes real updates of SmolLM2-135M, and prints the error for each kind of tensor.
"""

import argparse
import collections
import tempfile
from pathlib import Path

import daemons
import numpy as np
import programs
from numpy.typing import NDArray
from pretrained import SHARED, Pretrained
from safetensors.torch import load_file

CODECS = ("int4", "int2")
Values = NDArray[np.float64]


def fine_tune(args: argparse.Namespace) -> None:
    study = Pretrained(args.out, args.out / "unused.jsonl")
    model, gains = study.prepare(), []
    for codec in CODECS:
        change = daemons.merged(SHARED, {"sync": {"up": codec, "down": codec}})
        sizes = {"workers": 2, "steps": 120, "batch_tokens": 128, "seq_len": 128, "interval": 4}
        run = daemons.Run(codec, **sizes, change=change, held_out={"valid": 8192})
        before = daemons.evaluate(model, study.corpus, run)["valid"]
        (directory := args.out / f"fine-tune-{codec}").mkdir(exist_ok=True)
        with daemons.Training(run, directory, study.corpus, model) as training:
            after = training.complete()["losses"]["valid"]
        gains.append(before - after)
        print(f"{codec}: {before:.4f} to {after:.4f}", flush=True)
    print(f"int2 gains {gains[1] / gains[0]:.1%} of what int4 gains")


def in_four_bits(x: Values) -> Values:
    """Each row is a block. Like the next functions, this leaves the scale unrounded."""
    scale = -np.take_along_axis(x, np.abs(x).argmax(1, keepdims=True), 1) / 8
    return np.minimum(np.rint(x / scale), 7) * scale


def on_levels(x: Values, threshold: Values, below: float, above: float) -> Values:
    levels = np.sign(x) * np.where(np.abs(x) > threshold[:, None], above, below)
    scale: Values = np.square(x).sum(1, keepdims=True) / (x * levels).sum(1, keepdims=True)
    return levels * scale


def on_four_levels(x: Values) -> Values:
    return on_levels(x, 0.9816 * np.sqrt(np.square(x).mean(1)), 1, 107 / 32)


def in_two_bits(x: Values) -> Values:
    four, three = on_four_levels(x), on_levels(x, np.square(x).sum(1) / np.abs(x).sum(1) / 2, 0, 1)
    is_better = np.square(three - x).sum(1) < np.square(four - x).sum(1)
    return np.where((is_better | (x == 0).any(1))[:, None], three, four)


def errors(args: argparse.Namespace) -> None:
    study = Pretrained(args.out, args.out / "unused.jsonl")
    model = study.prepare()
    before = load_file(model / "model.safetensors")
    print("Squared error over squared norm: int4, int2, and int2 with only its four levels")
    for optimizer in ("adamw", "muon"):
        with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
            flags = {"init-from": model, "data": study.corpus / "train/train-0.bin", "batch": 1}
            flags |= {"steps": 8, "optimizer": optimizer, "lr": 5e-5, "schedule": "constant"}
            programs.worker("train-local", flags | {"out": f"{scratch}/model", "device": "cpu"})
            after = load_file(f"{scratch}/model/model.safetensors")
            sums: dict[str, Values] = collections.defaultdict(lambda: np.zeros(4))
            for name, values in after.items():
                x = (before[name].double() - values).view(-1, 64).numpy()
                x = x[x.any(1)]
                coded = (0, in_four_bits(x), in_two_bits(x), on_four_levels(x))
                kind = next(each for each in ("norm", "embed", "attn", "mlp") if each in name)
                sums[kind] += [np.square(each - x).sum() for each in coded]
        for kind, (norm, *lost) in sorted(sums.items()):
            print(optimizer, kind, *(f"{each / norm:.3f}" for each in lost), flush=True)


if __name__ == "__main__":
    studies = {"fine-tune": fine_tune, "errors": errors}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("study", choices=studies)
    parser.add_argument("--out", type=Path, required=True, help="a directory for data and state")
    arguments = parser.parse_args()
    arguments.out = arguments.out.resolve()
    studies[arguments.study](arguments)
