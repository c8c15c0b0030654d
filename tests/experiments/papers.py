"""The experiments. Each asks the lab for its runs and returns a table, and some a plot."""

import itertools
import math
import statistics
from collections.abc import Callable
from typing import Any

from lab import Lab
from report import Panel, Report
from runs import Result, Run

SHORT = Run()
TINY = Run(size="tiny")
LONG = TINY.but(interval=500, pretrain_steps=24_000)
AVERAGING = {"sync.preset": "fedavg"}
LOW_MOMENTUM = {"outer.momentum": 0.5}
HIGH_BETA2 = {"train.optimizer.betas": [0.9, 0.999]}
COUPLED = {"train.optimizer.coupled_head": True}
FRAGMENTS = {"sync.fragments": 5, "sync.pattern": "balanced"}
ALONE, SYNCHRONOUS = "One worker", "Synchronous, 8 times the batch"
DILOCO, TUNED = "DiLoCo, the paper's settings", "DiLoCo, tuned"
PAPER_OUTER = "DiLoCo, the paper's outer step"
FRAGMENTED = "DiLoCo, tuned, 5 fragments"
SPECTRAL = "`spectral`, untuned"


def outer(lr: float, momentum: float) -> dict[str, float]:
    return {"outer.lr": lr, "outer.momentum": momentum}


def decay(weight_decay: float) -> dict[str, float]:
    return {"train.optimizer.weight_decay": weight_decay}


def sparsified(run: Run, outer_lr: float = 7) -> Run:
    return run.but({"sync.preset": "sparse", "outer.lr": outer_lr})


def spectral(run: Run) -> Run:
    return run.but({"sync.preset": "spectral"})


def baseline(run: Run, batch: int = 1) -> Run:
    """Plain AdamW for as many steps: the global model copies a single worker."""
    return run.but(AVERAGING | {"sync.up": "fp32"}, workers=1, batch=batch, shards="all")


def sweep(run: Run, *settings: tuple[dict[str, Any], list[float]]) -> list[Run]:
    """Returns the run with each set of keys, at each of its inner rates."""
    return [run.but(keys, lr=lr) for keys, rates in settings for lr in rates]


