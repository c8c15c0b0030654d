"""A run directory and the configuration files in it."""

from dataclasses import dataclass
from pathlib import Path

from .model import Model
from .schedule import (
    BATCH_TOKENS,
    EVAL_TOKENS,
    INTERVAL,
    INTERVAL_FIRST,
    ROUNDS_FIRST,
    WARMUP_DIVISOR,
)
from .settings import FRAGMENTS, Settings

LEASE_SECONDS = 15  # A worker that is silent for this long counts as lost.


@dataclass(frozen=True)
class Run:
    dir: Path
    settings: Settings
    model: Model

    @property
    def data(self) -> Path:
        return self.dir.parent / self.settings.data_name

    def prompt(self) -> str:
        return (self.data / "prompt").read_text(errors="replace").rstrip("\n")

    def run_yaml(self, control: str, metrics: str) -> str:
        """Returns the run file. Every key that it leaves open has the coordinator's default.

        The coordinator refuses to resume a run if any value but the addresses changes.
        """
        settings, model = self.settings, self.model
        data = f"../{settings.data_name}"
        tokenizer = "" if model.tokenizer else f" tokenizer: {data}/tokenizer.model,"
        sync = f"preset: {settings.sync}"
        if settings.sync == "spectral":
            sync += ", overlap: 0"
        if settings.sync in FRAGMENTS:
            sync += f", fragments: {settings.fragments}"
        return f"""\
# deploy/quickstart writes this file at every start. All keys: deploy/examples/run.yaml.
run: {{name: {self.dir.name}}}
model: {{{model.yaml}}}
data: {{manifest: {data}/dataset.json,{tokenizer} seq_len: {model.seq_len}}}
# The timing and the baselines of --compare train with these values too.
train:
  tokens: {settings.tokens}
  batch_tokens: {BATCH_TOKENS}
  precision: {settings.precision or "fp32"}
  optimizer: {{name: {settings.optimizer}, lr: {model.lr}}}
  schedule: {{warmup_tokens: {settings.tokens // WARMUP_DIVISOR}}}
# The rounds are fixed, so that --rounds and --minutes give the run's length. They continue while a
# worker is killed, and wait for one that a busy machine slows down.
sync: {{{sync}, min_updates: 1, deadline: 5m,
  interval: {INTERVAL}, interval_first: {INTERVAL_FIRST}, rounds_first: {ROUNDS_FIRST}}}
join: {{wait_for: {settings.workers}, lease: {LEASE_SECONDS}s}}
# Every round is shown with its loss, and nobody is there to resume a paused run.
eval: {{shard: {data}/valid.bin, dtype: {model.dtype}, every: 1 round, tokens: {EVAL_TOKENS}}}
guard: {{health: warn}}
listen: {{control: {control}, metrics: {metrics}}}
{self._outer_yaml()}"""

    def _outer_yaml(self) -> str:
        """Returns the outer step for a paper's preset, whose own suits only long runs."""
        settings = self.settings
        if settings.outer_lr:
            return f"outer: {{lr: {settings.outer_lr}}}\n"
        if settings.sync in ("spectral", "fedavg", "sparse"):
            return ""
        return f"outer: {{lr: 0.7, momentum: {settings.momentum}}}\n"

    def worker_yaml(self, index: int, control: str, gpu: str | None) -> str:
        device = f"\ndevice: {gpu}" if gpu else ""
        return f"""\
# deploy/quickstart writes this file at every start. All keys: deploy/examples/worker.yaml.
coordinator: {control}
name: worker-{index}
run: {self.dir.name}
threads: 1{device}
data_dir: ../{self.settings.data_name}
shard: train-{index}.bin
dtype: {self.model.dtype}
scratch: scratch-{index}
checkpoint: {{with_update: true}}  # a killed worker resumes bit for bit
"""
