"""tokenize with the tokenizers that people have: the ids of Hugging Face's and
Google's packages on a megabyte of mixed text (C2.2, C2.3; skipped without
them), models that have only a tokenizer.json, and a run that is killed."""
import array
import glob
import gzip
import json
import os
import random
import shutil
import signal
import subprocess
import tempfile
import time
import unittest

import harness

GOLDEN = os.path.join(harness.ROOT, "tests", "golden", "tokenizers")

try:
    import sentencepiece
    import tokenizers
    from tokenizers import decoders, models, normalizers, pre_tokenizers
except ImportError as error:
    MISSING = str(error)
else:
    MISSING = None


RANDOM = 400  # Documents.


def mixed_documents():
    """A megabyte: prose, source code with what its tests have of other scripts,
    and characters at random."""
    rng = random.Random(5)
    verses = harness.run(["bible", "-f", "Ge1:1-De34:12"]).stdout.splitlines()
    documents = ["\n".join(verses[i:i + 20]) for i in range(0, 4000, 20)]
    for path in sorted(glob.glob(os.path.join(os.path.dirname(os.__file__),
                                              "*.py")))[:60]:
        with open(path, encoding="utf-8") as source:
            documents.append(source.read()[:20_000])
    ranges = ((0x20, 0x7f), (0xa0, 0x250), (0x300, 0x700), (0x900, 0xe00),
              (0x2000, 0x2070), (0x3040, 0x30ff), (0x4e00, 0x9fff),
              (0xac00, 0xd7a3), (0x1f300, 0x1f64f), (0x30, 0x3a), (9, 14),
              (0x20, 0x21))
    for _ in range(RANDOM):
        documents.append("".join(
            chr(rng.randrange(*rng.choice(ranges))) for _ in range(300)))
    return [text for text in documents if "\0" not in text]


def tokenize(*arguments):
    done = harness.run([harness.WORKER, "tokenize", *arguments])
    assert done.returncode == 0, done.stderr
    return done


def ids_in(folder):
    ids = array.array("H")
    with open(os.path.join(folder, "train-0.bin"), "rb") as shard:
        ids.frombytes(shard.read())
    return ids.tolist()


@unittest.skipIf(MISSING, MISSING)
class Packages(unittest.TestCase):

    @classmethod
    def setUpClass(cls):
        cls.folder = tempfile.mkdtemp()
        cls.addClassCleanup(shutil.rmtree, cls.folder)
        cls.documents = mixed_documents()
        assert sum(len(text.encode()) for text in cls.documents) > 1_000_000
        cls.text = os.path.join(cls.folder, "text.jsonl.gz")
        with gzip.open(cls.text, "wt", encoding="utf-8", compresslevel=1) as out:
            for text in cls.documents:
                out.write(json.dumps({"text": text}) + "\n")

    def same_ids(self, name, path, encode, end):
        out = os.path.join(self.folder, name)
        tokenize("--in", self.text, "--tokenizer", path, "--out", out,
                 "--bos=false", "--special-tokens=false")
        want = []
        for ids in encode(self.documents):
            want += ids + [end]
        self.assertEqual(ids_in(out), want)

    def test_C2_2_families_of_tokenizer_json(self):
        with open(os.path.join(GOLDEN, "llama3.json"), encoding="utf-8") as file:
            llama3 = json.load(file)["pre_tokenizer"]["pretokenizers"][0]
        for name in ("gpt2", "llama3", "qwen"):
            with self.subTest(name):
                made = tokenizers.Tokenizer(
                    models.BPE(ignore_merges=name == "llama3"))
                made.pre_tokenizer = pre_tokenizers.ByteLevel(False)
                if name != "gpt2":
                    pattern = llama3["pattern"]["Regex"]
                    if name == "qwen":
                        pattern = pattern.replace("{1,3}", "")
                        made.normalizer = normalizers.NFC()
                    made.pre_tokenizer = pre_tokenizers.Sequence([
                        pre_tokenizers.Split(tokenizers.Regex(pattern),
                                             "isolated"),
                        pre_tokenizers.ByteLevel(False, use_regex=False)])
                made.decoder = decoders.ByteLevel()
                made.train_from_iterator(
                    self.documents[::3], tokenizers.trainers.BpeTrainer(
                        vocab_size=8000, special_tokens=["<|endoftext|>"],
                        show_progress=False,
                        initial_alphabet=pre_tokenizers.ByteLevel.alphabet()))
                path = os.path.join(self.folder, name + ".json")
                made.save(path)
                made.encode_special_tokens = True
                self.same_ids(name, path, lambda texts, made=made: [
                    one.ids for one in made.encode_batch_fast(
                        texts, add_special_tokens=False)], 0)

    def test_C2_3_sentencepiece(self):
        lines = [line for text in self.documents[:-RANDOM:3]
                 for line in text.split("\n") if line]
        for kind in ("bpe", "unigram"):
            with self.subTest(kind):
                path = os.path.join(self.folder, kind)
                settings = {"byte_fallback": True, "remove_extra_whitespaces":
                            False, "normalization_rule_name": "identity"
                            } if kind == "bpe" else {}
                sentencepiece.SentencePieceTrainer.train(
                    sentence_iterator=iter(lines), model_prefix=path,
                    vocab_size=4000, character_coverage=0.999,
                    model_type=kind, minloglevel=2, **settings)
                model = sentencepiece.SentencePieceProcessor(
                    model_file=path + ".model")
                self.same_ids(kind + "-out", path + ".model", model.encode, 2)