FAST_OUTER = outer(1.1, 0.85) | HIGH_BETA2
FAST_SMALL = SHORT.but(FAST_OUTER | decay(0.02), lr=0.003)
SWEEPS = {
    50: {
        ALONE: sweep(
            baseline(SHORT),
            ({}, [0.002, 0.004, 0.008]),
            (HIGH_BETA2, [0.004]),
            (HIGH_BETA2 | decay(0.05), [0.004]),
            (HIGH_BETA2 | decay(0.02), [0.004, 0.008]),
        ),
        SYNCHRONOUS: sweep(
            baseline(SHORT, 8),
            ({}, [0.004, 0.008, 0.016]),
            (decay(0.2), [0.008]),
            (HIGH_BETA2, [0.008]),
            (HIGH_BETA2 | decay(0.05), [0.008, 0.016]),
            (HIGH_BETA2 | decay(0.02), [0.008]),
        ),
        SPECTRAL: sweep(spectral(SHORT), ({}, [0.003, 0.005])),
        DILOCO: sweep(SHORT, ({}, [0.001, 0.002, 0.004])),
        TUNED: sweep(
            SHORT,
            (outer(1.0, 0.8), [0.002, 0.004]),
            (outer(1.0, 0.8) | HIGH_BETA2, [0.004]),
            (FAST_OUTER | decay(0.04), [0.003]),
            (FAST_OUTER | decay(0.02), [0.003]),
        ),
        FRAGMENTED: sweep(
            SHORT.but(FRAGMENTS),
            (FAST_OUTER | decay(0.04), [0.003]),
            (FAST_OUTER | decay(0.02), [0.003]),
        ),
    },
    500: {
        ALONE: sweep(
            baseline(LONG),
            ({}, [0.0005, 0.001, 0.002]),
            (HIGH_BETA2, [0.001, 0.002]),
            (HIGH_BETA2 | decay(0.02), [0.001, 0.002]),
            (HIGH_BETA2 | decay(0.01), [0.002]),
            (HIGH_BETA2 | decay(0.005), [0.004]),
        ),
        SYNCHRONOUS: sweep(
            baseline(LONG, 8),
            ({}, [0.002, 0.004, 0.008]),
            (HIGH_BETA2, [0.004]),
            (HIGH_BETA2 | decay(0.04), [0.004]),
            (HIGH_BETA2 | decay(0.02), [0.004, 0.008]),
        ),
        SPECTRAL: [spectral(LONG).but(lr=0.0015)],
        DILOCO: sweep(LONG, ({}, [0.00025, 0.0005, 0.001])),
        PAPER_OUTER: sweep(
            LONG, (HIGH_BETA2 | decay(0.02), [0.001]), (HIGH_BETA2 | decay(0.01), [0.002])
        ),
        TUNED: sweep(
            LONG,
            (outer(1.0, 0.7) | HIGH_BETA2, [0.001]),
            (FAST_OUTER | decay(0.01), [0.0007]),
            (outer(1.1, 0.88) | HIGH_BETA2 | decay(0.015), [0.001]),
        ),
        FRAGMENTED: sweep(
            LONG.but(FRAGMENTS),
            (outer(1.1, 0.8) | HIGH_BETA2 | decay(0.005), [0.0015]),
            (FAST_OUTER | decay(0.01), [0.001]),
            (outer(1.1, 0.88) | HIGH_BETA2 | decay(0.015), [0.001]),
        ),
    },
}
MUON = {"train.optimizer.name": "muon"}
MUON_SWEEPS = {
    50: sweep(spectral(SHORT), (MUON, [0.003, 0.005])),
    500: sweep(spectral(LONG), (MUON, [0.002])),
}
SEEDS = (1, 2, 3)
# The arms of the paper's protocol, with the perplexities of its Table 2.
PROTOCOL = {ALONE: "16.23", SYNCHRONOUS: "15.30", PAPER_OUTER: "15.02", SPECTRAL: ""}
TRAFFIC = "MB per worker, up / down"


def tuned(lab: Lab, method: str = DILOCO, interval: int = 50) -> Run:
    """Only the preset's rate is chosen on another text than the one that is reported."""
    if method == SPECTRAL:
        return lab.select(SWEEPS[interval][method])
    return min(SWEEPS[interval][method], key=lab.loss)


def curves(lab: Lab, title: str, runs: dict[str, Run]) -> Panel:
    lines: dict[str, list[tuple[float, float]]] = {
        label: [(number * run.interval, loss) for number, loss in lab.result(run).curve]
        for label, run in runs.items()
    }
    return Panel(title, lines)


def mean_and_spread(values: list[float], digits: int) -> str:
    spread = statistics.stdev(values) if len(values) > 1 else 0
    mean = f"{statistics.mean(values):.{digits}f}"
    return f"{mean} \N{PLUS-MINUS SIGN} {spread:.{digits}f}" if spread else mean


def traffic(result: Result) -> str:
    return f"{result.sent / 1e6:.2f} / {result.received / 1e6:.2f}"


def against_first(lab: Lab, runs: dict[str, Run]) -> Report:
    first = lab.loss(next(iter(runs.values())))
    rows: list[list[object]] = []
    for label, run in runs.items():
        result = lab.result(run)
        change = f"{result.loss / first - 1:+.2%}" if rows else ""
        rows.append([label, str(run.lr), result.loss, change, traffic(result)])
    header = ["Setting", "Inner rate", "Loss", "Change", TRAFFIC]
    return Report(header, rows, [])


