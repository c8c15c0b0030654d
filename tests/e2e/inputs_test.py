"""Corpora, models and settings in the forms that users have them."""

import array
import gzip
import json
import os
import shutil
import socket
import struct
import subprocess
import sys
import unittest
from pathlib import Path

from safetensors.numpy import load_file, save_file
from tokenizers import Tokenizer, decoders, models, pre_tokenizers, processors

import harness

LFS_POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{0:064}\nsize 269060552\n"
TEMPLATE = "{% for m in messages %}<|im_start|>{{ m.content }}<|im_end|>{% endfor %}"
END_OF_TEXT, START, END, BOS = 0, 1, 2, 3
LINE = "The miller carried 123 sacks of grain over the bridge."
CORPUS = "".join(LINE.replace("123", str(123 + i)) + "\n\n" for i in range(100))
RECORDS = '{"id": 1, "text": "one"}\n{"id": 2, "text": "two"}\n'

USE_EXPORTS = """
import json, sys
from transformers import AutoModelForCausalLM, AutoTokenizer
seen = {}
for name in ("chat", "qwen2"):
    tokenizer = AutoTokenizer.from_pretrained(name)
    prompt = tokenizer(sys.argv[1], return_tensors="pt", add_special_tokens=False)
    model = AutoModelForCausalLM.from_pretrained(name)
    ids = model.generate(**prompt, min_new_tokens=2, max_new_tokens=2)[0].tolist()
    seen[name] = ids[:-2] + [tokenizer.eos_token_id]
trusted = AutoTokenizer.from_pretrained("qwen2", trust_remote_code=True)
seen["trusted"] = trusted(sys.argv[1]).input_ids + [trusted.eos_token_id]
seen["turn"] = AutoTokenizer.from_pretrained("chat").apply_chat_template(
    [{"role": "user", "content": "Hi"}], tokenize=False)
seen["templates"] = sorted(AutoTokenizer.from_pretrained("chat").chat_template)
print(json.dumps(seen))
"""


class Case(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(
            harness.Cluster(workers=1, change={"model": {"vocab": 400, "max_positions": 64}})
        )
        self.settings = self.cluster.settings
        self.dir = Path(self.cluster.dir)

    def write(self, name, content):
        path = self.dir / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)

    def call(self, command, code=0, stdin="", **more):
        done = subprocess.run(
            command,
            input=stdin,
            text=True,
            capture_output=True,
            cwd=self.dir,
            timeout=harness.PATIENCE,
            check=False,
            **more,
        )
        self.assertEqual(done.returncode, code, done.stderr)
        return done.stderr + done.stdout

    def worker(self, line, **more):
        return self.call([harness.WORKER, *line.split()], **more)

    def ctl(self, line, **more):
        return self.call([harness.CTL, *line.split()], **more)

    def check(self, code=0):
        self.cluster.write_run_file()
        return self.ctl("config check run.yaml", code=code)

    def ids(self, name="data"):
        return list(array.array("H", (self.dir / name / "train-0.bin").read_bytes()))

    def text(self):
        return bytes(self.ids()).decode()

    def export(self, out):
        self.ctl(f"--coordinator {self.settings['listen']['control']} export --out {out}")

    def export_new_run(self, out):
        self.cluster.start_coordinator()
        self.export(out)
        self.cluster.coordinator.kill()
        shutil.rmtree(self.dir / "state")

    def start_from_base(self):
        self.export_new_run("base")
        self.settings["model"] = {"from": "base"}

    def write_chat_tokenizer(self):
        special = ["<|endoftext|>", "<|im_start|>", "<|im_end|>", "<s>"]
        pieces = special + sorted(pre_tokenizers.ByteLevel.alphabet())
        tokenizer = Tokenizer(models.BPE({piece: i for i, piece in enumerate(pieces)}, []))
        tokenizer.pre_tokenizer = pre_tokenizers.ByteLevel(add_prefix_space=False)
        tokenizer.decoder = decoders.ByteLevel()
        tokenizer.add_special_tokens(special)
        tokenizer.post_processor = processors.TemplateProcessing(
            single="<s> $A", special_tokens=[("<s>", BOS)]
        )
        config = {
            "tokenizer_class": "PreTrainedTokenizerFast",
            "eos_token": "<|im_end|>",
            "model_input_names": ["input_ids", "attention_mask"],
        }
        self.write("base/tokenizer.json", tokenizer.to_str())
        self.write("base/tokenizer_config.json", json.dumps(config))
        self.write("base/chat_template.jinja", TEMPLATE)
        self.write("base/additional_chat_templates/tool_use.jinja", "Tools: " + TEMPLATE)
        self.write("base/additional_chat_templates/rag.jinja", TEMPLATE)
        self.write("base/generation_config.json", json.dumps({"eos_token_id": [END, 0]}))


