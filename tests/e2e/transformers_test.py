"""Architectures that the built-in trainer lacks train with the same three commands."""

import json
import os
import re
import signal
import sys
import unittest
from pathlib import Path
from unittest import mock

import guide
import harness
import mock_hub
import transformers
from safetensors.torch import load_file
from transformers_run import ENV, LLAMA, SHAPES, SITE, TransformersRun

SIZES = ("--seq-len=32", "--batch-tokens=128")
TWO_NODES = b"""
import os, socket, torch
socket.gethostname = lambda: f"node-{int(os.environ.get('RANK', 0)) // 2}"
torch.cpu._is_avx512_bf16_supported = lambda: True
"""


def use_export(run, directory):
    request = {"texts": ["In the"], "prompt": "In the", "sequences": run.validation_sequences()}
    run.write("request.json", json.dumps({str(directory): request}).encode())
    script = Path(__file__).with_name("in_transformers.py")
    done = harness.run([sys.executable, script, run.path("request.json")], env=os.environ | ENV)
    assert done.returncode == 0, done.stderr
    assert "MISSING" not in done.stderr and "UNEXPECTED" not in done.stderr, done.stderr
    return json.loads(done.stdout.splitlines()[-1])[str(directory)]


def round_of(status):
    return int(status["rounds"][0].get("version", 0))