def seed_losses(lab: Lab, method: str, interval: int) -> list[float]:
    run = tuned(lab, method, interval)
    return [lab.loss(run.but(seed=seed)) for seed in SEEDS]


def above(lab: Lab, method: str, baseline: str, interval: int) -> list[float]:
    """Returns the relative difference in loss for each seed."""
    own, other = (seed_losses(lab, name, interval) for name in (method, baseline))
    return [loss / reference - 1 for loss, reference in zip(own, other, strict=True)]


def recovered(lab: Lab, method: str, interval: int) -> str:
    """Returns G, the share of the gap from one worker to synchronous training."""
    losses = (seed_losses(lab, name, interval) for name in (method, ALONE, SYNCHRONOUS))
    shares = [(alone - loss) / (alone - best) for loss, alone, best in zip(*losses, strict=True)]
    return mean_and_spread(shares, 2)


def main_table(lab: Lab) -> Report:
    runs = {method: tuned(lab, method) for method in SWEEPS[50]}
    rows: list[list[object]] = [
        [method, mean_and_spread(seed_losses(lab, method, 50), 3), recovered(lab, method, 50)]
        for method in runs
    ]
    return Report(["Method", "Loss", "G"], rows, [curves(lab, "H = 50, small model", runs)])


def protocol(lab: Lab) -> Report:
    """The paper's main experiment, in which every arm has AdamW with the same betas."""
    rows: list[list[object]] = []
    for method, published in PROTOCOL.items():
        losses, gaps = seed_losses(lab, method, 500), above(lab, method, SYNCHRONOUS, 500)
        gap = f"{statistics.mean(gaps):+.1%} ({min(gaps):+.1%} to {max(gaps):+.1%})"
        perplexity = f"{math.exp(statistics.mean(losses)):.2f}"
        shown = "" if method == SYNCHRONOUS else gap
        rows.append([method, mean_and_spread(losses, 3), shown, perplexity, published])
    header = ["Method", "Loss", "Above synchronous", "Perplexity", "Perplexity in the paper"]
    runs = {method: tuned(lab, method, 500) for method in PROTOCOL}
    return Report(header, rows, [curves(lab, "H = 500, tiny model", runs)])


def muon(lab: Lab) -> Report:
    """Compares the inner optimisers under `spectral`, against AdamW's baselines.

    Synchronous Muon has one seed, and the settings that were tuned for AdamW.
    """
    rows = []
    for interval, seeds in ((50, SEEDS), (500, SEEDS[:1])):
        bounds = [tuned(lab, method, interval) for method in (ALONE, SYNCHRONOUS)]
        alone, best = ([lab.loss(run.but(seed=s)) for s in seeds] for run in bounds)
        synchronous = bounds[1].but(MUON)
        chosen = lab.select(MUON_SWEEPS[interval])
        for name, run, own_seeds in (
            ("`spectral`, AdamW", tuned(lab, SPECTRAL, interval), seeds),
            ("`spectral`, Muon", chosen, seeds),
            ("Synchronous Muon", synchronous, seeds[:1]),
        ):
            own = [lab.loss(run.but(seed=s)) for s in own_seeds]
            shares = [(a - loss) / (a - b) for loss, a, b in zip(own, alone, best, strict=False)]
            against_muon = (alone[0] - own[0]) / (alone[0] - lab.loss(synchronous))
            figures = [mean_and_spread(own, 3), mean_and_spread(shares, 2), f"{against_muon:.2f}"]
            rows.append([interval, name, str(run.lr), *figures])
    header = ["H", "Method", "Inner rate", "Loss", "G", "G against synchronous Muon"]
    return Report(header, rows, [])