class Tokenize(unittest.TestCase):

    def setUp(self):
        self.folder = tempfile.mkdtemp()
        self.addCleanup(shutil.rmtree, self.folder)

    def path(self, *names):
        return os.path.join(self.folder, *names)

    @harness.margins(6_000, 30_000, 150_000)  # A chunk has 5,400 lines.
    def test_a_killed_run_goes_on_and_ends_with_the_same_bytes(self, lines):
        """Packed input, several files, the slowest kind of tokenizer."""
        shutil.rmtree(self.path("killed"), ignore_errors=True)
        rng = random.Random(1)
        words = ["".join(rng.choices("abcdefghijklmnop", k=rng.randint(2, 9)))
                 for _ in range(50_000)]
        for part in range(2):
            with gzip.open(self.path(f"{part}.txt.gz"), "wt",
                           compresslevel=1) as out:
                for _ in range(lines):
                    out.write(" ".join(rng.choices(words, k=30)) + "\n")
        command = [harness.WORKER, "tokenize", "--in", self.path("*.gz"),
                   "--document-per-line", "--valid-every", "7", "--parts", "2",
                   "--tokenizer", os.path.join(GOLDEN, "unigram.model")]
        state = self.path("killed", "unfinished.json")
        with subprocess.Popen([*command, "--out", self.path("killed"),
                               "--threads", "2"],
                              stdout=subprocess.DEVNULL,
                              stderr=subprocess.DEVNULL) as process:
            deadline = time.monotonic() + harness.PATIENCE
            while not os.path.exists(state) and process.poll() is None:
                self.assertLess(time.monotonic(), deadline)
                time.sleep(0.01)
            process.send_signal(signal.SIGKILL)
        harness.require(os.path.exists(state)
                        and not os.path.exists(self.path("killed", "dataset.json")),
                        "it is killed after it has saved, and before its end")
        again = harness.run([*command, "--out", self.path("killed")])
        self.assertEqual(again.returncode, 0, again.stderr)
        self.assertRegex(again.stderr, r"resuming after \d+ documents")
        done = harness.run([*command, "--out", self.path("clean"),
                            "--threads", "1"])
        self.assertEqual(done.returncode, 0, done.stderr)
        names = sorted(os.listdir(self.path("clean")))
        self.assertEqual(sorted(os.listdir(self.path("killed"))), names)
        for name in names:
            with open(self.path("clean", name), "rb") as want, open(
                    self.path("killed", name), "rb") as got:
                self.assertEqual(got.read(), want.read(), name)

    def test_standard_input_and_a_named_separator(self):
        with open(self.path("t.jsonl"), "w", encoding="utf-8") as out:
            out.write('{"body": "The ferry"}\n{"body": "leaves."}\n')
        command = [harness.WORKER, "tokenize", "--in", "-", "--json-lines",
                   "--field", "body", "--out", self.path("out"), "--tokenizer",
                   os.path.join(GOLDEN, "gpt2.json")]
        with open(self.path("t.jsonl"), "rb") as text:
            done = subprocess.run([*command, "--separator", "<|end|>"],
                                  stdin=text, capture_output=True, check=True,
                                  text=True)
        self.assertNotIn("newline", done.stderr)
        ids = ids_in(self.path("out"))
        self.assertEqual((ids.count(0), ids[-1]), (2, 0))
        with open(self.path("t.jsonl"), "rb") as text:
            done = subprocess.run([*command, "--separator", "<|no|>"],
                                  stdin=text, capture_output=True, text=True,
                                  check=False)
        self.assertEqual(done.returncode, 2)
        self.assertIn("--separator <|no|>", done.stderr)

    def test_a_model_with_a_tokenizer_json_alone(self):
        """Through train-local, a run and its export to sample and eval."""
        text = os.path.join(harness.data_dir(), "text.txt")
        tokenizer = os.path.join(GOLDEN, "llama2.json")
        shutil.copy(tokenizer, self.path("tokenizer.json"))
        tokenize("--in", text, "--tokenizer", self.folder, "--out",
                 self.path("data"), "--document-per-line")
        done = harness.run([
            harness.WORKER, "train-local", "--layers", "1", "--hidden", "32",
            "--heads", "2", "--ffn", "64", "--vocab", "512", "--seq-len", "64",
            "--data", self.path("data", "train-0.bin"), "--steps", "20",
            "--tokenizer", self.path("tokenizer.json"), "--out",
            self.path("start")])
        self.assertEqual(done.returncode, 0, done.stderr)
        with harness.Cluster(workers=1) as cluster:
            cluster.settings["model"] = {"from": self.path("start")}
            cluster.settings["data"]["tokenizer"] = self.path("data")
            cluster.settings["data"]["seq_len"] = 64
            cluster.start_coordinator()
            done = cluster.ctl("export", "--out", self.path("exported"))
            self.assertEqual(done.returncode, 0, done.stderr)
        with open(tokenizer, "rb") as want, open(
                self.path("exported", "tokenizer.json"), "rb") as got:
            self.assertEqual(got.read(), want.read())
        with open(self.path("exported", "config.json"),
                  encoding="utf-8") as config:
            self.assertEqual(json.load(config)["eos_token_id"], 2)
        done = harness.run([harness.WORKER, "sample", "--model",
                            self.path("exported"), "--prompt", "In the",
                            "--tokens", "5"])
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertTrue(done.stdout.startswith("In the"), done.stdout)
        # Ids that end a text stay where they are the prompt's own.
        shutil.copytree(self.path("exported"), self.path("ending"))
        with open(self.path("ending", "config.json"), "r+",
                  encoding="utf-8") as file:
            config = json.load(file)
            config["eos_token_id"] = list(range(512))
            file.seek(0)
            json.dump(config, file)
            file.truncate()
        done = harness.run([harness.WORKER, "sample", "--model",
                            self.path("ending"), "--prompt", "In the"])
        self.assertEqual(done.stdout, "In the\n", done.stderr)
        with open(text, "rb") as file:
            lines = file.read()
        self.assertNotIn(b"\r", lines)
        with open(self.path("windows.txt"), "wb") as file:
            file.write(lines.replace(b"\n", b"\r\n"))
        figures = []
        for same in (text, self.path("windows.txt")):
            done = harness.run([harness.WORKER, "eval", "--model",
                                self.path("exported"), "--text", same,
                                "--tokens", "640", "--json"])
            self.assertEqual(done.returncode, 0, done.stderr)
            figures.append(json.loads(done.stdout))
        self.assertGreater(figures[0]["bits_per_byte"], 0)
        self.assertEqual(figures[0], figures[1])
        done = harness.run([harness.WORKER, "tokenize", "--in", text, "--out",
                            self.path("bytes"), "--tokenizer", "bytes"])
        self.assertEqual(done.returncode, 0, done.stderr)
        for data, code in (("data", 0), ("bytes", 2)):
            done = harness.run([harness.WORKER, "eval", "--model",
                                self.path("exported"), "--tokens", "64",
                                "--data", self.path(data, "train-0.bin")])
            self.assertEqual(done.returncode, code, done.stderr)
        self.assertIn("another tokenizer than the model's", done.stderr)
        done = harness.run([harness.CTL, "data", "inspect",
                            self.path("data", "train-0.bin")])
        self.assertIn("In the beginning God created", done.stdout)


if __name__ == "__main__":
    harness.main()
