#!/usr/bin/env python3
"""Continues SmolLM2-135M on a dictionary, to test outer momentum and flattening."""

import dataclasses
import os
from pathlib import Path

import daemons
import english
import programs
from daemons import Json, Run
from report import Panel, Report
from study import Study, label_of, rate_of

MODEL = "HuggingFaceTB/SmolLM2-135M@93efa2f097d58c2a74874c7e644dbc9b0cee75a2"
WORKERS = 2
CURVE_POINTS = 5
UNTRAINED, SYNCHRONOUS, DIVIDED = "untrained", "synchronous", "divided"
# Each arm names what it tests, so that it keeps its meaning when the defaults change.
DERIVED = {"rule": "nesterov", "lr": "auto", "momentum": "auto"}
ARMS: dict[str, Json] = {
    UNTRAINED: {},
    SYNCHRONOUS: daemons.ONE_PROCESS,
    "averaging": daemons.AVERAGING,
    "momentum": {"sync": {"flatten": False}, "outer": DERIVED},
    "flattened": {"sync": {"flatten": True}, "outer": DERIVED},
    DIVIDED: {"sync": {"flatten": False}, "outer": DERIVED},
}
TITLES = {
    UNTRAINED: "Before training",
    SYNCHRONOUS: "Synchronous",
    "averaging": "Plain averaging",
    "momentum": "Outer momentum",
    "flattened": "Outer momentum and flattening",
    DIVIDED: "Outer momentum at the divided rate",
}
# An automatic overlap would follow the machine's load, and differ between the arms.
SHARED = {"sync": {"overlap": 0}, "join": {"probe": False}}


def texts() -> english.Texts:
    entries = english.documents(english.GCIDE)
    return {
        "train": entries[1000:21_000],
        "valid": entries[:1000],
        "curve": entries[:100],
        "unrelated": english.documents(english.FAQ),
    }


class Pretrained(Study):
    name = "pretrained"
    arms = list(ARMS)
    rounds = 100
    interval = 4
    seq_len = 128  # A worker's batch is one sequence.
    held_out_tokens = 16_384
    undivided_rate = 5e-5  # The rule of `config init` for this model and batch.
    divided_rate = 1.8e-5  # Divided by the outer step's gain, which is 0.9 / (1 - 0.67).

    def prepare(self) -> Path:
        os.environ.pop("HF_HUB_OFFLINE", None)  # The harness sets it.
        model = Path(programs.worker("download", {"model": MODEL}).strip())
        english.prepare(self.corpus, texts, model)
        return model

    def complete(self, arm: str, seed: int, rate: float | None) -> None:
        run = Run(
            arm,
            workers=WORKERS,
            steps=self.rounds * self.interval,
            batch_tokens=self.seq_len,
            seq_len=self.seq_len,
            interval=self.interval,
            change=daemons.merged(SHARED, ARMS[arm]),
            held_out=dict.fromkeys(("valid", "unrelated"), self.held_out_tokens),
            curve_points=CURVE_POINTS,
            curve_tokens=self.held_out_tokens // 8,
            rate=rate or (self.divided_rate if arm == DIVIDED else self.undivided_rate),
            seed=seed,
        )
        if arm == UNTRAINED:
            self.result(dataclasses.replace(run, steps=0, rate=None, seed=1), self._evaluate)
        elif arm == SYNCHRONOUS:
            batch, interval = WORKERS * run.batch_tokens, run.steps // CURVE_POINTS
            self.result(dataclasses.replace(run, workers=1, batch_tokens=batch, interval=interval))
        else:
            self.result(run)

    def _evaluate(self, run: Run, _: Path) -> Json:
        losses = daemons.evaluate(self.prepare(), self.corpus, run)
        return {"losses": losses, "corpus": english.digest(self.corpus)}

    def reports(self, records: list[Json]) -> list[Report]:
        header = ["Arm", "Held-out loss", "Unrelated loss", "Forgetting", "Syncs", "Inner rate"]
        header += ["Outer rate", "Momentum", "Seed", "Starts"]
        before = next((r["losses"] for r in records if r["run"]["arm"] == UNTRAINED), None)
        rows, lines = [], {}
        for record in records:
            run, losses = record["run"], record["losses"]
            row = [run["arm"], losses["valid"], losses["unrelated"]]
            if run["arm"] != UNTRAINED:
                outer = record["settings"]["outer"]
                row += [
                    f"{losses['unrelated'] - before['unrelated']:+.3f}" if before else "",
                    run["steps"] if run["arm"] == SYNCHRONOUS else record["rounds"],
                    rate_of(record),
                    f"{outer['lr']:g}",
                    f"{outer.get('momentum', 0):g}",
                    run["seed"],
                    record["starts"],
                ]
                lines[label_of(record, records, TITLES)] = record["curve"]
            rows.append(row + [""] * (len(header) - len(row)))
        return [Report(header, rows, [Panel("Continuing a pretrained model", lines, "Tokens")])]


if __name__ == "__main__":
    Pretrained.main(__doc__)
