#!/usr/bin/env python3
"""Measures how much sooner several sites reach a loss than one tuned site alone.

X is the lone site's time to a run's loss, over the run's own time. Every arm gets the time in which
one site reads six tokens a parameter. scaled.py has the model of time.
"""

import argparse
import dataclasses
import functools
import math
import statistics
from collections.abc import Callable, Iterator
from pathlib import Path

import daemons
import scaled
from daemons import Json
from report import Panel, Report
from scaled import Results, Toy

PUBLISHED = Path(__file__).with_suffix(".jsonl")
SMALL, LARGER = scaled.WIDTHS
TOKENS_A_PARAMETER = 6
SECONDS = TOKENS_A_PARAMETER * scaled.SECONDS_A_TOKEN_A_PARAMETER
SEQUENCE = 128
SEEDS = (2, 3, 4)  # Settings are chosen with seed 1, on another text.
SITES, LINKS = (2, 4, 8), (25, 100, 500)
# The lone site's runs, as multiples of SECONDS.
LENGTHS = {SMALL: (0.125, 0.25, 0.5, 1, 2, 4), LARGER: (1.25, 3)}
INT4_BYTES = 0.53
GAIN = 0.999  # A trial is better if its loss is below this share of the best one.
Point = tuple[int, ...]  # A setting in a grid, with the first trial at the origin.


@dataclasses.dataclass(frozen=True)
class Outcome:
    losses: list[float]  # By seed.
    seconds: float
    trials: int = 0


def optimizer(name: str, rate: float, weight_decay: float, warmup: int) -> Json:
    """Rivals decay linearly to zero, which suits them better than `wsd`."""
    settings = {"name": name, "lr": round(rate, 5), "weight_decay": round(weight_decay, 4)}
    schedule = {"shape": "linear", "min_lr": 0, "warmup_tokens": warmup}
    return {"train": {"optimizer": settings, "schedule": schedule}}


def one_process(
    parameters: int, tokens: int, batch: int, rate: float, decay: float, warmup: float = 0.05
) -> Toy:
    exact = daemons.merged(daemons.ONE_PROCESS, {"sync": {"interval": 500}})
    change = exact | optimizer("muon", rate, decay, int(tokens * warmup))
    return Toy(parameters, tokens, flags={"batch-tokens": batch}, change=change)


def ring_seconds(sites: int, mbit: int, bytes_a_value: float) -> float:
    return 2 * (sites - 1) / sites * bytes_a_value * 8e9 / (mbit * 1e6)


def neighbours(point: Point) -> Iterator[Point]:
    for axis in range(len(point)):
        for step in (-1, 1):
            yield (*point[:axis], point[axis] + step, *point[axis + 1 :])


