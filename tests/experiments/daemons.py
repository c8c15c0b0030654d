"""Trains one run with real daemons, which resume after a kill as a simulation cannot.

The run file comes from `dilococtl config init`. Workers reach the coordinator over TLS, through a
proxy that counts the bytes of their TCP streams.
"""

import dataclasses
import json
import math
import os
import re
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import english
import programs
from lab import write_atomically

sys.path.append(str(programs.ROOT / "tests/e2e"))
import config_print
import harness
import paper_settings
from prometheus_server import Prometheus
from proxy import Proxy
from security_test import SecureCluster

Json = dict[str, Any]
merged = harness.merged
pinned = config_print.pinned

AVERAGING = {"sync": {"flatten": False}, "outer": {"rule": "sgd", "lr": 1, "momentum": 0}}
# The global model copies one worker. With the batch of all, that is synchronous training.
ONE_PROCESS = merged(
    AVERAGING, {"sync": {"transfer": "plain", "up": "fp32", "down": "fp32", "overlap": 0}}
)
EXIT_TEMPORARY = 75
LONGEST_ROUND_SECONDS = 3600  # Only detects a hang.
METRICS = ("folded_tokens", "train_loss", "eval_loss", "received_bytes_total", "sent_bytes_total")
METRIC_SAMPLES = 50


@dataclasses.dataclass(frozen=True)
class Run:
    """Identifies a result, and so holds no paths."""

    arm: str
    workers: int
    steps: int  # Of each worker, as is the batch.
    batch_tokens: int
    seq_len: int
    # None leaves the file as `config init` writes it for this sequence length, with its own batch.
    # The steps and the batch above then give only the run's tokens.
    interval: int | None
    change: Json  # Laid over the file that `config init` writes.
    held_out: dict[str, int]  # The texts that judge the final model, with their tokens.
    curve_points: int = 0
    curve_tokens: int = 0
    rate: float | None = None  # None keeps that of `config init`.
    seed: int = 1
    kills: list[int] = dataclasses.field(default_factory=list)  # See Training._kill_if_due.
    monitored: bool = False

    @property
    def tokens(self) -> int:
        return self.workers * self.steps * self.batch_tokens


def evaluate(model: Path, corpus: Path, run: Run) -> dict[str, float]:
    """Returns the model's loss on each of the run's held-out texts."""
    flags = {"model": model, "seq-len": run.seq_len, "device": "cpu", "json": "true"}
    losses = {}
    for name, tokens in run.held_out.items():
        figures = programs.worker(
            "eval", flags | {"data": corpus / f"{name}.bin", "tokens": tokens}
        )
        losses[name] = round(json.loads(figures)["loss"], 5)
    return losses


def settings_of(file: str) -> Json:
    """Returns the resolved settings of a run file that affect its loss and traffic."""
    settings = config_print.values(file)
    sections = {name: settings[name] for name in ("train", "sync", "outer", "join")}
    return sections | {"data": {"seq_len": settings["data"]["seq_len"]}}


def changed_keys(record: Json) -> list[str]:
    """Returns the keys in which a run differs from today's `config init`, apart from its model.

    A key that is newer than the run counts only if its default follows the run's size."""
    used = config_print.flat(record["settings"])
    flags = {"workers": record["run"]["workers"], "tokens": used["train.tokens"]}
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        file = Path(scratch, "run.yaml")
        flags |= {"model": "tiny", "seq-len": record["run"]["seq_len"]}
        programs.control("config", flags, "init", str(file))
        sized, today = config_print.flat(pinned(file)), config_print.flat(settings_of(str(file)))
    # The file above is for bytes. The rate and the decay follow the vocabulary by a few percent.
    for key in ("train.optimizer.lr", "train.optimizer.weight_decay"):
        if math.isclose(used[key], today[key], rel_tol=0.08):
            today[key] = used[key]
    return [key for key in today if key in used | sized and used.get(key) != today[key]]


