"""The command line and the records that headline.py and pretrained.py share."""

import abc
import argparse
import dataclasses
import hashlib
import importlib.util
import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import lab
from daemons import Json, Run, Training
from report import Report


class Study(abc.ABC):
    name: str
    arms: list[str]

    def __init__(self, out: Path, results: Path, commit: bool = False) -> None:
        self.out = out.resolve() / self.name
        self.corpus = self.out / "data/corpus"
        self.results = results.resolve()
        self._commit = commit

    @abc.abstractmethod
    def prepare(self) -> Path | None:
        """Writes the corpus unless it is there, and returns the pretrained model, if any."""

    @abc.abstractmethod
    def complete(self, arm: str, seed: int, rate: float | None) -> None:
        """Trains the runs of an arm that have no result yet."""

    @abc.abstractmethod
    def reports(self, records: list[Json]) -> list[Report]:
        """Returns the tables of any set of results. The first has the plot."""

    def result(self, run: Run, measure: Callable[[Run, Path], Json] | None = None) -> Json:
        """Returns the run's record, for which it first trains or calls `measure` if necessary."""
        fields = dataclasses.asdict(run)
        key = hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()[:8]
        directory = self.out / f"{run.arm}-{key}"
        with lab.locked(directory):
            record = next((r for r in self._recorded() if r["run"] == fields), None)
            if record is None:
                print(f"{run.arm}: {run.steps} steps, with logs in {directory}", flush=True)
                record = {"run": fields, **(measure or self._train)(run, directory)}
                lab.append(self.results, record)
                print(f"{run.arm}: {record['losses']}", flush=True)
                if self._commit:
                    self._commit_results(run)
            for pattern in ("state", "model", "scratch-*"):
                for large in directory.glob(pattern):
                    shutil.rmtree(large)
        return record

    def _recorded(self) -> list[Json]:
        records = lab.records(self.results)
        if unknown := {record.get("run", {}).get("arm") for record in records} - set(self.arms):
            raise SystemExit(f"{self.results} is not from {self.name}.py: it has arms {unknown}")
        return records

    def _train(self, run: Run, directory: Path) -> Json:
        model = self.prepare()
        with Training(run, directory, self.corpus, model) as training:
            return dict(training.complete())

    def _commit_results(self, run: Run) -> None:
        """Training continues if git fails, and the next commit then includes this result."""
        subject = f"experiments: record a {self.name} run of {run.arm}"
        with lab.locked(self.results.parent):
            for command in (["add"], ["commit", "--quiet", "--message", subject]):
                git = ["git", *command, "--", self.results.name]
                subprocess.run(git, cwd=self.results.parent, check=False)

    @classmethod
    def published(cls) -> Path:
        return Path(__file__).with_name(f"{cls.name}.jsonl")

    def records(self) -> list[Json]:
        """Returns the results in the order of the arms."""
        records = self._recorded()
        if not records:
            raise SystemExit(f"{self.results} has no results yet")
        if len({record["corpus"] for record in records}) > 1:
            raise SystemExit(f"{self.results} has results from different corpora")
        return sorted(records, key=lambda r: self.arms.index(r["run"]["arm"]))

    def draw(self) -> None:
        """Writes the tables and the plot beside the results."""
        reports = self.reports(self.records())
        tables = "\n".join(report.table() for report in reports)
        print(tables)
        self.results.with_suffix(".md").write_text(f"# Results of {self.name}.py\n\n{tables}")
        if not importlib.util.find_spec("matplotlib"):
            raise SystemExit("for the plot, pip install -r tests/experiments/requirements.txt")
        reports[0].plot(self.results.with_suffix(".svg"))

    @classmethod
    def main(cls, description: str | None) -> None:
        parser = argparse.ArgumentParser(description=description)
        action = parser.add_mutually_exclusive_group(required=True)
        action.add_argument("--out", type=Path, help="train, with data and state in this directory")
        action.add_argument("--draw", action="store_true", help="write the tables and the plot")
        parser.add_argument("--only", nargs="+", choices=cls.arms, help="arms to train")
        parser.add_argument("--seed", type=int, default=1)
        parser.add_argument("--rate", type=float, help="use this inner learning rate")
        parser.add_argument("--results", type=Path, default=cls.published(), help="one run a line")
        parser.add_argument("--commit", action="store_true", help="commit each result with git")
        args = parser.parse_args()
        study = cls(args.out or Path(), args.results, args.commit)
        if args.draw:
            study.draw()
            return
        failed = []
        for arm in args.only or cls.arms:
            try:
                study.complete(arm, args.seed, args.rate)
            except (AssertionError, SystemExit) as error:  # From the harness, or from programs.py.
                print(f"{arm}: {error}", file=sys.stderr)
                failed.append(arm)
            except KeyboardInterrupt:
                raise SystemExit("interrupted; the same command resumes") from None
        if failed:
            raise SystemExit(f"failed: {', '.join(failed)}; the same command resumes")


def rate_of(record: Json) -> str:
    return f"{record['settings']['train']['optimizer']['lr']:g}"


def label_of(record: Json, records: list[Json], titles: dict[str, str]) -> str:
    """Names a curve, with its rate and seed if its arm has several."""
    run = record["run"]
    several = sum(other["run"]["arm"] == run["arm"] for other in records) > 1
    title = titles[run["arm"]]
    return f"{title}, rate {rate_of(record)}, seed {run['seed']}" if several else title