class Corpora(Case):
    def test_every_input_is_read_or_named(self):
        files = {"a": "A", "b": "B", "d/1": "C", "d/e/2": "D", "d/README.md": "no", "d/3": "\n"}
        for name, text in files.items():
            self.write(name, text)
        self.write("d/t.csv", "text\nE")
        said = self.worker("tokenize --in a --in b d --out other --out data")
        self.assertEqual(self.text(), "A\nB\nC\nD\nE\n")
        for note in ("d/README.md: skipped", "d/3: contains no text", '"other"'):
            self.assertIn(note, said)

    def test_formats_are_detected_by_content(self):
        forms = {
            "c.JSONL": RECORDS,
            "c.00": gzip.compress(b"\xef\xbb\xbf\n" + RECORDS.encode()),
            "cr": RECORDS.replace("\n", "\r"),
            "cr.txt": "one\r\rtwo\r",
            "nan": RECORDS.replace("1", "NaN").replace("2", "[-Infinity, Infinity]"),
            # A frame with a 2 GiB window and one raw block, as of `zstd --long=31`.
            "long": b"\x28\xb5\x2f\xfd\x00\xa8\x41\x00\x00one\n\ntwo",
        }
        for name, content in forms.items():
            self.write(name, content)
        self.write("kept", '{"text": "\\" NaN", "x": NaN}')
        self.write("stray.txt", "a\rb\n")
        self.worker(f"tokenize --in - {' '.join(forms)} kept stray.txt --out data", stdin=RECORDS)
        plain = "one\n\ntwo\n\n" + "one\ntwo\n" + "one\n\ntwo\n"
        self.assertEqual(self.text(), "one\ntwo\n" * 4 + plain + '" NaN\na\rb\n\n')
        self.worker("tokenize --in c.JSONL --json-lines=false --out data")
        self.assertEqual(self.text(), RECORDS)

    def test_unusable_text_gets_its_cause(self):
        for text, cause in (
            (LFS_POINTER, "Git LFS pointer"),
            ('{"id": 1, "content": "a"}', "--field: content"),
            (json.dumps([{"text": "a"}], indent=1), "jq -c '.[]'"),
            ('cut"}\n' + RECORDS, "-:1: not one JSON object: syntax error at column 1"),
        ):
            self.assertIn(cause, self.worker("tokenize --in - --out data", stdin=text, code=2))

    def test_nested_patterns_and_the_hub_cache(self):
        for name in (
            "d/1.txt",
            "d/x/2.txt",
            "d/x/y/3.txt",
            "cache/blobs/4.bin",
            "cache/refs/0.txt",
        ):
            self.write(name, name[-5])
        (self.dir / "d/x/loop").symlink_to("..")
        (self.dir / "cache/snapshots/1").mkdir(parents=True)
        (self.dir / "cache/snapshots/1/a").symlink_to("../../blobs/4.bin")
        self.worker("tokenize --out data --in d/*/*.txt d/**/*.txt cache /dev/stdin", stdin="5")
        self.assertEqual(self.text().split(), list("212345"))

    def test_records_and_documents_that_hold_no_plain_text(self):
        for text, cause in {
            '["one",\n"two"]': "for an array",
            '{"messages": []}': "chat template",
            '{"text": null}': "records with an empty text: 1",
            "%PDF-1.4": "is a PDF",
        }.items():
            self.assertIn(cause, self.worker("tokenize --in - --out data", stdin=text, code=2))

    def test_chat_markers_and_bos(self):
        self.write_chat_tokenizer()
        self.write("chat.txt", "<|im_start|>\n\n<s><|im_start|>")
        command = "tokenize --in chat.txt --tokenizer base --out data"
        self.assertNotIn("--", self.worker(command))
        ids = self.ids()
        self.assertEqual(ids[:2] + ids[4:], [BOS, START, BOS, START, END_OF_TEXT])
        self.worker(command + " --json-lines=false --separator <|im_end|>")
        self.assertEqual(self.ids(), [BOS, START, END] * 2)
        said = self.worker(command + " --special-tokens=false --bos=false")
        self.assertRegex(said, r"chat.txt:\d: <\|im_start\|> .* --special-tokens")
        self.assertFalse({BOS, START} & set(self.ids()))

    def test_one_continuous_file_fills_every_shard(self):
        self.write("book.txt", CORPUS)
        self.worker("tokenize --in book.txt --out whole")
        self.assertEqual(bytes(self.ids("whole")).decode(), CORPUS + "\n")
        self.worker("tokenize --in book.txt --out data --parts 2 --valid-every 20")
        shards = json.loads((self.dir / "data/dataset.json").read_text())["shards"]
        for key in ("tokens", "text_bytes"):
            self.assertEqual(sum(shard[key] for shard in shards), len(CORPUS) + 1)
        for shard, share in zip(shards, (0.475, 0.475, 0.05), strict=True):
            self.assertAlmostEqual(shard["tokens"] / len(CORPUS), share, delta=0.02)

    def test_shards_of_other_tools(self):
        self.write("neox.bin", struct.pack("<5H", 1, 2, 3, 4, 5))
        index = struct.pack("<QBQQ2i2qq", 1, 8, 2, 1, 3, 2, 0, 6, 0)
        self.write("neox.idx", b"MMIDIDX\0\0" + index)
        self.assertRegex(self.ctl("data inspect neox.bin --json"), r'"tokens": ?5\b')
        self.write("lfs.bin", LFS_POINTER)
        self.assertIn("Git LFS pointer", self.ctl("data inspect lfs.bin", code=2))


