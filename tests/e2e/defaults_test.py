"""A run file gets the same defaults whoever wrote it, and a started run keeps them."""

import json
import os
import re
import shutil
import struct
import unittest
from pathlib import Path

import config_print
import harness
import namespaces
import yaml
from stored_run import RUNS, StoredRun
from text_run import TextRun
from text_samples import use_private_chats
from transformers_run import ENV, TransformersRun

TOKENS, SITES = 200_000, 3
SIZES = (f"--tokens={TOKENS}", f"--batch-tokens={harness.BATCH_TOKENS}", f"--workers={SITES}")
# These keys differ between a run and its longer copy in another directory.
MOVED = ("train.tokens", "state.dir", "export.dir")


def write_tensors(path, value=0.0):
    """Writes the initial file of a Python model."""
    header = json.dumps({"w": {"dtype": "F32", "shape": [4, 4], "data_offsets": [0, 64]}}).encode()
    Path(path).write_bytes(struct.pack("<Q", len(header)) + header + struct.pack("<f", value) * 16)


class MinimalRun(harness.Cluster):
    """Its file has the required keys, the number of sites and the test's address."""

    def __init__(self):
        super().__init__()
        self.settings = {key: self.settings[key] for key in ("run", "model", "data", "listen")}
        self.settings["train"] = {"tokens": TOKENS, "batch_tokens": harness.BATCH_TOKENS}
        self.settings["join"] = {"wait_for": 2}

    def write_settings(self, name, change=None):
        return self._write(name, harness.merged(self.settings, change or {}))

    def ctl(self, *arguments, **more):
        state = self.settings.get("state", {}).get("dir", "state")
        return super().ctl("--credentials", self.path(state, "operator"), *arguments, **more)

    def anonymous(self, *arguments):
        return super().ctl(*arguments)

    def values(self, name="run.yaml"):
        printed = config_print.flat(config_print.values(self.path(name)))
        return {key: value for key, value in printed.items() if key not in MOVED}


class Case(unittest.TestCase):
    def tool(self, run, *arguments):
        """Runs an offline command in the run's directory."""
        done = harness.run([harness.CTL, *arguments], cwd=run.dir, env=os.environ | ENV)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout


class MinimalFiles(Case):
    def compare(self, run, model, text=None):
        """Writes minimal.yaml, and compares it with the file of `config init`."""
        data = {"seq_len": harness.SEQ_LEN, "text": text} if text else {}
        flags = [f"--{key.replace('_', '-')}={value}" for key, value in data.items()]
        self.tool(run, "config", "init", "init.yaml", f"--model={model}", *SIZES, *flags)
        written = yaml.safe_load(Path(run.path("init.yaml")).read_text())
        minimal = {
            "run": {"name": "mine"},
            "model": written["model"],
            "train": {"tokens": TOKENS, "batch_tokens": harness.BATCH_TOKENS},
            "join": {"expected" if text else "wait_for": SITES},
        }
        Path(run.path("minimal.yaml")).write_text(
            yaml.safe_dump(minimal | ({"data": data} if data else {}))
        )
        files = ("init.yaml", "minimal.yaml")
        values = [config_print.flat(config_print.values(run.path(file))) for file in files]
        self.assertEqual(*values)
        checked = (self.tool(run, "config", "check", file) for file in files)
        self.assertEqual(*(re.search(r"settings digest (\w+)", said)[1] for said in checked))
        return values[0]

    def export_base(self, run):
        run.start_coordinator()
        run.ctl("export", "--out", run.path("base")).check_returncode()
        run.coordinator.kill()
        shutil.rmtree(run.path("state"))

    def test_a_new_model(self):
        with harness.Cluster() as run:
            values = self.compare(run, "tiny", f"{harness.data_dir()}/text.txt")
        self.assertEqual(values["train.optimizer.name"], "muon")
        self.assertEqual(values["sync.steps"], "by_speed")

    def test_a_pretrained_model(self):
        with harness.Cluster() as run:
            self.export_base(run)
            values = self.compare(run, "./base", f"{harness.data_dir()}/text.txt")
        self.assertEqual((values["train.optimizer.name"], values["sync.flatten"]), ("adamw", False))

    def test_a_pretrained_model_with_chats(self):
        with TextRun() as run:
            use_private_chats(run)
            self.export_base(run)
            self.compare(run, "./base", "chats.jsonl")
            with open(run.path("minimal.yaml"), "a", encoding="utf-8") as file:
                print("listen:", harness.yaml(run.settings["listen"]), file=file)
            command = [harness.COORDINATOR, "--config", run.path("minimal.yaml")]
            run.coordinator = run.start_program(command, "minimal")
            run.wait_log(run.coordinator, "serving run=")
            recipe = json.loads(Path(run.path("state/inputs/text/recipe.json")).read_text())
        spec = recipe["sources"][0]["spec"]
        self.assertEqual((spec["separator"], spec["special_tokens"]), ("<|endoftext|>", True))

    def test_the_trainer_transformers(self):
        with TransformersRun("gpt2") as run:
            values = self.compare(run, "shape/config.json", run.text)
        self.assertEqual(values["model.trainer"], "transformers")
        self.assertEqual(values["train.optimizer.name"], "muon")

    def test_a_python_model(self):
        with harness.Cluster() as run:
            write_tensors(run.path("initial.safetensors"))
            values = self.compare(run, "initial.safetensors")
        self.assertEqual((values["sync.preset"], values["sync.min_updates"]), ("spectral", SITES))


