"""Describes one training run, and trains it with `diloco-worker simulate`."""

import dataclasses
import json
import sys
import tempfile
from pathlib import Path
from typing import Any

import corpus
import programs

sys.path.append(str(programs.ROOT / "tests/e2e"))
import paper_settings

PRETRAIN_LR = 0.004
EVALUATIONS = 8


@dataclasses.dataclass(frozen=True)
class Size:
    hidden: int
    ffn: int
    seq_len: int
    batch_tokens: int

    @property
    def model(self) -> dict[str, int]:
        shared = {"layers": 2, "heads": 2, "vocab": corpus.VOCAB}
        return shared | {"hidden": self.hidden, "ffn": self.ffn}


SIZES = {
    "small": Size(hidden=64, ffn=176, seq_len=64, batch_tokens=256),
    "tiny": Size(hidden=32, ffn=96, seq_len=32, batch_tokens=64),
}


@dataclasses.dataclass(frozen=True)
class Run:
    """The defaults are DiLoCo's protocol at H = 50."""

    size: str = "small"
    workers: int = 8
    interval: int = 50
    rounds: int = 128
    pretrain_steps: int = 2400
    batch: int = 1  # A multiple of the size's batch.
    lr: float = 0.004
    seed: int = 1
    shards: str = "mixed"  # A prefix of the corpus's files.
    keys: dict[str, Any] = dataclasses.field(default_factory=dict)  # Of the run file, with dots.
    flags: dict[str, Any] = dataclasses.field(default_factory=dict)  # Of `simulate`.
    fault: str = ""

    def but(self, keys: dict[str, Any] | None = None, **fields: Any) -> "Run":
        """Returns a copy with additional run-file keys and different fields."""
        return dataclasses.replace(self, keys=self.keys | (keys or {}), **fields)

    @property
    def batch_tokens(self) -> int:
        return self.batch * SIZES[self.size].batch_tokens

    @property
    def tokens(self) -> int:
        return self.workers * self.rounds * self.interval * self.batch_tokens


@dataclasses.dataclass(frozen=True)
class Result:
    loss: float
    curve: list[tuple[int, float]]  # Round and evaluation loss.
    sent: int  # Bytes, averaged over the workers.
    received: int
    waiting: float  # The largest share of any worker's time.
    encoding_loss: float  # The largest of any worker, in updates.
    selection: float | None = None  # The loss on the text that chooses rules and rates.


def pretrained(run: Run, data: Path) -> Path:
    """Returns the model that all runs with this seed start from, training it if necessary."""
    size = SIZES[run.size]
    model = data / f"pretrained-{run.size}-{run.pretrain_steps}-{run.seed}"
    if not model.exists():
        with tempfile.TemporaryDirectory(dir=data) as scratch:
            flags = {
                **size.model,
                "kv-heads": size.model["heads"],
                "data": data / "pretrain.bin",
                "steps": run.pretrain_steps,
                "batch": size.batch_tokens // size.seq_len,
                "seq-len": size.seq_len,
                "lr": PRETRAIN_LR,
                "schedule": "constant",
                "warmup-steps": run.pretrain_steps // 24,
                "seed": run.seed,
                "device": "cpu",
                "out": Path(scratch, "model"),
            }
            programs.worker("train-local", flags)
            Path(scratch, "model").rename(model)
    return model


def to_yaml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key}: {to_yaml(item)}" for key, item in value.items()) + "}"
    # A run file refuses durations and counts in quotes.
    return value if isinstance(value, str) else json.dumps(value, default=str)


def file_of(settings: dict[str, Any]) -> str:
    """Returns a run file that names the settings of the recorded results for all other keys."""
    return to_yaml(paper_settings.complete(settings))


def run_file(run: Run, data: Path) -> str:
    size = SIZES[run.size]
    model = {"from": pretrained(run, data)} if run.pretrain_steps else size.model | {"tied": True}
    keys = {
        "run.name": "experiment",
        "run.seed": run.seed,
        "model": model,
        "data.seq_len": size.seq_len,
        "train.tokens": run.tokens,
        "train.batch_tokens": run.batch_tokens,
        "train.optimizer.lr": run.lr,
        "train.schedule": {"shape": "cosine", "warmup_tokens": run.tokens // 64, "min_lr": 0},
        "sync.interval": run.interval,
        "sync.deadline": "10h",
        "join.wait_for": run.workers,
        "join.probe": False,
        "eval.shard": data / "valid.bin",
        "eval.every": f"{Run.rounds // EVALUATIONS} rounds",
        "keep.free_space": 0,
    }
    tree: dict[str, Any] = {}
    for key, value in (keys | run.keys).items():
        *sections, name = key.split(".")
        node = tree
        for section in sections:
            node = node.setdefault(section, {})
        node[name] = value
    return file_of(tree)


def read_result(out: Path) -> Result:
    report = json.loads((out / "report.json").read_text())
    rounds = map(json.loads, (out / "rounds.json").read_text().splitlines())
    workers = report["workers"]
    return Result(
        loss=round(report["eval_loss"], 4),
        curve=[(row["round"], round(row["eval_loss"], 4)) for row in rounds if row["eval_loss"]],
        sent=sum(worker["bytes_sent"] for worker in workers) // len(workers),
        received=sum(worker["bytes_received"] for worker in workers) // len(workers),
        waiting=round(max(w["wait_seconds"] for w in workers) / report["virtual_seconds"], 4),
        encoding_loss=round(max(worker["encoding_loss"] for worker in workers), 3),
    )


def selection_loss(run: Run, data: Path, out: Path) -> float:
    model = out / "model"
    programs.control("export", {"config": out / "run.yaml", "state": out / "state", "out": model})
    flags = {"model": model, "data": data / "select.bin", "seq-len": SIZES[run.size].seq_len}
    figures = json.loads(programs.worker("eval", flags | {"device": "cpu", "json": "true"}))
    return round(float(figures["loss"]), 4)


def train(run: Run, data: Path) -> Result:
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        out = Path(scratch)
        (out / "run.yaml").write_text(run_file(run, data))
        flags = {
            "config": out / "run.yaml",
            "out": out,
            "data": ",".join(map(str, sorted(data.glob(f"{run.shards}*.bin")))),
            "workers": run.workers,
            "threads": 1,
            "step-time": "100ms",
            "checkpoint-every": "24h",
        }
        programs.worker("simulate", flags | run.flags, run.fault)
        return dataclasses.replace(read_result(out), selection=selection_loss(run, data, out))