class Pretraining(guide.Case):
    def pretrain(self, family, tokens, *flags):
        """Two unequal sites train the untouched file. One and the coordinator are killed."""
        run = self.enterContext(TransformersRun(family))
        summary = run.init(f"--tokens={tokens}", *SIZES)
        self.assertRegex(summary, r"(?s)pretrains .* from random weights.*trainer is transformers")
        run.start_coordinator()
        self.assertIn("python -m diloco.train --ranks auto", run.ctl("invite", "other").stderr)
        run.must("pause")
        run.write("slow.yaml", b"micro_batch: 1\nrecompute: full\n")
        slow = ("--config", run.path("slow.yaml"), *flags)
        run.start_site(0)
        run.start_site(1, *slow)
        run.wait_sites(lambda now: len(now.get("workers", ())) == 2, "both sites have joined")
        run.must("resume")
        run.wait_sites(lambda now: round_of(now) >= 2, "two rounds have closed")
        run.workers[1].kill()
        run.must("pause")
        run.coordinator.kill()
        run.start_coordinator()
        harness.require("FINISHED" not in run.status()["phase"], "the run has work left")
        before = round_of(run.status())
        run.wait_log(run.start_site(1, *slow), "joined ")
        run.must("resume")
        run.finish()
        harness.require(round_of(run.status()) > before + 1, "both sites have trained again")
        for command in ("verify", "ledger"):
            run.must(command, run.path("state"))
        losses, seen = run.status()["losses"], use_export(run, run.export())
        self.assertLess(losses["newest"], 3)  # Guessing among the text's letters gives about 4.
        self.assertAlmostEqual(seen["loss"], losses["newest"], delta=1e-4)
        self.assertEqual(seen["ids"], [list(b"In the")])
        self.assertEqual((seen["context"], seen["max_length"]), (32, 32))
        return run, summary

    @harness.margins("60k", "240k", "1M")
    def test_gemma_3(self, tokens):
        run, _ = self.pretrain("gemma3", tokens)
        self.assertIn("library_name: transformers", Path(run.path("model/README.md")).read_text())
        self.assertFalse(Path(run.path("model/trainer.json")).exists())

    @harness.margins("60k", "240k", "1M")
    def test_a_mixture_of_experts(self, tokens):
        run, summary = self.pretrain("qwen3-moe", tokens)
        self.assertRegex(Path(run.workers[0].log_path).read_text(), r"expert load \d\.\d\d")
        # Two layers have three idle experts each, of 1,536 values, and the model has 38,432.
        self.assertIn("Each token uses 29.2k of the parameters", summary)

    @harness.long
    @harness.margins("60k", "240k", "1M")
    def test_olmo_3_on_replicas(self, tokens):
        self.pretrain("olmo3", tokens, "--ranks=2")

    @harness.long
    @harness.margins("60k", "240k", "1M")
    def test_qwen_3_5_on_shards(self, tokens):
        self.pretrain("qwen3.5", tokens, "--ranks=2", "--island-shard=gradients")

    @harness.long
    def test_two_nodes_in_bf16_each_hold_a_sharded_copy(self):
        run = self.enterContext(TransformersRun("qwen3-moe"))
        run.init("--tokens=4k", "--workers=1", *SIZES)
        run.edit("{train: {precision: bf16}}")
        os.mkdir(run.path("nodes"))
        run.write("nodes/sitecustomize.py", TWO_NODES)
        run.start_coordinator()
        paths = {"PYTHONPATH": f"{run.path('nodes')}:{ENV['PYTHONPATH']}"}
        site = run.start_site(0, "--ranks=4", "--island-shard=gradients", env=paths)
        run.finish()
        self.assertIn("as 2 replicas of 2 shards", site.log())
        loss = run.status()["losses"]["newest"]
        self.assertLess(loss, 5)  # The untrained model has 5.5.
        self.assertAlmostEqual(use_export(run, run.export())["loss"], loss, delta=0.02)

    @harness.long
    def test_a_site_gets_frozen_weights_and_the_export_keeps_them(self):
        """Without an encoder, TrOCR never uses its cross-attention."""
        shape = {"model_type": "trocr", "vocab_size": 256, "d_model": 32, "decoder_layers": 1}
        shape |= {"decoder_attention_heads": 2, "decoder_ffn_dim": 32}
        run = self.enterContext(TransformersRun(shape))
        self.assertIn("The run freezes", run.init("--tokens=2k", "--workers=1", *SIZES))
        run.start_coordinator()
        before = load_file(run.export("before") / "model.safetensors")
        run.start_site(0)
        run.finish()
        for name, values in load_file(run.export() / "model.safetensors").items():
            if values.ndim == 2:
                self.assertEqual(values.equal(before[name]), "encoder_attn" in name, name)

    @harness.long
    def test_two_bits_in_a_site_of_two_ranks(self):
        """The norms are shorter than a block, so their padding must stay zero."""
        run = self.enterContext(TransformersRun("gemma3"))
        run.init("--tokens=20k", "--workers=1", "--bits=2", *SIZES)
        run.start_coordinator()
        run.start_site(0, "--ranks=2")
        run.finish()
        run.must("verify", run.path("state"))
        loss = run.status()["losses"]["newest"]
        self.assertLess(loss, 3)
        self.assertAlmostEqual(use_export(run, run.export())["loss"], loss, delta=1e-4)

    @harness.long
    def test_a_model_with_its_own_code_exports_that_and_the_byte_tokenizer(self):
        names = {"AutoModelForCausalLM": "own.Own"}
        run = self.enterContext(TransformersRun(SHAPES["olmo3"] | {"auto_map": names}))
        run.write("shape/own.py", b"from transformers import Olmo3ForCausalLM as Own")
        cache = {"HF_MODULES_CACHE": run.path("modules")}
        self.enterContext(mock.patch.dict(os.environ, cache))
        run.init("--tokens=2k", "--workers=1", "--trust-remote-code", *SIZES)
        run.start_coordinator()
        run.start_site(0, "--trust-remote-code", run.path("shape"))
        run.finish()
        self.assertLess({"own.py", "tokenizer.json"}, set(os.listdir(run.export())))

    @harness.long
    def test_the_seed_makes_the_weights_and_must_match_the_run_file(self) -> None:
        weights = set()
        for seed in (1, 7):
            run = self.enterContext(TransformersRun("gpt2"))
            run.init("--tokens=30k", f"--seed={seed}", *SIZES)
            content = Path(run.path("run.initial.safetensors")).read_bytes()
            weights.add(content[8 + int.from_bytes(content[:8], "little") :])
            check = [harness.CTL, "config", "check", run.path("run.yaml")]
            self.assertEqual(harness.run(check).returncode, 0)
        self.assertEqual(len(weights), 2)
        run.edit("{run: {seed: 8}}")
        self.assertIn("config init --seed 8", harness.run(check).stderr)
        coordinator = run.start_coordinator(ready=False)
        self.assertNotEqual(coordinator.wait(), 0)
        self.assertIn("config init --seed 8", coordinator.log())

    @harness.long
    def test_the_recipe_for_a_longer_context(self):
        recipe = guide.page("docs/operations.md").partition("\n### More context")[2]
        run = self.enterContext(TransformersRun("qwen3-moe"))
        run.init("--tokens=2k", "--workers=1", *SIZES)
        run.start_coordinator()
        run.start_site(0)
        run.finish()
        config = run.export("base") / "config.json"
        self.assertEqual(run.coordinator.terminate(), 0)
        longer = {"max_position_embeddings": 64, "rope_theta": 5e5}
        longer["rope_parameters"] = {"rope_type": "default", "rope_theta": 5e5}
        config.write_text(json.dumps(json.loads(config.read_text()) | longer))
        run.write("books.txt", Path(run.text).read_bytes().upper())

        self.shell(guide.blocks("sh", recipe)[0], run.dir, ENV)
        os.rename(run.path("state"), run.path("trunk"))
        run.edit(guide.blocks("yaml", recipe)[0])
        run.edit("{data: {seq_len: 64, text: books.txt}, train: {tokens: 4k}}")
        fork = "dilococtl fork trunk --at best --restart-schedule --config run.yaml"
        self.shell(fork, run.dir, ENV)
        run.start_coordinator()
        run.start_site(0)
        run.finish()
        model = run.export()
        exported = json.loads((model / "config.json").read_text())
        self.assertEqual({key: exported[key] for key in longer}, longer)
        loss = run.status()["losses"]["newest"]
        self.assertAlmostEqual(use_export(run, model)["loss"], loss, delta=1e-4)

    @harness.long
    def test_a_fork_cools_down_and_its_export_is_continued(self):
        run = self.enterContext(TransformersRun("gpt2"))
        run.init("--tokens=30k", "--workers=1", *SIZES)
        run.edit("{sync: {interval: 10, overlap: 0}, keep: {every: 13 rounds}}")
        run.start_coordinator()
        run.start_site(0)
        run.finish()
        self.assertEqual(run.coordinator.terminate(), 0)
        os.rename(run.path("run.yaml"), run.path("trunk.yaml"))
        run.write("run.yaml", Path(run.path("trunk.yaml")).read_bytes())
        os.rename(run.path("state"), run.path("trunk"))
        fork = ["fork", "trunk", "--at", "round:13", "--cooldown", "10k", "--config", "run.yaml"]
        done = harness.run([harness.CTL, *fork], cwd=run.dir)
        self.assertEqual(done.returncode, 0, done.stderr)
        run.start_coordinator()
        run.start_site(0)
        run.finish()
        model, first = run.export(), run.status()["losses"]["newest"]
        self.assertAlmostEqual(use_export(run, model)["loss"], first, delta=1e-4)

        tuned = self.enterContext(TransformersRun())
        self.assertIn("fine-tunes", tuned.init("--tokens=10k", "--workers=1", *SIZES, model=model))
        tuned.start_coordinator()
        tuned.start_site(0)
        tuned.finish()
        self.assertLess(tuned.status()["losses"]["newest"], first + 0.2)