class Models(Case):
    def prepare_chat_run(self):
        self.start_from_base()
        self.write_chat_tokenizer()
        self.worker("tokenize --in - --tokenizer base --out data --valid-every 9", stdin=CORPUS)
        self.settings["data"].update(manifest="data/dataset.json", tokenizer="data/tokenizer.json")

    def chat_files(self, name):
        files = ("tokenizer_config.json", "chat_template.jinja", "generation_config.json")
        files += ("additional_chat_templates/tool_use.jinja", "additional_chat_templates/rag.jinja")
        return [(self.dir / name / file).read_text() for file in files]

    def export_qwen2(self):
        self.write("texts/a", CORPUS)
        self.write("texts/b", "")
        said = self.worker("train-tokenizer --in texts --out t.model --vocab 330")
        self.assertIn("texts/b: contains no text", said)
        self.settings["model"]["attention_bias"] = True
        self.settings["data"]["tokenizer"] = "t.model"
        self.export_new_run("qwen2")
        del self.settings["model"]["attention_bias"], self.settings["data"]["tokenizer"]

    def test_a_missing_plugin_is_not_blamed_on_the_text(self):
        self.write("text", CORPUS)
        alone = shutil.copy(harness.WORKER, self.dir)
        said = self.call([alone, "train-tokenizer", "--in=text", "--out=t.model"], code=1)
        self.assertIn("cannot load the SentencePiece plug-in", said)

    def test_a_run_needs_only_its_state_directory(self):
        self.prepare_chat_run()
        (self.dir / "data/chat_template.jinja").unlink()  # The model's own is used then.
        expected = self.chat_files("base")
        self.settings["eval"] = {"shard": "data/valid.bin"}
        self.cluster.start_coordinator()
        shutil.rmtree(self.dir / "base")
        shutil.rmtree(self.dir / "data")
        for empty in ("live", "backup"):
            (self.dir / empty).mkdir()
        self.export("live")
        self.cluster.coordinator.kill()
        self.assertIn("using the run's copy", self.check())
        self.cluster.start_coordinator()
        self.export("restarted")
        self.cluster.coordinator.kill()
        self.ctl("backup state --out backup")
        shutil.rmtree(self.dir / "state")
        self.ctl("export --config run.yaml --state backup --out offline")
        self.ctl("fork backup --at 0 --config run.yaml")
        self.ctl("export --config run.yaml --out forked")
        for name in ("live", "restarted", "offline", "forked"):
            self.assertEqual(self.chat_files(name), expected, name)

    def test_a_new_run_does_not_start_without_copies_of_its_inputs(self):
        self.write("valid.bin", array.array("H", range(400)).tobytes())
        self.settings["eval"] = {"shard": "valid.bin"}
        self.write("state/inputs/eval", "A file is in the way.")
        said = self.call([harness.COORDINATOR, "--config", self.cluster.write_run_file()], code=1)
        self.assertIn("cannot copy the run's inputs", said)
        (self.dir / "state/inputs/eval").unlink()
        self.cluster.start_coordinator()
        self.assertTrue((self.dir / "state/inputs/eval/valid.bin").exists())

    def test_automatic_exports_keep_templates_with_equal_content(self):
        self.start_from_base()
        self.write_chat_tokenizer()
        self.worker("tokenize --in - --tokenizer base --out data", stdin=CORPUS)
        self.settings["export"] = {"every": 1}
        self.cluster.start_coordinator()
        self.cluster.start_worker(0, change={"data_dir": "data"})
        self.cluster.finish()
        self.cluster.wait((self.dir / "export/latest").exists, "an export")
        self.assertEqual(self.chat_files("export/latest"), self.chat_files("base"))

    def test_local_commands(self):
        self.prepare_chat_run()
        self.worker(
            "train-local --init-from base --data data/train-0.bin --steps 1 --batch 1 --seq-len 8"
            " --out out --threads auto"
        )
        self.assertEqual(self.chat_files("out"), self.chat_files("base"))
        said = self.worker("sample --model out --prompt <|im_start|> --tokens 1 --threads auto")
        self.assertIn("--special-tokens", said)
        self.write("more", "abc")
        said = self.worker("eval --model out --text - --text more --threads auto", stdin=RECORDS)
        self.assertIn("over 14 tokens", said)

    def test_weights_under_other_names(self):
        self.start_from_base()
        path = self.dir / "base/model.safetensors"
        expected = path.read_bytes()
        weights = {
            "module._orig_mod." + name.replace("model.embed_tokens", "lm_head"): values.copy()
            for name, values in load_file(path).items()
        }
        save_file(weights, path)
        self.export_new_run("out")
        self.assertEqual((self.dir / "out/model.safetensors").read_bytes(), expected)

    def test_config_check_names_what_is_wrong_with_a_model(self):
        self.start_from_base()
        config = json.loads((self.dir / "base/config.json").read_text())
        for key in ("eos_token_id", "rms_norm_eps", "hidden_size"):
            self.write("base/config.json", json.dumps(config | {key: float("nan")}))
            self.assertIn(f'{key}: got "NaN"', self.check(code=2))
        self.write("base/config.json", json.dumps(config | {"best_loss": float("inf")}))
        self.check()
        (self.dir / "base/model.safetensors").unlink()
        self.assertIn("neither model.safetensors", self.check(code=2))
        for name in ("model.safetensors", "tokenizer.json", "config.json"):
            self.write("base/" + name, LFS_POINTER)
            self.assertIn(name + ": this is a Git LFS pointer", self.check(code=2))
        self.write("base/config.json", '{\n "a": 1,\n}')
        self.assertIn("line 3, column 1 (remove the comma", self.check(code=2))

    def test_what_is_named_in_place_of_a_model(self):
        self.write("lora/adapter_config.json", "{}")
        self.write("cached/snapshots/a", "")
        for name, advice in {
            "lora": "PEFT adapter",
            "lora/adapter_config.json": "not a file in it",
            "cached": "under snapshots/",
            "https://example.invalid/a/b": "not as a URL",
        }.items():
            self.settings["model"] = {"from": name}
            self.assertIn(advice, self.check(code=2))

    def test_generated_tokenizer_configuration(self):
        self.export_qwen2()
        config = json.loads((self.dir / "qwen2/tokenizer_config.json").read_text())
        self.assertEqual(config["model_input_names"], ["input_ids", "attention_mask"])
        module, name = config["auto_map"]["AutoTokenizer"][1].split(".")
        self.assertIn(f"class {name}(", (self.dir / "qwen2" / f"{module}.py").read_text())

    @harness.long
    def test_exports_in_transformers(self):
        self.export_qwen2()
        self.worker("tokenize --in - --tokenizer t.model --out own", stdin=LINE)
        self.prepare_chat_run()
        self.export_new_run("chat")
        expected = {
            "chat": [*self.ids()[1 : len(LINE) + 1], END],  # The shard begins with BOS.
            "turn": "<|im_start|>Hi<|im_end|>",
            "templates": ["default", "rag", "tool_use"],
            "qwen2": self.ids("own"),
            "trusted": self.ids("own"),
        }
        offline = os.environ | {"HF_HUB_OFFLINE": "1", "HF_HOME": str(self.dir / "cache")}
        said = self.call([sys.executable, "-c", USE_EXPORTS, LINE], env=offline)
        self.assertEqual(json.loads(said.splitlines()[-1]), expected)