def untuned(lab: Lab) -> Report:
    """Compares the preset with `diloco` at the momentum that `dilococtl plan` recommends."""
    brief = TINY.but(rounds=32)
    cases = {
        "8 workers, 32 outer steps": brief,
        "The same from a random start": brief.but(pretrain_steps=0),
        "2 workers, 32 outer steps": brief.but(workers=2),
        "2 workers, 128 outer steps": TINY.but(workers=2),
        "32 workers, 32 outer steps, H = 30": brief.but(workers=32, interval=30, shards="all"),
    }
    rows: list[list[object]] = []
    for label, run in cases.items():
        before, after = lab.loss(run.but(LOW_MOMENTUM)), lab.loss(spectral(run))
        rows.append([label, before, after, f"{after / before - 1:+.2%}"])
    return Report(["Run", "`diloco`", "`spectral`", "Change"], rows, [])


def spectral_variants(lab: Lab) -> Report:
    brief, whole = spectral(TINY.but(rounds=32)), spectral(TINY)
    streamed = brief.but(FRAGMENTS | {"sync.overlap": 2})
    cases = {
        "`sync.up: int8`": (brief, brief.but({"sync.up": "int8"})),
        "`sync.up: e3m0`": (brief, brief.but({"sync.up": "e3m0"})),
        "5 fragments, overlap 2": (brief, streamed),
        "The same with `sync.mix: 0.5`": (brief, streamed.but({"sync.mix": 0.5})),
        "`sync.flatten: false`": (brief, brief.but({"sync.flatten": False})),
        "One kind of text on each worker": (whole, whole.but(shards="kind")),
    }
    rows: list[list[object]] = []
    for label, (plain, varied) in cases.items():
        before, after = lab.loss(plain), lab.loss(varied)
        rows.append([label, plain.rounds, before, after, f"{after / before - 1:+.2%}"])
    return Report(["Variant", "Outer steps", "Preset", "Variant's loss", "Change"], rows, [])


def variant(run: Run) -> str:
    """Names the optimiser settings that differ from the defaults."""
    parts = []
    if "outer.momentum" in run.keys:
        parts.append(f"outer {run.keys['outer.lr']} / {run.keys['outer.momentum']}")
    if betas := run.keys.get("train.optimizer.betas"):
        parts.append(f"beta2 {betas[1]}")
    if weight_decay := run.keys.get("train.optimizer.weight_decay"):
        parts.append(f"decay {weight_decay}")
    if COUPLED.items() <= run.keys.items():
        parts.append("`coupled_head`")
    return ", ".join(parts) or "defaults"


def workers(lab: Lab) -> Report:
    published = {1: "16.23", 2: "", 4: "15.23", 8: "15.08"}
    runs = {
        "Small model": tuned(lab),
        "Tiny model": TINY.but(lr=0.002),
        "Tiny model, momentum 0.5": TINY.but(LOW_MOMENTUM),
    }
    rows: list[list[object]] = [
        [count, *(lab.loss(run.but(workers=count)) for run in runs.values()), perplexity]
        for count, perplexity in published.items()
    ]
    return Report(["Workers", *runs, "Perplexity in the paper"], rows, [])


def shards(lab: Lab) -> Report:
    small, tiny = FAST_SMALL, TINY.but(lr=0.002)
    untied = tiny.but({"model.tied": False}, pretrain_steps=0)
    cases = [("Small", tuned(lab), "half"), ("Small", tuned(lab), "kind")]
    for model, run in {"Small": small, "Tiny": tiny, "Tiny, untied": untied}.items():
        cases += [(model, run, "kind"), (model, run.but(COUPLED), "kind")]
    labels = {"half": "Half mixed", "kind": "One kind each"}
    rows = []
    for model, iid, split in cases:
        before, after = lab.loss(iid), lab.loss(iid.but(shards=split))
        change = f"{after / before - 1:+.2%}"
        rows.append([model, labels[split], variant(iid), before, after, change])
    runs = {
        "iid": small,
        "Non-iid": small.but(shards="kind"),
        "Non-iid, coupled_head": small.but(COUPLED, shards="kind"),
    }
    panel = curves(lab, "Different text on each worker", runs)
    return Report(["Model", "Shards", "Settings", "iid", "Non-iid", "Change"], rows, [panel])


