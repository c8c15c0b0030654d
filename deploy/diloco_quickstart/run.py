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
from .settings import Settings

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
        """The coordinator refuses to resume a run if any value but the addresses changes."""
        settings, model = self.settings, self.model
        data = f"../{settings.data_name}"
        tokenizer = "" if model.tokenizer else f" tokenizer: {data}/tokenizer.model,"
        precision = f"\n  precision: {settings.precision}" if settings.precision else ""
        # The outer learning rate of the streaming preset is too low for a short run.
        nesterov = settings.sync not in ("spectral", "fedavg", "sparse")
        outer = f"\nouter: {{lr: 0.7, momentum: {settings.momentum}}}" if nesterov else ""
        if settings.outer_lr:
            outer = f"\nouter: {{lr: {settings.outer_lr}}}"
        fast = settings.transfer == "fast"
        transfers = "transfer: fast" if fast else f"fragments: {settings.fragments}"
        return f"""\
# deploy/quickstart writes this file at every start. All keys: deploy/examples/run.yaml.
run: {{name: {self.dir.name}, seed: 1}}
model: {{{model.yaml}}}
data: {{manifest: {data}/dataset.json,{tokenizer} seq_len: {model.seq_len}}}
train:
  tokens: {settings.tokens}
  batch_tokens: {BATCH_TOKENS}{precision}
  optimizer: {{name: {settings.optimizer}, lr: {model.lr}}}
  schedule: {{shape: wsd, warmup_tokens: {settings.tokens // WARMUP_DIVISOR}, decay_share: 0.2}}
sync:
  preset: {settings.sync}
  {transfers}
  interval: {INTERVAL}
  interval_first: {INTERVAL_FIRST}
  rounds_first: {ROUNDS_FIRST}
  deadline: 5m{outer}
join: {{wait_for: {settings.workers}, lease: {LEASE_SECONDS}s}}
eval: {{shard: {data}/valid.bin, dtype: {model.dtype}, every: 1 round, tokens: {EVAL_TOKENS}}}
listen: {{control: {control}, metrics: {metrics}}}
state: {{dir: state}}
"""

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
