#!/usr/bin/env python3
"""Pretrains 1.05 M parameters on English, to compare DiLoCo with synchronous training."""

import dataclasses

import daemons
import english
from daemons import Json, Run
from report import Panel, Report
from study import Study, rate_of

VOCAB = 2048
CURVE_POINTS = 16
KILLS = 4  # Three workers and the coordinator.


@dataclasses.dataclass(frozen=True)
class Trial:
    rate: float | None
    change: Json
    faults: bool = False


@dataclasses.dataclass(frozen=True)
class Arm:
    title: str
    workers: int
    interval: int | None  # With one worker, it only spaces the evaluations.
    trials: list[Trial]  # Each is a whole run, and the best one stands for the arm.


def synchronous(optimizer: str, rate: float, weight_decay: float | None = None) -> Trial:
    """A given weight decay comes with a linear decay of the rate to zero."""
    train: Json = {"optimizer": {"name": optimizer}}
    if weight_decay:
        train["optimizer"]["weight_decay"] = weight_decay
        train["schedule"] = {"shape": "linear", "min_lr": 0}
    return Trial(rate, daemons.ONE_PROCESS | {"train": train})


NO_FADE = {"outer": {"schedule": {"fade_momentum": False}}}
# At rate 0.008, this decay renews the weights 1.3 times in the run. `config init` aims at 5.
LESS_DECAY = {"train": {"optimizer": {"weight_decay": 0.0065}}}
BASELINE, EIGHT, DEFAULT = "sync-muon", "eight", "default"
ARMS = {
    BASELINE: Arm(
        "Synchronous Muon", 1, 325, [synchronous("muon", 0.008), synchronous("muon", 0.008, 0.03)]
    ),
    "sync-adamw": Arm("Synchronous AdamW", 1, 325, [synchronous("adamw", 0.002)]),
    DEFAULT: Arm("8 workers, untuned", 8, None, [Trial(None, {})]),
    # Updates alone are 500 times smaller from 67 steps on. Downloads of the model after a kill,
    # calls and heartbeats count too.
    EIGHT: Arm(
        "8 workers",
        8,
        100,
        [Trial(0.004, NO_FADE, faults=True), Trial(0.008, LESS_DECAY, faults=True)],
    ),
    "two": Arm("2 workers", 2, 25, [Trial(0.002, {"sync": {"overlap": "50%"}} | NO_FADE)]),
}
TITLES = {name: arm.title for name, arm in ARMS.items()}


def texts() -> english.Texts:
    entries = english.documents(english.GCIDE, english.WORDNET)
    return {
        "train": entries[6000:],
        "valid": entries[:3000],
        "curve": entries[:400],
        "select": entries[3000:6000],
    }


def loss_of(record: Json) -> float:
    return float(record["losses"]["valid"])


def trials_of(records: list[Json], arm: str, seed: int = 1) -> list[Json]:
    return [r for r in records if r["run"]["arm"] == arm and r["run"]["seed"] == seed]


def best_of_each_arm(records: list[Json]) -> dict[str, Json]:
    """Leaves out the arms that have no result yet."""
    return {arm: min(found, key=loss_of) for arm in ARMS if (found := trials_of(records, arm))}


def traffic(record: Json) -> tuple[int, int, int]:
    """Returns a run's syncs, a worker's bytes in both directions, and how many times fewer they are
    than fp32 gradients sent and received at every step. The synchronous figures are computed."""
    workers, train = record["run"]["workers"], record["settings"]["train"]
    steps = train["tokens"] // train["batch_tokens"] // workers
    gradients = 2 * 4 * record["parameters"] * steps
    if workers == 1:
        return steps, gradients, 1
    counted = (record["up"] + record["down"]) // workers
    return record["rounds"], counted, gradients // counted


def gap(record: Json, records: list[Json]) -> str:
    """Compares a loss with the baseline's best run of the same seed, if there is one."""
    baselines = trials_of(records, BASELINE, record["run"]["seed"])
    return f"{loss_of(record) / min(map(loss_of, baselines)) - 1:+.1%}" if baselines else ""


def schedule_of(record: Json) -> str:
    schedule = record["settings"]["train"]["schedule"]
    return f"{schedule['shape']} to {schedule['min_lr']:g}"


class Headline(Study):
    name = "headline"
    arms = list(ARMS)
    steps = 5200
    batch_tokens = 4096  # Of all workers together.
    seq_len = 64
    held_out_tokens = 245_760

    def prepare(self) -> None:
        english.prepare(self.corpus, texts, VOCAB)

    def run(self, name: str, trial: Trial) -> Run:
        arm = ARMS[name]
        rounds = self.steps // (arm.interval or 1)
        kills = [1 + rounds * (kill + 1) // (KILLS + 1) for kill in range(KILLS)]
        return Run(
            name,
            workers=arm.workers,
            steps=self.steps,
            batch_tokens=self.batch_tokens // arm.workers,
            seq_len=self.seq_len,
            interval=arm.interval,
            change=trial.change,
            held_out={"valid": self.held_out_tokens},
            # The default keeps its file, which has no validation.
            curve_points=CURVE_POINTS if arm.interval else 0,
            curve_tokens=self.held_out_tokens // 8,
            rate=trial.rate,
            kills=kills if trial.faults else [],
            monitored=trial.faults,
        )

    def complete(self, arm: str, seed: int, rate: float | None) -> None:
        if rate and arm == DEFAULT:
            raise SystemExit("this arm keeps the rate of `config init`; choose others with --only")
        trials = [self.run(arm, trial) for trial in ARMS[arm].trials]
        best = min(trials, key=lambda run: loss_of(self.result(run)))
        self.result(dataclasses.replace(best, rate=rate or best.rate, seed=seed))

    def reports(self, records: list[Json]) -> list[Report]:
        header = ["Arm", "Inner rate", "Weight decay", "Schedule", "Loss", "Above synchronous"]
        header += ["Syncs", "MB per worker", "Seed", "Kills", "Starts", "Release"]
        rows = []
        for record in records:
            run, optimizer = record["run"], record["settings"]["train"]["optimizer"]
            syncs, count, _ = traffic(record)
            rows.append(
                [TITLES[run["arm"]], rate_of(record), f"{optimizer['weight_decay']:g}"]
                + [schedule_of(record), loss_of(record), gap(record, records), syncs]
                + [f"{count / 1e6:,.0f}", run["seed"], len(record["killed"]), record["starts"]]
                + [record["build"]]
            )
        lines = {
            f"{TITLES[arm]}: {traffic(record)[1] / 1e6:,.0f} MB": record["curve"]
            for arm, record in best_of_each_arm(records).items()
            if record["curve"]
        }
        panel = Panel(f"Pretraining {records[0]['parameters']:,} parameters", lines, "Tokens")
        return [Report(header, rows, [panel])]


if __name__ == "__main__":
    Headline.main(__doc__)