class Settings(Case):
    def test_yaml_spellings(self):
        self.settings["train"]["tokens"] = 4_500_000
        expected = self.check()
        text = (self.dir / "run.yaml").read_text()
        for old, new in (("true", "True"), ("4500000", "4.5e6"), ("\n", "\r")):
            self.assertIn(old, text)
            text = text.replace(old, new)
        self.write("run.yaml", text)
        self.assertEqual(self.ctl("config check run.yaml"), expected)

    def test_config_check_knows_the_existing_run(self):
        self.cluster.start_coordinator()
        self.assertNotIn("--accept", self.check())
        self.settings["outer"]["lr"] = 0.25
        self.assertIn("--accept: outer.lr is 0.25", self.check())
        self.settings["model"]["layers"] = 3
        self.assertIn("model.layers is 3 in the run file, 2 in", self.check(code=2))

    def test_url_as_address(self):
        said = self.ctl(f"--coordinator http://127.0.0.1:{self.cluster.port} status", code=2)
        self.assertIn('remove "http://"', said)

    def test_more_updates_required_than_there_are_workers(self):
        self.settings["sync"].update(min_updates=3, quorum=4)
        self.settings["join"]["wait_for"] = 2
        self.assertIn("sync.quorum: 4 is more than join.wait_for 2", self.check())
        self.settings["join"]["wait_for"] = 1
        self.cluster.start_all()
        self.cluster.wait_status(
            lambda status: "sync.min_updates is 3" in json.dumps(status), "the cause is named"
        )

    def test_address_of_a_worker(self):
        host = "[::1]"
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:  # Many containers have no IPv6.
            host = "127.0.0.1"
        address = f"{host}:{self.cluster.port}"
        self.settings["listen"]["control"] = json.dumps(address)
        self.settings["train"]["tokens"] = harness.BATCH_TOKENS
        self.cluster.wait_log(self.cluster.start_coordinator(ready=False), "serving")
        self.cluster.start_worker(0, change={"coordinator": json.dumps(address)}).wait()
        said = self.ctl(f"--coordinator {address} status --json")
        self.assertEqual(json.loads(said)["workers"][0]["peer"].rpartition(":")[0], host)


if __name__ == "__main__":
    harness.main()
