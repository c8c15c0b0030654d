#!/usr/bin/env python3
"""Compares int2 with int4: on limited links, in a fine-tune, and on single updates.

links       Simulates the file of `config init` for 133,000 parameters. Steps and syncs take as long
            as for 1 B parameters at 450,000 tokens a second, on links of --mbit.
fine-tune   Continues SmolLM2-135M for 30 rounds with real daemons, from the file of `config init`.
errors      Encodes real updates of SmolLM2-135M, and prints the error for each kind of tensor.
"""

import argparse
import collections
import json
import statistics
import tempfile
from pathlib import Path

import daemons
import english
import numpy as np
import programs
import yaml
from daemons import Json
from numpy.typing import NDArray
from pretrained import SHARED, Pretrained
from safetensors.torch import load_file

CODECS = ("int4", "int2")
SHAPE = {"layers": 2, "hidden": 64, "heads": 2, "ffn": 176, "vocab": 512, "tied": True}
STEPS, BATCH, REAL_TOKENS_PER_SECOND = 1000, 256, 450_000
Values = NDArray[np.float64]


def small_texts() -> english.Texts:
    entries = english.documents(english.GCIDE)
    return {"train": entries[400:64_400], "valid": entries[:400]}


def simulate(corpus: Path, codec: str, sites: int, mbit: float, seed: int) -> Json:
    """Returns the report of a run, on a clock on which a step takes a second."""
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        file = Path(scratch, "run.yaml")
        file.with_name("text.txt").write_text(
            "Any text gives the settings for a shared one.\n" * 9999
        )
        sizes = {"workers": sites, "tokens": sites * STEPS * BATCH, "batch-tokens": BATCH}
        flags = sizes | {"seq-len": 128, "text": file.with_name("text.txt")}
        programs.control("config", flags, "init", str(file))
        run = yaml.safe_load(file.read_text()) | {"model": SHAPE}
        run["run"]["seed"] = seed
        run["data"] = {"seq_len": 128, "manifest": f"{corpus}/train/dataset.json"}
        run["data"]["assignment"] = "leased"
        # One fragment trains like the parts of a fast sync, and simulates faster.
        run["sync"] |= {"up": codec, "down": codec, "fragments": 1}
        run["eval"] = {"shard": f"{corpus}/valid.bin", "every": "100000 rounds"}
        file.write_text(yaml.safe_dump(run))
        # The model's size cancels out: both the step and the bytes are scaled by it.
        bits = round(mbit * 1e6 * BATCH / REAL_TOKENS_PER_SECOND)
        more = {
            "data": corpus / "train",
            "workers": sites,
            "links": bits,
            "checkpoint-every": "24h",
        }
        programs.simulate({"config": file, "out": f"{scratch}/out", **more})
        report: Json = json.loads(Path(scratch, "out/report.json").read_text())
        rounds = Path(scratch, "out/rounds.json").read_text().splitlines()
    return report | {"rounds": json.loads(rounds[-1])["round"]}


def links(args: argparse.Namespace) -> None:
    corpus = args.out / "small/corpus"
    english.prepare(corpus, small_texts, SHAPE["vocab"])
    for sites in args.sites:
        means = []
        for codec in CODECS:
            reports = [simulate(corpus, codec, sites, args.mbit, seed) for seed in args.seeds]
            losses, first = [report["eval_loss"] for report in reports], reports[0]
            means.append(statistics.mean(losses))
            sent = sum(each["bytes_sent"] + each["bytes_received"] for each in first["workers"])
            print(
                f"{sites} sites, {codec}: {' '.join(f'{loss:.4f}' for loss in losses)}; "
                f"{first['rounds']} rounds in {first['virtual_seconds']:.0f} s, "
                f"{sent / 1e6:.1f} MB",
                flush=True,
            )
        print(f"{sites} sites: {means[1] / means[0] - 1:+.2%}", flush=True)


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
    studies = {"links": links, "fine-tune": fine_tune, "errors": errors}
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("study", choices=studies)
    parser.add_argument("--out", type=Path, required=True, help="a directory for data and state")
    parser.add_argument("--sites", type=int, nargs="+", default=[8, 2])
    parser.add_argument("--mbit", type=float, default=100)
    parser.add_argument("--seeds", type=int, nargs="+", default=[1, 2, 3])
    arguments = parser.parse_args()
    arguments.out = arguments.out.resolve()
    studies[arguments.study](arguments)