class StartedRuns(Case):
    def setUp(self):
        self.trunk = self.enterContext(MinimalRun())
        self.trunk.start_coordinator().terminate()

    def test_a_run_keeps_its_values_through_an_edit_a_restore_and_a_fork(self):
        run = self.trunk
        began = run.values()
        run.settings["train"]["tokens"] *= 1000
        run.write_settings("new.yaml", {"state": {"dir": "new"}})
        for key in ("train.optimizer.lr", "train.schedule.warmup_tokens", "keep.every"):
            self.assertNotEqual(run.values("new.yaml")[key], began[key], key)

        run.start_coordinator(flags=["--accept"]).terminate()
        self.assertEqual(run.values(), began)

        self.tool(run, "backup", "state", "--out", "copy")
        shutil.rmtree(run.path("state"))
        self.tool(run, "restore", "copy", "--out", "restored")
        run.settings["state"] = {"dir": "restored"}
        run.start_coordinator().terminate()
        self.assertEqual(run.values(), began)

        run.settings["state"] = {"dir": "forked"}
        self.tool(run, "fork", "restored", "--at=0", "--continue", "--config", run.write_run_file())
        run.start_coordinator()
        self.assertEqual(run.values(), began)

    def test_a_fork_that_names_another_preset_gets_its_keys(self):
        run = self.trunk
        # A fork cannot change how the model is divided.
        trunk = config_print.values(run.path("run.yaml"))["sync"]
        sync = {"preset": "diloco", "fragments": trunk["fragments"], "pattern": trunk["pattern"]}
        run.settings |= {"sync": sync, "state": {"dir": "forked"}}
        self.tool(run, "fork", "state", "--at=0", "--config", run.write_run_file())
        run.start_coordinator()
        fork = config_print.values(run.path("run.yaml"))
        new = config_print.values(run.write_settings("new.yaml", {"state": {"dir": "new"}}))
        for section in ("sync", "outer", "train"):
            self.assertEqual(fork[section], new[section])
        self.assertEqual((fork["sync"]["transfer"], fork["sync"]["interval"]), ("plain", 100))
        self.assertEqual(fork["train"]["optimizer"]["name"], "adamw")


class Tls(Case):
    def check_needs_credentials(self, run):
        before = run.status()["phase"]
        for command in (("export", "--out", run.path("model")), ("stop",)):
            done = run.anonymous(*command)
            self.assertNotEqual(done.returncode, 0, command)
            self.assertIn("requires TLS", done.stderr)
        self.assertFalse(Path(run.path("model")).exists())
        self.assertEqual(run.status()["phase"], before)

    def test_a_minimal_run_on_loopback_needs_credentials(self):
        with MinimalRun() as run:
            run.start_coordinator()
            self.check_needs_credentials(run)
            worker = run.start_worker(0)
            self.assertEqual(worker.wait(), 3, worker.log())
            self.assertIn("requires TLS", worker.log())
            self.assertFalse(run.status().get("workers"))
            run.ctl("export", "--out", run.path("model")).check_returncode()

    def test_a_first_start_that_is_repeated_after_a_failure_gets_tls(self):
        with MinimalRun() as run:
            run.settings |= {"model": {"from": "initial.safetensors"}, "data": {}}
            write_tensors(run.path("initial.safetensors"), float("nan"))
            failed = run.start_coordinator(ready=False)
            self.assertNotEqual(failed.wait(), 0)
            self.assertIn("not finite", failed.log())
            write_tensors(run.path("initial.safetensors"))
            run.start_coordinator()
            self.check_needs_credentials(run)

    def test_a_stored_plain_run_on_all_interfaces_must_choose(self):
        with StoredRun(RUNS / "f32423b/diloco") as run, namespaces.Network() as network:
            file = Path(run.path("run.yaml"))
            serve = network.add_host("vm").command(harness.COORDINATOR, "--config", file)
            self.tool(run, "config", "check", file)

            file.write_text(file.read_text().replace("127.0.0.1", "0.0.0.0"))
            checked = harness.run([harness.CTL, "config", "check", file])
            self.assertEqual(checked.returncode, 2)
            self.assertIn("security.tls", checked.stderr)
            refused = run.start_program(serve, "refused")
            run.wait(lambda: refused.code() is not None or "serving" in refused.log(), "a verdict")
            self.assertTrue(refused.code(), refused.log())
            self.assertIn("security.tls", refused.log())

            file.write_text(file.read_text() + "security: {tls: off}\n")
            self.tool(run, "config", "check", file)
            run.coordinator = run.start_program(serve, "plain")
            run.wait_log(run.coordinator, "serving run=")


if __name__ == "__main__":
    harness.main()
