"""A tokenizer is all of its files, and ids that a model cannot use are caught."""

import json
import os
import resource
import shutil

import numpy as np

import harness
from inputs_test import CORPUS, END, Case

os.environ["HF_HUB_OFFLINE"] = "1"

TEXT = "<think>The miller<|tool|> carried <tag>grain[PAD]."
TINY = "--layers 1 --hidden 16 --heads 2 --ffn 16 --vocab 400 --seq-len 8 --batch 1 --steps 1"


class TokenizerFiles(Case):
    def write_variants(self):
        """Directories whose extra tokens are in different files, and their first free ids."""
        self.write_chat_tokenizer()
        self.write("corpus.txt", CORPUS)
        self.worker("train-tokenizer --in corpus.txt --out t.model --vocab 330 --dummy-prefix")
        variants = {}
        for source, name, size, config in (
            ("base/tokenizer.json", "tokenizer.json", 260, {"eos_token": "<|im_end|>"}),
            ("t.model", "tokenizer.model", 330, {"eos_token": "</s>"}),
        ):
            config["tokenizer_class"] = (
                "LlamaTokenizer" if size == 330 else "PreTrainedTokenizerFast"
            )
            decoder = {
                size: {"content": "<think>", "special": False},
                size + 1: {"content": "<|tool|>", "special": True},
                size + 2: {"content": "<tag>", "lstrip": True},
            }
            listed = {token["content"]: i for i, token in decoder.items()}
            for kind, files in {
                "config": {
                    "tokenizer_config.json": config
                    | {"added_tokens_decoder": decoder, "pad_token": "[PAD]"}
                },
                "list": {
                    "tokenizer_config.json": config | {"legacy": True},
                    "added_tokens.json": listed,
                    "special_tokens_map.json": {"pad_token": "[PAD]"},
                },
            }.items():
                folder = f"{kind}-{size}"
                self.write(f"{folder}/{name}", (self.dir / source).read_bytes())
                for file, content in files.items():
                    self.write(f"{folder}/{file}", json.dumps(content))
                variants[folder] = size
        return variants

    def encode(self, tokenizer, out):
        end = "</s>" if tokenizer.endswith("330") else "<|im_end|>"
        flags = f"--special-tokens --bos=false --separator {end}"
        self.worker(f"tokenize --in - --tokenizer {tokenizer} {flags} --out {out}", stdin=TEXT)
        return self.ids(out)

    def test_added_tokens_of_every_file(self):
        for folder, size in self.write_variants().items():
            ids = self.encode(folder, f"{folder}-data")
            self.assertEqual([i - size for i in ids if i >= size], [0, 1, 2, 3], folder)
            self.assertIn("<think>", self.ctl(f"data inspect {folder}-data"))

    @harness.long
    def test_ids_equal_those_of_transformers_also_in_exports(self):
        from transformers import AutoTokenizer

        for folder in self.write_variants():
            ids = self.encode(folder, f"{folder}-data")
            self.settings["data"]["tokenizer"] = f"{folder}-data"
            self.export_new_run(f"{folder}-export")
            for source in (folder, f"{folder}-export"):
                with self.subTest(source):
                    reference = AutoTokenizer.from_pretrained(self.dir / source)
                    expected = reference.encode(TEXT, add_special_tokens=False)
                    self.assertEqual(ids, [*expected, reference.eos_token_id])

    def test_a_tokenizer_of_any_name_is_checked_and_exported(self):
        self.write_chat_tokenizer()
        (self.dir / "base/tokenizer.json").rename(self.dir / "base/my-bpe")
        self.worker("tokenize --in - --out bytes", stdin=CORPUS)
        self.settings["data"].update(tokenizer="base/my-bpe", manifest="bytes/dataset.json")
        self.assertIn("another tokenizer", self.check(code=2))
        del self.settings["data"]["manifest"]
        self.export_new_run("out")
        for name, source in (("tokenizer.json", "my-bpe"), ("chat_template.jinja",) * 2):
            self.assertEqual(
                (self.dir / "out" / name).read_text(), (self.dir / "base" / source).read_text()
            )

    def test_missing_and_dangling_files(self):
        self.start_from_base()
        self.write_chat_tokenizer()
        shutil.copy(self.dir / "base/tokenizer.json", self.dir / "kept")
        (self.dir / "base/tokenizer.json").unlink()
        self.assertIn("tokenizer.json and tokenizer.model are missing", self.check(code=2))
        # A run that exists is only warned.
        (self.dir / "state/inputs").mkdir(parents=True)
        self.assertIn("are missing", self.ctl("config print run.yaml"))
        shutil.rmtree(self.dir / "state")
        (self.dir / "base/tokenizer.json").symlink_to("../blob")
        self.assertIn("blob, which is missing", self.check(code=2))
        said = self.worker("train-local --init-from base --data none --seq-len 8", code=2)
        self.assertIn("blob, which is missing", said)
        (self.dir / "kept").rename(self.dir / "blob")
        (self.dir / "base/added_tokens.json").symlink_to("../gone")
        said = self.worker("tokenize --in - --tokenizer base --out data", code=2)
        self.assertIn("gone, which is missing", said)


