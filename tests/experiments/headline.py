#!/usr/bin/env python3
"""Pretrains 1.05 M parameters on English, to compare DiLoCo with synchronous training."""

import dataclasses
from collections.abc import Callable

import daemons
import english
from daemons import Json, Run
from report import Panel, Report
from study import Study, label_of, rate_of

VOCAB = 2048
CURVE_POINTS = 16
KILLS = 4  # Three workers and the coordinator.


@dataclasses.dataclass(frozen=True)
class Arm:
    workers: int
    batch: int  # A worker's, in eighths of the global batch.
    interval: int  # With one worker, it only spaces the evaluations.
    first_rate: float
    change: Json
    # A search takes at least three trials, so no baseline gets fewer than our eight workers.
    most_trials: int = 5


ADAMW = {"train": {"optimizer": {"name": "adamw"}}}
MUON = {"train": {"optimizer": {"name": "muon"}}}
PAPERS = {"sync": {"preset": "diloco", "transfer": "plain", "overlap": 0}}
SYNCHRONOUS, ALONE, EIGHT = ("sync-adamw", "sync-muon"), "alone", "default-8"
ARMS = {
    "sync-adamw": Arm(1, 8, 325, 0.004, daemons.ONE_PROCESS | ADAMW),
    "sync-muon": Arm(1, 8, 325, 0.004, daemons.ONE_PROCESS | MUON),
    # A trial's rounds of four steps may not bear momentum 0.9, so gap.py chooses this rate.
    "diloco-8": Arm(8, 1, 30, 0.001, PAPERS | ADAMW, most_trials=0),
    # On a fast link, `interval: auto` stays at 25. A trial's rounds would have three steps, so
    # this arm keeps the rate of `config init`.
    "default-2": Arm(2, 4, 25, 0.002, {"sync": {"overlap": "50%"}}, most_trials=0),
    # Updates alone are 500 times smaller from 67 steps on. Downloads of the model after a kill,
    # calls and heartbeats count too.
    EIGHT: Arm(8, 1, 100, 0.002, {}, most_trials=3),
    ALONE: Arm(1, 1, 325, 0.002, daemons.ONE_PROCESS),
}
# The keys identify recorded runs. No arm has all the settings of `config init`.
TITLES = {
    "sync-adamw": "Synchronous AdamW",
    "sync-muon": "Synchronous Muon",
    "diloco-8": "diloco preset, 8 workers",
    "default-2": "spectral preset, 2 workers",
    EIGHT: "spectral preset, 8 workers",
    ALONE: "One worker, 1/8 of the tokens",
}


def texts() -> english.Texts:
    entries = english.documents(english.GCIDE, english.WORDNET)
    return {
        "train": entries[6000:],
        "valid": entries[:3000],
        "curve": entries[:400],
        "select": entries[3000:6000],
    }


def choose_rate(loss: Callable[[float], float], first: float, trials: int) -> float:
    """Doubles or halves the best rate until it lies between two worse ones, or trials run out."""
    if not trials:
        return first
    losses = {first: loss(first)}
    while True:
        best = min(losses, key=losses.__getitem__)
        untried = [rate for rate in (2 * best, best / 2) if rate not in losses]
        if not untried or len(losses) == trials:
            return best
        losses[untried[0]] = loss(untried[0])


