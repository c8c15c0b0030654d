"""Tiny models, chats and whole runs for the tests and the experiment of `diloco.sft`."""

import contextlib
import json
import os
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import torch
from support import ROOT, Run

from diloco.sft import __main__ as sft
from diloco._coordinator.run_file import run_file_text  # isort: split

import guide
import transformers
from tokenizers import Tokenizer, models
from transformers import AutoConfig, AutoModelForCausalLM

TEMPLATE = (
    "{% for turn in messages %}{% if turn.role == 'assistant' %}{% generation %}{{ turn.content }}"
    "\x04{% endgeneration %}{% else %}{{ turn.content }}>{% endif %}{% endfor %}"
)
SIZES = {"vocab_size": 128, "hidden_size": 32, "intermediate_size": 32, "num_hidden_layers": 2}
SIZES |= {"num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 16, "eos_token_id": 2}
FAMILIES: dict[str, dict[str, Any]] = {
    "qwen3_5_text": {
        "layer_types": ["linear_attention", "full_attention"],
        **dict.fromkeys(["linear_key_head_dim", "linear_value_head_dim"], 8),
        **dict.fromkeys(["linear_num_key_heads", "linear_num_value_heads"], 2),
    },
    "gemma3_text": {"layer_types": ["sliding_attention", "full_attention"], "sliding_window": 8},
    "olmo3": {},
    "qwen3_moe": {"num_experts": 4, "num_experts_per_tok": 2, "moe_intermediate_size": 16},
}


def tiny(path: str, family: str = "llama", template: str | None = TEMPLATE) -> str:
    config = AutoConfig.for_model(family, **SIZES, **FAMILIES.get(family, {}))
    torch.manual_seed(0)
    AutoModelForCausalLM.from_config(config).save_pretrained(path)
    transformers.PreTrainedTokenizerFast(
        tokenizer_object=Tokenizer(models.BPE({chr(code): code for code in range(128)}, [])),
        eos_token="\x03",
        extra_special_tokens=["\x04"],
        chat_template=template,
    ).save_pretrained(path)
    return path


def chat(*texts: str) -> dict[str, Any]:
    roles = ["user", "assistant"]
    return {"messages": [{"role": roles[n % 2], "content": text} for n, text in enumerate(texts)]}


def write_rows(path: str, rows: list[Any]) -> None:
    Path(path).write_text("".join(json.dumps(row) + "\n" for row in rows))


def serve(run: Run, command: str = "diloco-coordinator --config run.yaml") -> None:
    guide.edit(Path(run.path("run.yaml")), "{sync: {deadline: 10m}}", guide.on_loopback(run))
    run.settings["security"] = {}
    run.coordinator = guide.start(run, ".", f"exec {command}")
    run.wait_log(run.coordinator, "serving run=")


def command(run: Run, machine: str, line: str, token: str = "") -> None:
    """Runs `diloco.sft` in a forked process, in the directory of the machine's name."""
    os.chdir(run.path(machine))
    os.environ.update(DILOCO_JOIN_TOKEN=token, DILOCO_NAME=machine)
    with contextlib.redirect_stdout(sys.stderr):
        sys.exit(sft.main(line.split()))


def start_run(run: Run, flags: str, uses: int = 1) -> str:
    """Runs `init` and the coordinator, and returns an invitation."""
    run.fork(command, run, ".", f"init {flags}")
    run.join_forks()
    serve(run)
    return str(run.must("invite", "site", "--uses", str(uses)).strip())


def train_sites(run: Run, rows: dict[str, list[Any]], flags: str, init: str) -> None:
    """Runs `init` and then each site to its end."""
    token = start_run(run, f"{flags} {init} --sites {len(rows)}", len(rows))
    for site, own in rows.items():
        os.mkdir(run.path(site))
        write_rows(run.path(site, "chats.jsonl"), own)
        run.fork(command, run, site, f"{flags} --dataset_name chats.jsonl", token)
    run.join_forks()


def without_overlap(sections: dict[str, dict[str, Any]]) -> str:
    """Fixes the rounds, whose interval and overlap would otherwise follow the machine's speed."""
    sync = {"interval": 2, **sections.get("sync", {}), "overlap": 0}
    return run_file_text(sections | {"sync": sync})


class Case(guide.Case):
    def setUp(self) -> None:
        self.home = self.enterContext(Run())
        cache = self.home.path("cache")
        self.enterContext(mock.patch("datasets.config.HF_DATASETS_CACHE", cache))
        variables = {
            "PATH": f"{Path(sys.executable).parent}:{guide.ENV['PATH']}",
            "PYTHONPATH": f"{ROOT}/worker/python:{os.environ['PYTHONPATH']}",
            "HF_DATASETS_CACHE": cache,
        }
        self.enterContext(mock.patch.dict(guide.ENV, variables))
        self.enterContext(contextlib.chdir(self.home.dir))
