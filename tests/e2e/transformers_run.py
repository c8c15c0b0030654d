"""Tiny shapes of the families that only the trainer transformers has, and runs of them."""

import json
import os
import sys
from pathlib import Path

import config_print
import guide
import harness
import numpy as np
from text_run import TextRun

PACKAGE = str(Path(harness.ROOT, "worker/python"))
ENV = guide.ENV | {"DILOCO_PYTHON": sys.executable, "PYTHONPATH": PACKAGE}
SITE = [sys.executable, "-m", "diloco.train"]
LLAMA = {
    "model_type": "llama",
    "vocab_size": 256,
    "hidden_size": 32,
    "intermediate_size": 48,
    "num_hidden_layers": 2,
    "num_attention_heads": 2,
    "num_key_value_heads": 1,
    "head_dim": 16,
    "max_position_embeddings": 4096,
}
_SLIDING = {"sliding_window": 8, "layer_types": ["sliding_attention", "full_attention"]}
SHAPES = {
    "llama": LLAMA,
    "gemma3": LLAMA | _SLIDING | {"model_type": "gemma3_text", "query_pre_attn_scalar": 16},
    "olmo3": LLAMA | _SLIDING | {"model_type": "olmo3"},
    "qwen3.5": LLAMA
    | {
        "model_type": "qwen3_5_text",
        "layer_types": ["linear_attention", "full_attention"],
        "linear_key_head_dim": 8,
        "linear_value_head_dim": 8,
        "linear_num_key_heads": 2,
        "linear_num_value_heads": 2,
    },
    "qwen3-moe": LLAMA
    | {
        "model_type": "qwen3_moe",
        "num_experts": 5,
        "num_experts_per_tok": 2,
        "moe_intermediate_size": 16,
    },
    "gpt2": {"model_type": "gpt2", "vocab_size": 256, "n_embd": 32, "n_layer": 2, "n_head": 2},
}


class TransformersRun(TextRun):
    """A run of the file that `config init` writes. Only its ports are the test's."""

    def __init__(self, shape=None):
        super().__init__()
        os.mkdir(self.path("shape"))
        self.write("shape/config.json", json.dumps(SHAPES.get(str(shape), shape)).encode())
        self.text = f"{harness.data_dir()}/text.txt"
        self._tokens = {}

    def try_init(self, *flags, env=None):
        command = [harness.CTL, "config", "init", "run.yaml", *flags]
        return harness.run(command, cwd=self.dir, env=os.environ | ENV | (env or {}))

    def init(self, *flags, model="shape/config.json"):
        done = self.try_init(f"--model={model}", f"--text={self.text}", *flags)
        assert done.returncode == 0, done.stderr
        self.append(f"listen: {harness.yaml(self.settings['listen'])}")
        return done.stdout + done.stderr

    def append(self, line):
        with open(self.path("run.yaml"), "a", encoding="utf-8") as file:
            print(line, file=file)

    def edit(self, block):
        guide.edit(Path(self.path("run.yaml")), block)

    def write_run_file(self):
        return self.path("run.yaml")

    def ctl(self, *arguments, **more):
        return super().ctl("--credentials", self.path("state/operator"), *arguments, **more)

    def must(self, *arguments):
        done = self.ctl(*arguments)
        if done.returncode:
            self.fail(done.stdout + done.stderr)
        return done.stdout

    def start_site(self, number, *flags, program=SITE, env=None):
        """Starts a site in a directory of its own, with the same token each time."""
        name = f"site-{number}"
        if number not in self._tokens:
            self._tokens[number] = self.must("invite", name).strip()
            os.mkdir(self.path(name))
        env = ENV | {"DILOCO_JOIN_TOKEN": self._tokens[number]} | (env or {})
        command = ["env", "-C", self.path(name), *program, *flags]
        self.workers[number] = self.start_program(command, name, env)
        return self.workers[number]

    def wait_sites(self, condition, what):
        def holds():
            for number, site in self.workers.items():
                if site.code():
                    self.fail(f"site {number} has failed")
            status = self.try_status()
            return status and condition(status)

        self.wait(holds, what, pause=0.2)

    def export(self, name="model"):
        self.must("export", "--out", self.path(name))
        return Path(self.path(name))

    def validation_sequences(self):
        """Returns the sequences whose loss the run reports."""
        settings = config_print.values(self.path("run.yaml"))
        length, ids = settings["data"]["seq_len"], np.load(self.path("state/inputs/text/valid.npy"))
        count = min(len(ids) - 1, settings["eval"]["tokens"]) // length
        return [ids[i * length : (i + 1) * length + 1].tolist() for i in range(count)]