class Study:
    def __init__(self, results: Results) -> None:
        self._results = results
        self.alone = functools.cache(self._alone)

    def _seeds(self, toy: Toy) -> list[Json]:
        return [self._results.of(dataclasses.replace(toy, seed=s, text="valid")) for s in SEEDS]

    def _tuned(
        self, trial: Callable[..., Toy], axes: int, charge: Callable[[Toy], float]
    ) -> Outcome:
        """Walks the grid until no neighbour is better. `charge` computes a run's time."""
        tried: dict[str, float] = {}

        def loss(point: Point) -> float:
            toy = trial(*point)
            return tried.setdefault(repr(toy), self._results.of(toy)["loss"])

        best = (0,) * axes
        while better := next((p for p in neighbours(best) if loss(p) < GAIN * loss(best)), None):
            best = better
        toy = trial(*best)
        return Outcome([run["loss"] for run in self._seeds(toy)], charge(toy), len(tried))

    def _alone(self, parameters: int, length: float) -> Outcome:
        tokens = round(length * TOKENS_A_PARAMETER * parameters)

        def trial(batch: int, rate: int, decay: int = 0, warmup: int = 0) -> Toy:
            sequences = max(1, round(2 ** (batch + math.floor(math.log2(tokens / 200_000)))))
            first = 0.012 if parameters == SMALL else 0.008
            return one_process(
                parameters,
                tokens,
                sequences * SEQUENCE,
                first * 1.6**rate,
                0.03 * 3**decay,
                min(0.5, 0.05 * 3**warmup),
            )

        return self._tuned(trial, 4 if parameters == SMALL else 2, lambda _: length * SECONDS)

    def synchronous(self, sites: int, mbit: int, bytes_a_value: float) -> Outcome:
        """One process takes the whole batch, and is charged a ring all-reduce for each step."""
        ring = ring_seconds(sites, mbit, bytes_a_value)
        sequence = scaled.seconds_to_train(SEQUENCE, SMALL)

        def trial(batch: int, rate: int, decay: int) -> Toy:
            each = max(1, round(1.6**batch * max(1, 0.6 * ring / sequence)))
            steps, tokens = int(SECONDS / (each * sequence + ring)), sites * each * SEQUENCE
            return one_process(SMALL, steps * tokens, tokens, 0.035 * 1.6**rate, 0.1 * 3**decay)

        def charge(toy: Toy) -> float:
            steps: float = toy.tokens / toy.flags["batch-tokens"]
            return scaled.seconds_to_train(toy.tokens / sites, SMALL) + steps * ring

        return self._tuned(trial, 3, charge)

    def papers(self, sites: int, mbit: int) -> Outcome:
        """AdamW with blocking syncs in fp16, charged a ring all-reduce for each round."""
        batch, ring = 2 * SEQUENCE, ring_seconds(sites, mbit, 2)
        step = scaled.seconds_to_train(batch, SMALL)

        def trial(interval: int, momentum: int, rate: int) -> Toy:
            steps = round({25: 80, 100: 40, 500: 20}[mbit] * 2**interval)
            tokens = int(SECONDS / (steps * step + ring)) * steps * batch * sites
            sync = {"preset": "diloco", "transfer": "plain", "interval": steps, "overlap": 0}
            outer = {"lr": 0.7, "momentum": round(max(0, 1 - 0.4 * 0.5**momentum), 3)}
            change = optimizer("adamw", 0.008 * 2**rate, 0.03, tokens // 4)
            change["train"]["optimizer"]["betas"] = "auto"
            change |= {"sync": sync | {"steps": "equal"}, "outer": outer}
            return Toy(SMALL, tokens, sites, flags={"batch-tokens": batch}, change=change)

        def charge(toy: Toy) -> float:
            steps = toy.tokens / sites / batch
            return float(steps * (step + ring / toy.change["sync"]["interval"]))

        return self._tuned(trial, 3, charge)

    def ours(self, sites: int, mbit: int | None, bits: int = 4, parameters: int = SMALL) -> Outcome:
        tokens = sites * TOKENS_A_PARAMETER * parameters
        runs = self._seeds(Toy(parameters, tokens, sites, mbit, {"bits": bits}))
        seconds = statistics.mean(run["seconds"] for run in runs)
        return Outcome([run["loss"] for run in runs], seconds)

    def speed_ups(self, outcome: Outcome, parameters: int = SMALL) -> list[float]:
        """Returns X for each seed. The lone site's mean loss is linear in log time between its
        runs, and beyond the first and the last."""
        curve = [self.alone(parameters, length) for length in LENGTHS[parameters]]
        points = [(math.log(run.seconds), statistics.mean(run.losses)) for run in curve]
        found = []
        for loss in outcome.losses:
            end = next((i for i in range(1, len(points)) if loss >= points[i][1]), -1)
            (x0, y0), (x1, y1) = points[end - 1], points[end]
            found.append(math.exp(x0 + (x1 - x0) * (loss - y0) / (y1 - y0)) / outcome.seconds)
        return found

    def arms(self) -> dict[str, Callable[[int, int], Outcome]]:
        return {
            "Ours, the file of `config init`": self.ours,
            "Ours, with `--bits 2`": lambda sites, mbit: self.ours(sites, mbit, 2),
            "The papers' DiLoCo, tuned": self.papers,
            "Synchronous in bf16, tuned": lambda sites, mbit: self.synchronous(sites, mbit, 2),
            "Synchronous in 4 bits, tuned": lambda *cell: self.synchronous(*cell, INT4_BYTES),
        }

    def headline(self) -> Report:
        rows: list[list[object]] = []
        panels = [
            Panel(f"{mbit} Mbit/s", {}, "Sites", True, "Times as fast as one site")
            for mbit in LINKS
        ]
        for name, arm in self.arms().items():
            rows.append([name])
            for mbit, panel in zip(LINKS, panels, strict=True):
                means = [statistics.mean(self.speed_ups(arm(sites, mbit))) for sites in SITES]
                rows[-1].append(" / ".join(f"{x:.1f}" for x in means))
                panel.lines[name.replace("`", "")] = list(zip(SITES, means, strict=True))
        for panel in panels:
            panel.lines["One tuned site"] = [(sites, 1) for sites in SITES]
        header = [f"X with 2 / 4 / 8 sites at {mbit} Mbit/s" for mbit in LINKS]
        return Report(["Method", *header], rows, panels)

    def details(self, parameters: int) -> Report:
        def row(name: str, sites: int, mbit: object, outcome: Outcome) -> list[object]:
            xs, loss = self.speed_ups(outcome, parameters), statistics.mean(outcome.losses)
            x = f"{statistics.mean(xs):.2f} ({min(xs):.2f} to {max(xs):.2f})" if mbit else ""
            return [name, sites, mbit, f"{outcome.seconds:,.0f}", loss, x, outcome.trials or ""]

        rows = [
            row("One site, tuned", 1, "", self.alone(parameters, n)) for n in LENGTHS[parameters]
        ]
        if parameters == SMALL:
            cells = [(sites, mbit) for mbit in LINKS for sites in SITES]
            rows += [row(name, *at, arm(*at)) for name, arm in self.arms().items() for at in cells]
            rows.append(row(next(iter(self.arms())), 8, "Unlimited", self.ours(8, None)))
        else:
            name = next(iter(self.arms()))
            rows += [row(name, n, 100, self.ours(n, 100, 4, parameters)) for n in (2, 8)]
        return Report(["Method", "Sites", "Mbit/s", "Seconds", "Loss", "X", "Trials"], rows, [])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, help="train what has no result, with data in here")
    parser.add_argument("--parameters", type=int, nargs="+", default=[SMALL, LARGER])
    arguments = parser.parse_args()
    study = Study(Results(PUBLISHED, arguments.out))
    for parameters in arguments.parameters:
        print(study.details(parameters).table())


if __name__ == "__main__":
    main()