class Exports(unittest.TestCase):
    def test_rope_is_also_written_in_the_form_of_transformers_4(self):
        scaling = {"rope_type": "linear", "factor": 2.0}
        run = self.enterContext(TransformersRun())
        config = transformers.LlamaConfig(**LLAMA, rope_parameters=scaling | {"rope_theta": 5e5})
        transformers.LlamaForCausalLM(config).save_pretrained(run.path("base"))
        flags = ("--trainer=transformers", "--tokenizer=bytes", "--tokens=10k")
        run.init(*flags, *SIZES, model="base")
        run.start_coordinator()
        model = run.export()
        written = json.loads((model / "config.json").read_text())
        self.assertEqual(written["rope_theta"], 5e5)
        self.assertLessEqual(scaling.items(), written["rope_scaling"].items())
        loaded = transformers.AutoConfig.from_pretrained(model)
        self.assertEqual(loaded.rope_parameters, config.rope_parameters)


class FromTheHub(unittest.TestCase):
    def test_only_a_fine_tune_of_a_usable_model_downloads_its_weights(self):
        run = self.enterContext(TransformersRun(SHAPES["gpt2"] | {"vocab_size": 2048}))
        save = (
            "import transformers as t; config = t.AutoConfig.from_pretrained('shape');"
            "t.AutoModelForCausalLM.from_config(config).save_pretrained('shape')"
        )
        harness.run([sys.executable, "-c", save], cwd=run.dir, env=os.environ | ENV, check=True)
        files = {path.name: path.read_bytes() for path in Path(run.path("shape")).iterdir()}
        files["tokenizer.json"] = Path(
            harness.ROOT, "tests/golden/tokenizers/gpt2.json"
        ).read_bytes()
        hub = mock_hub.serve(self, run.path("hub"))
        hub.publish(files | {"config.json": b'{"model_type": "t5"}'})
        self.assertIn("no causal language model", run.try_init(f"--model={mock_hub.NAME}").stderr)
        self.assertEqual(hub.weight_requests(), [])
        hub.publish(files)
        self.assertIn("fine-tunes", run.init(model=mock_hub.NAME))
        run.start_coordinator()
        exported = set(os.listdir(run.export()))
        self.assertLess({"tokenizer.json", "config.json", "generation_config.json"}, exported)