class Training(SecureCluster):
    """A cluster whose directory outlives it. `model` is None for the shape `tiny`."""

    def __init__(self, run: Run, directory: Path, corpus: Path, model: Path | None) -> None:
        self._run, self._directory, self._corpus, self._model = run, directory, corpus, model
        super().__init__()
        os.rmdir(self.dir)  # A kill would leave this unused directory behind.
        self.settings = merged(self._defaults(), self._changes())
        self._tally: Json = {"starts": 0, "up": 0, "down": 0, "killed": []}
        if (directory / "tally.json").exists():
            self._tally = json.loads((directory / "tally.json").read_text())
        self._earlier_bytes = {way: self._tally[way] for way in ("up", "down")}
        self._tally["starts"] += 1

    def path(self, *parts: str) -> str:
        return str(self._directory.joinpath(*parts))

    def start_program(
        self, command: list[str], name: str, env: dict[str, str] | None = None
    ) -> harness.Process:
        log = f"{name}.start-{self._tally['starts']}"
        return super().start_program(command, log, {"OMP_NUM_THREADS": "1", **(env or {})})

    def complete(self) -> Json:
        """Starts or resumes the run, and returns its measurements."""
        self.start_coordinator()
        target = self.settings["listen"]["metrics"]
        prometheus = Prometheus(self, target, "5s") if self._run.monitored else None
        with Proxy(self.port) as link:
            if self.status()["phase"] != "finished":
                for number in range(self._run.workers):
                    self._start_site(number, link)
                self._supervise(link)
        self.finish()
        result = self._measurements()
        if prometheus:
            result["prometheus"] = self._recording(prometheus, result["tokens"])
        return result

    def _defaults(self) -> Json:
        run, file = self._run, self._directory / "init.yaml"
        if not file.exists():
            new = {"model": "tiny", "tokenizer": self._corpus / "tokenizer.model"}
            flags = {
                **({"model": self._model} if self._model else new),
                "workers": run.workers,
                "tokens": run.tokens,
                "seq-len": run.seq_len,
            }
            if run.interval:
                flags["batch-tokens"] = run.batch_tokens
            programs.control("config", flags, "init", str(file))
        # An arm changes only the keys that it names, whatever the defaults would make of them.
        return dict(merged(paper_settings.OPEN, pinned(file)))

    def _changes(self) -> Json:
        run = self._run
        metrics = f"127.0.0.1:{harness.free_port()}" if run.monitored else "none"
        changes: Json = {
            "run": {"seed": run.seed},
            "data": {"manifest": self._corpus / "train/dataset.json", "assignment": "leased"},
            "listen": {"control": f"127.0.0.1:{self.port}", "metrics": metrics},
        }
        if run.interval:
            changes |= {
                "sync": {"interval": run.interval},
                "join": {"lease": "2m"},  # The machine may be busy with other work.
                "guard": {"health": "warn"},  # A high loss is a result.
                "keep": {"last": 2, "every": 0},
            }
        if run.rate:
            changes["train"] = {"optimizer": {"lr": run.rate}}
        if run.interval and run.curve_points:
            changes["eval"] = {
                "shard": self._corpus / "curve.bin",
                "tokens": run.curve_tokens,
                "every": f"{max(1, run.steps // run.interval // run.curve_points)} rounds",
            }
        return dict(merged(changes, run.change))

    def _start_site(self, number: int, link: Proxy) -> None:
        name = f"worker-{number}"
        settings = {
            "coordinator": link.address,
            "device": "cpu",
            "threads": 1,
            "micro_batch": 16,  # Larger passes are slower on a CPU.
            "data_dir": self._corpus / "train",
            "scratch": f"scratch-{number}",
            # A lone worker has few rounds, so it can afford to resume bit for bit.
            "checkpoint": {"every": "2m", "with_update": self._run.workers == 1},
        }
        command = [harness.WORKER, "run", "--config", self._write(f"{name}.yaml", settings)]
        token = {"DILOCO_JOIN_TOKEN": self.invite(name)}
        self.workers[number] = self.start_program(command, name, token)

    def _supervise(self, link: Proxy) -> None:
        """Returns when all workers have ended well."""
        newest, since = 0, time.monotonic()
        while True:
            codes = {number: worker.code() for number, worker in self.workers.items()}
            self._save_tally(link)
            if set(codes.values()) == {0}:
                return
            if self.coordinator.code() is not None or "run paused" in self.coordinator.log():
                self.fail("the coordinator has ended, or paused the run")
            for number, code in codes.items():
                if code == EXIT_TEMPORARY:
                    self._start_site(number, link)
                elif code:
                    self.fail(harness.tail(self.workers[number].log_path))
            if (opened := self.last_round() or 0) > newest:
                newest, since = opened, time.monotonic()
            elif time.monotonic() - since > LONGEST_ROUND_SECONDS:
                self.fail(f"round {newest} does not end")
            self._kill_if_due(newest, link)
            time.sleep(0.25)

    def _save_tally(self, link: Proxy) -> None:
        """A kill of this program loses the count of the bytes since the last call."""
        counted = link.stats()
        self._tally |= {way: count + counted[way] for way, count in self._earlier_bytes.items()}
        write_atomically(self._directory / "tally.json", json.dumps(self._tally))

    def _kill_if_due(self, opened: int, link: Proxy) -> None:
        """Kills and restarts a worker in each round of `kills`; in the last, the coordinator."""
        done, kills = len(self._tally["killed"]), self._run.kills
        if done == len(kills) or opened < kills[done]:
            return
        if done == len(kills) - 1:
            self.coordinator.kill()
            self._tally["killed"].append([opened, "coordinator"])
            self.start_coordinator()
        else:
            self.workers[done].kill()
            self._tally["killed"].append([opened, f"worker-{done}"])
            self._start_site(done, link)

    def _measurements(self) -> Json:
        status, file, model = self.status(), self.path("run.yaml"), self._directory / "model"
        history = programs.control("history", {}, self.path("state"), "--json")
        rounds = [row for row in map(json.loads, history.splitlines()) if row.get("members")]
        overlaps = (re.search(r"overlap (\d+)", row["opened_because"]) for row in rounds)
        shutil.rmtree(model, ignore_errors=True)
        programs.control("export", {"config": file, "out": model})
        return {
            "losses": evaluate(model, self._corpus, self._run),
            "curve": [
                [row["folded_tokens"], round(row["eval_loss"], 4)]
                for row in rounds
                if row.get("eval_loss")
            ],
            "parameters": status["parameters"],
            "tokens": status["folded_tokens"],
            "rounds": len(rounds),
            "overlapped_steps": sum(int(match[1]) for match in overlaps if match),
            **self._tally,
            "build": status["build"],
            "corpus": english.digest(self._corpus),
            "settings": settings_of(file),
        }

    def _recording(self, prometheus: Prometheus, tokens: int) -> Json:
        """Returns evenly spaced samples of METRICS as [time, value], and the alerts that fired."""
        last = f"diloco_coordinator_folded_tokens == {tokens}"
        self.wait(lambda: prometheus.query(last), "Prometheus scrapes the finished run", pause=0.5)
        fired = prometheus.query('count_over_time(ALERTS{alertstate="firing"}[15d])')
        recording: Json = {"alerts": sorted({series["metric"]["alertname"] for series in fired})}
        for name in METRICS:
            found = prometheus.query(f"diloco_coordinator_{name}[15d]")
            samples = sorted(
                (sample for series in found for sample in series["values"]), reverse=True
            )
            recording[name] = sorted(samples[:: 1 + len(samples) // METRIC_SAMPLES])
        return recording