class Ids(Case):
    def test_masked_packing_keeps_conversations_whole(self):
        self.write_chat_tokenizer()
        self.write("chats", "<|im_start|>Who?<|im_end|><|im_start|>Me.<|im_end|>\n\n" * 20)
        command = "tokenize --in chats --tokenizer base --json-lines=false --out data"
        said = self.worker(f"{command} --separator <|im_end|>")
        self.assertRegex(said, r"inside 20 documents.* such as '<\|endoftext\|>'")
        self.settings["data"].update(manifest="data/dataset.json", packing="masked")
        self.assertIn("cut conversations at their turns", self.check(code=2))
        self.assertNotIn("turns", self.worker(command))
        self.check()
        end = json.loads((self.dir / "data/dataset.json").read_text())["eos_id"]
        self.assertEqual((self.ids().count(end), self.ids().count(END)), (20, 40))

    def test_ids_of_another_tokenizer(self):
        self.start_from_base()
        self.write_chat_tokenizer()
        self.worker("tokenize --in - --out data", stdin=CORPUS)
        command = "train-local --data data/train-0.bin --seq-len 8 --steps 1"
        said = self.worker(f"{command} --init-from base --layers 3", code=2)
        self.assertIn("another tokenizer", said)
        self.assertIn("--layers has no effect", said)

    def test_wrong_widths_get_advice_that_works(self):
        ids = np.arange(5, 405) % 400
        for written, read, advice in (
            ("uint16", "uint32", "(uint16 fits)"),
            ("uint32", "uint16", "(uint32 fits)"),
            ("int64", "uint16", 'numpy.fromfile(FILE, "int64")'),
            ("int64", "uint32", 'numpy.fromfile(FILE, "int64")'),
        ):
            ids.astype(written).tofile(self.dir / "a.bin")
            self.assertIn(advice, self.ctl(f"data inspect a.bin --dtype {read}"))
        said = self.worker(f"train-local --data a.bin --dtype uint32 {TINY}", code=2)
        self.assertIn("int64", said)
        np.save(self.dir / "a.npy", np.fromfile(self.dir / "a.bin", "int64"))
        self.assertIn("400 tokens of 8 bytes, ids 0 to 399", self.ctl("data inspect a.npy"))

    def test_more_shards_than_open_files(self):
        for i in range(60):
            self.write(f"s/{i}.bin", bytes([i, 0]) * 9)
        names = ",".join(f"s/{i}.bin" for i in range(60))
        for command in (
            f"train-local --data {names} {TINY.replace('--batch 1', '--batch 60')}",
            "tokenize --in - --parts 60 --out data",
        ):
            said = self.worker(
                command,
                code=2,
                preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64)),
            )
            self.assertIn("limit of 64 open files", said)

    def test_advice_about_models_and_run_files(self):
        self.start_from_base()
        config = json.loads((self.dir / "base/config.json").read_text())
        for change, code, expected in (
            ({"architectures": ["FSDPLlamaForCausalLM"]}, 0, ""),
            ({"model_type": "gpt2"}, 2, "the trainer transformers"),
            ({"tie_word_embeddings": False}, 2, "set tie_word_embeddings to true"),
        ):
            self.write("base/config.json", json.dumps(config | change))
            self.assertIn(expected, self.check(code))
        self.write("run.yaml", "```yaml\nrun: {name: t}\n```\n")
        self.assertIn("code fence", self.ctl("config check run.yaml", code=2))


if __name__ == "__main__":
    harness.main()