def precision(lab: Lab) -> Report:
    runs = {"fp32": tuned(lab).but({"sync.up": "fp32"}), "fp16": tuned(lab)}
    return against_first(lab, runs)


def pools() -> dict[str, Run]:
    constant = TINY.but(workers=6, lr=0.002)
    changing = constant.but({"train.tokens": constant.tokens}, workers=8)
    halfway = ",".join(f"w{number}@{constant.rounds // 2 + 1}" for number in range(5, 9))
    return {
        "6 workers": constant,
        "4, then 8": changing.but({"join.wait_for": 4}, flags={"join": halfway}),
        "8, then 4": changing.but(flags={"leave": halfway}),
    }


def pool(lab: Lab) -> Report:
    return against_first(lab, pools())


def dropped(lab: Lab) -> Report:
    runs = {f"{share:.0%}": tuned(lab).but(flags={"drop": share}) for share in (0, 0.1, 0.5)}
    return against_first(lab, runs)


def momentum(lab: Lab) -> Report:
    columns = [ALONE, "Momentum 0.5", "Momentum 0.9", "0.9 with warm-up", "Averaging"]
    cases = [(32, 2, False), (32, 2, True), (32, 8, False), (32, 8, True)]
    cases += [(128, 2, True), (128, 8, False), (128, 8, True)]
    rows = []
    for rounds, count, pretrained in cases:
        run = TINY.but(workers=count, rounds=rounds, pretrain_steps=Run.pretrain_steps * pretrained)
        runs = [baseline(run), run.but(LOW_MOMENTUM), run]
        if rounds < Run.rounds:
            runs += [run.but({"outer.schedule.warmup_rounds": 8}), run.but(AVERAGING)]
        losses = [*map(lab.loss, runs), *[""] * (len(columns) - len(runs))]
        rows.append([rounds, count, "pretrained" if pretrained else "random", *losses])
    return Report(["Outer steps", "Workers", "Start", *columns], rows, [])


def sparse(lab: Lab) -> Report:
    cases = [tuned(lab).but(seed=seed) for seed in SEEDS]
    cases += [TINY.but(lr=0.002), TINY.but(lr=0.002, interval=30, workers=32, shards="all")]
    cases.append(TINY.but(batch=16, interval=15))
    rows = []
    for run in cases:
        dense, result = lab.loss(run), lab.result(sparsified(run))
        case = [run.size, run.batch_tokens, run.workers, run.interval, run.seed]
        change = f"{result.loss / dense - 1:+.2%}"
        rows.append([*case, dense, result.loss, change, traffic(result)])
    header = ["Model", "Batch", "Workers", "H", "Seed", "`diloco`", "`sparse`", "Change", TRAFFIC]
    return Report(header, rows, [])


def sparse_rate(lab: Lab) -> Report:
    rows: list[list[object]] = []
    for rounds, count in itertools.product((32, 128), (2, 8)):
        run = TINY.but(rounds=rounds, workers=count)
        runs = {f"Outer rate {rate}": sparsified(run, rate) for rate in (3, 7)}
        rows.append([rounds, count, *map(lab.loss, runs.values())])
    return Report(["Outer steps", "Workers", *runs], rows, [])


Experiments = dict[str, Callable[[Lab], Report]]
CLAIMS: Experiments = {
    "protocol": protocol,
    "main": main_table,
    "workers": workers,
    "shards": shards,
    "precision": precision,
    "pool": pool,
    "dropped": dropped,
}
SETTINGS: Experiments = {
    "untuned": untuned,
    "spectral": spectral_variants,
    "muon": muon,
    "momentum": momentum,
    "sparse": sparse,
    "sparse-rate": sparse_rate,
}
EXPERIMENTS = CLAIMS | SETTINGS