class Refusals(unittest.TestCase):
    def test_config_init_names_the_remedy_and_leaves_nothing(self):
        run = self.enterContext(TransformersRun("gemma3"))
        flags = ("--model=shape/config.json", f"--text={run.text}")
        for words, more, env in (
            ("pip install 'WHEEL[transformers]'", (), {"PYTHONPATH": ""}),
            ('"gemma3_text" is not supported', ("--trainer=built-in",), {}),
            ("expected built-in or transformers", ("--trainer=torch",), {}),
            ("more than the model's 4096 positions", ("--seq-len=8192",), {}),
        ):
            with self.subTest(words):
                done = run.try_init(*flags, *more, env=env)
                self.assertNotEqual(done.returncode, 0)
                self.assertIn(words, done.stderr)
                self.assertEqual(os.listdir(run.dir), ["shape"])

    def test_config_init_keeps_an_initial_file_and_runs_no_code_beside_it(self):
        run = self.enterContext(TransformersRun({"model_type": "unheard"}))
        run.write("torch.py", b"open('ran', 'w')")
        self.assertIn("no architecture 'unheard'", run.try_init("--model=shape/config.json").stderr)
        run.write("run.initial.safetensors", b"of a fork")
        self.assertIn("exists; delete it", run.try_init("--model=shape/config.json").stderr)
        self.assertEqual(
            sorted(os.listdir(run.dir)), ["run.initial.safetensors", "shape", "torch.py"]
        )

    def test_an_old_driver_stops_a_site_once_whatever_its_ranks(self):
        env = harness.fake_driver(12080) | ENV | {"CUDA_VISIBLE_DEVICES": "0"}
        flags = ["--coordinator=127.0.0.1:1", "--name=site", "--ranks=2"]
        with harness.Cluster() as cluster:
            done = harness.run([*SITE, *flags], env=env, cwd=cluster.dir)
        self.assertEqual(done.returncode, 2, done.stderr)
        self.assertRegex(done.stderr, "supports CUDA 12.8.*driver to 580.*--device cpu")
        self.assertTrue(harness.one_line(done.stderr), done.stderr)

    def test_settings_and_workers_of_the_wrong_kind(self):
        run = self.enterContext(TransformersRun("qwen3.5"))
        run.init("--tokens=1M", *SIZES)
        written = Path(run.path("run.yaml")).read_bytes()
        for block, words in (
            ("data: {packing: masked, eos_id: 10}", "data.packing: masked is not possible"),
            ("model: {layers: 3}", "model.layers: comes from"),
            ("model: {trainer: auto}", "model.trainer: must be transformers"),
            ("model: {from: shape, trainer: transformers}", "config init --model NAME"),
        ):
            with self.subTest(block):
                run.edit(block)
                self.assertIn(words, run.check().stderr)
                run.write("run.yaml", written)
        flags = ("--ranks", "4", "--details")
        plan = harness.run([harness.CTL, "plan", run.path("run.yaml"), *flags]).stdout
        self.assertEqual(re.findall(r"island.shard (\w+)", plan), ["none", "gradients"])
        run.start_coordinator()
        native = run.start_site(0, program=[harness.WORKER, "run"])
        self.assertEqual(native.wait(), 4)
        self.assertIn("join it with python -m diloco.train", native.log())
        # The refused worker has spent the token, and the right command finds its credentials.
        site = run.start_site(0)
        run.wait_log(site, "joined ")
        site.signal(signal.SIGTERM)
        self.assertEqual(site.wait(), 0, site.log())

    def test_a_site_leaves_a_run_of_the_built_in_trainer(self):
        run = self.enterContext(TransformersRun(LLAMA))
        self.assertNotIn("transformers", run.init("--tokens=1M", *SIZES))
        run.start_coordinator()
        site = run.start_site(0)
        self.assertEqual(site.wait(), 4)
        self.assertIn("join it with diloco-worker run", site.log())

    @harness.long
    def test_a_site_whose_library_builds_other_tensors(self):
        run = self.enterContext(TransformersRun(SHAPES["olmo3"]))
        run.init("--tokens=1M", *SIZES)
        run.start_coordinator()
        patched = (
            "import runpy, torch; from transformers.models.olmo3 import modeling_olmo3 as m;"
            "m.Olmo3MLP = lambda config: torch.nn.Linear(32, 32);"
            "runpy.run_module('diloco.train', run_name='__main__')"
        )
        site = run.start_site(0, program=[sys.executable, "-c", patched])
        self.assertEqual(site.wait(), 4)
        self.assertRegex(site.log(), r"(?s)tensors differ.*mlp.*pip install 'transformers==")


if __name__ == "__main__":
    harness.main()