def traffic(record: Json) -> tuple[int, int, str]:
    """Returns a run's syncs, a worker's bytes in both directions, and how many times fewer they are
    than fp32 gradients sent and received at every step. The synchronous figures are computed."""
    run = record["run"]
    gradients = 2 * 4 * record["parameters"] * run["steps"]
    if run["arm"] in SYNCHRONOUS:
        return run["steps"], gradients, "1"
    if run["arm"] == ALONE:
        return 0, 0, ""
    counted = (record["up"] + record["down"]) // run["workers"]
    return record["rounds"], counted, str(gradients // counted)


def gap(record: Json, finals: list[Json]) -> str:
    """Compares a loss with the better synchronous run of its seed, once both have ended."""
    seed = record["run"]["seed"]
    others = [r for r in finals if r["run"]["arm"] in SYNCHRONOUS and r["run"]["seed"] == seed]
    if {other["run"]["arm"] for other in others} != set(SYNCHRONOUS):
        return ""
    return f"{record['losses']['valid'] / min(r['losses']['valid'] for r in others) - 1:+.1%}"


def trial_report(trials: list[Json]) -> Report:
    rows: list[list[object]] = []
    for arm in ARMS:
        losses = {r["run"]["rate"]: r["losses"]["select"] for r in trials if r["run"]["arm"] == arm}
        if losses:
            best = min(losses, key=losses.__getitem__)
            tried = ", ".join(f"{rate:g}: {loss:.3f}" for rate, loss in sorted(losses.items()))
            rows.append([TITLES[arm], tried, "no" if min(losses) < best < max(losses) else "yes"])
    return Report(["Arm", "Loss of the trial at each rate", "Best at an edge"], rows, [])


class Headline(Study):
    name = "headline"
    arms = list(ARMS)
    steps = 5200
    batch_tokens = 512  # An eighth of the global batch.
    seq_len = 64
    held_out_tokens = 245_760
    trial_steps = 650

    def prepare(self) -> None:
        english.prepare(self.corpus, texts, VOCAB)

    def run(self, name: str) -> Run:
        arm = ARMS[name]
        rounds = self.steps // arm.interval
        kills = [1 + rounds * (kill + 1) // (KILLS + 1) for kill in range(KILLS)]
        return Run(
            name,
            workers=arm.workers,
            steps=self.steps,
            batch_tokens=arm.batch * self.batch_tokens,
            seq_len=self.seq_len,
            interval=arm.interval,
            change=arm.change,
            held_out={"valid": self.held_out_tokens},
            curve_points=CURVE_POINTS,
            curve_tokens=self.held_out_tokens // 8,
            kills=kills if name == EIGHT else [],
            monitored=name == EIGHT,
        )

    def trial(self, run: Run, rate: float) -> Run:
        """Shortens the rounds and keeps their number, on which the outer step's gain depends."""
        return dataclasses.replace(
            run,
            steps=self.trial_steps,
            interval=max(2, round(run.interval * self.trial_steps / run.steps)),
            # An automatic overlap would cover far more of these short rounds.
            change=daemons.merged({"sync": {"overlap": 0}}, run.change),
            held_out={"select": self.held_out_tokens // 2},
            curve_points=0,
            rate=rate,
            kills=[],
            monitored=False,
        )

    def most_trials(self, arm: str) -> int:
        return ARMS[arm].most_trials

    def complete(self, arm: str, seed: int, rate: float | None) -> None:
        run = self.run(arm)
        rate = rate or choose_rate(
            lambda tried: self.result(self.trial(run, tried))["losses"]["select"],
            ARMS[arm].first_rate,
            self.most_trials(arm),
        )
        self.result(dataclasses.replace(run, rate=rate, seed=seed))

    def reports(self, records: list[Json]) -> list[Report]:
        header = ["Arm", "Loss", "Above synchronous", "Tokens", "Syncs", "MB per worker"]
        header += ["Times fewer bytes", "Inner rate", "Seed", "Kills", "Starts"]
        finals = [record for record in records if "valid" in record["losses"]]
        rows, lines = [], {}
        for record in finals:
            run, loss = record["run"], record["losses"]["valid"]
            syncs, count, saving = traffic(record)
            rows.append(
                [TITLES[run["arm"]], loss, gap(record, finals)]
                + [f"{record['tokens']:,}", syncs, f"{count / 1e6:,.0f}", saving, rate_of(record)]
                + [run["seed"], len(record["killed"]), record["starts"]]
            )
            lines[f"{label_of(record, finals, TITLES)}: {count / 1e6:,.0f} MB"] = record["curve"]
        panel = Panel(f"Pretraining {records[0]['parameters']:,} parameters", lines, "Tokens")
        trials = [record for record in records if "select" in record["losses"]]
        return [Report(header, rows, [panel]), trial_report(trials)]


if __name__ == "__main__":
    Headline.main(__doc__)
