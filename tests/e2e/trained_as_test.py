"""In transformers, an export tokenizes, scores and stops as its run trained it."""

import array
import dataclasses
import io
import json
import os
import random
import shutil
import sys
from pathlib import Path

import guide
import harness
import numpy as np
import sentencepiece
from text_run import TextRun, json_lines
from tokenizers import Regex, Tokenizer, decoders, models, pre_tokenizers, processors, trainers

SEQ_LEN, SHAPE_CONTEXT, VOCAB = 64, 8192, 320
END, TURN_START, TURN_END = "<|endoftext|>", "<|im_start|>", "<|im_end|>"
TEMPLATE = "{% for m in messages %}<|im_start|>{{ m.content }}<|im_end|>{% endfor %}"
GPT4_SPLIT = (
    r"(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|\p{N}{1,3}"
    r"| ?[^\s\p{L}\p{N}]+[\r\n]*|\s*[\r\n]+|\s+(?!\S)|\s+"
)
SCALING = {
    "rope_type": "llama3",
    "factor": 8.0,
    "low_freq_factor": 1.0,
    "high_freq_factor": 4.0,
    "original_max_position_embeddings": 16,
}
SHAPE = {
    "model_type": "llama",
    "num_hidden_layers": 1,
    "hidden_size": 32,
    "num_attention_heads": 2,
    "intermediate_size": 32,
    "vocab_size": VOCAB,
    "max_position_embeddings": SHAPE_CONTEXT,
    "rope_scaling": SCALING,
}
SIZES = f"--workers 1 --seq-len {SEQ_LEN} --batch-tokens 256"
BOS = "data: {text: {path: text.jsonl, bos: %s}}"


def numbered_lists(seed, count=400):
    """Each rule for splitting text treats these numbers and blank lines in its own way. Only a
    document's end has an exclamation mark."""
    draw = random.Random(seed)
    words = "the of and in is was for on with (as by) it's IT'S from that this which".split()

    def item():
        return f"{draw.choice((1, 12, 2024, 12345))}. {' '.join(draw.choices(words, k=3))}."

    return [f"{item()}\n\n{item()}  {item()} The end!" for _ in range(count)]


TEXTS, MORE_TEXTS = numbered_lists("first"), numbered_lists("more")


def write_json(path, value):
    path.write_text(json.dumps(value))


def write_shape(folder, bos, eos, **tokenizer_config):
    ids = {"bos_token_id": bos, "eos_token_id": eos}
    write_json(folder / "config.json", SHAPE | ids)
    write_json(folder / "generation_config.json", ids)
    write_json(folder / "tokenizer_config.json", {"model_max_length": 8192} | tokenizer_config)


def write_bpe(folder, split=None, regex=True, start=None, end=END, **config):
    """Writes a byte-level tokenizer. Its class, GPT2Tokenizer, knows nothing of `split`."""
    special = [END, TURN_START, TURN_END]
    tokenizer = Tokenizer(models.BPE())
    to_bytes = pre_tokenizers.ByteLevel(add_prefix_space=False, use_regex=regex)
    tokenizer.pre_tokenizer = pre_tokenizers.Sequence([split, to_bytes]) if split else to_bytes
    tokenizer.decoder = decoders.ByteLevel()
    tokenizer.post_processor = processors.ByteLevel(trim_offsets=False)
    trainer = trainers.BpeTrainer(
        vocab_size=VOCAB,
        special_tokens=special,
        initial_alphabet=pre_tokenizers.ByteLevel.alphabet(),
        show_progress=False,
    )
    tokenizer.train_from_iterator(TEXTS, trainer)
    tokenizer.save(str(folder / "tokenizer.json"))
    named = {"bos_token": start or END, "eos_token": end}
    write_json(folder / "special_tokens_map.json", named)
    ids = map(special.index, named.values())
    write_shape(folder, *ids, tokenizer_class="GPT2Tokenizer", **named, **config)


def write_smollm2(folder, **config):
    write_bpe(folder, pre_tokenizers.Digits(individual_digits=True), **config)


def write_instruct(folder):
    write_smollm2(folder, start=TURN_START, end=TURN_END, chat_template=TEMPLATE)


def write_gpt4(folder):
    write_bpe(folder, pre_tokenizers.Split(Regex(GPT4_SPLIT), "isolated"), regex=False)


def write_llama3(folder):
    """Writes a tokenizer that begins each text with its start token."""
    write_bpe(folder, pre_tokenizers.Split(Regex(GPT4_SPLIT), "isolated"), False, TURN_START)
    tokenizer = Tokenizer.from_file(str(folder / "tokenizer.json"))
    tokenizer.post_processor = processors.TemplateProcessing(
        single=f"{TURN_START} $A", special_tokens=[(TURN_START, 1)]
    )
    tokenizer.save(str(folder / "tokenizer.json"))


def write_sentencepiece(folder):
    model = io.BytesIO()
    sentencepiece.SentencePieceTrainer.train(
        sentence_iterator=iter(TEXTS),
        model_writer=model,
        model_type="bpe",
        vocab_size=VOCAB,
        byte_fallback=True,
        normalization_rule_name="identity",
        remove_extra_whitespaces=False,
        num_threads=1,
        minloglevel=2,
    )
    (folder / "tokenizer.model").write_bytes(model.getvalue())
    named = {"bos_token": "<s>", "eos_token": "</s>", "unk_token": "<unk>"}
    write_shape(folder, 1, 2, tokenizer_class="LlamaTokenizer", add_bos_token=True, **named)


# Each family has its writer, and the token that ends a document, with its id.
FAMILIES = {
    "smollm2": (write_smollm2, END, 0),
    "instruct": (write_instruct, END, 0),
    "gpt2": (write_bpe, END, 0),
    "gpt4": (write_gpt4, END, 0),
    "llama3": (write_llama3, END, 0),
    "sentencepiece": (write_sentencepiece, "</s>", 2),
}


@dataclasses.dataclass
class Export:
    """An export, with what its run saw and what transformers must find."""

    directory: Path
    end_id: int
    documents: list[list[int]]  # From the worker's shards and the validation text.
    validation: list[list[int]]
    loss: float
    expected: dict


class TrainedAs(guide.Case):
    def setUp(self):
        self.exports = {}

    def new_site(self):
        site = self.enterContext(TextRun(workers=1))
        site.write("text.jsonl", json_lines(TEXTS))
        return site

    def init(self, site, flags, change="{}"):
        self.shell(f"dilococtl config init run.yaml --text text.jsonl {SIZES} {flags}", site.dir)
        plain = {"security": {"tls": "off"}, "sync": {"interval": 20, "overlap": 0}}
        plain["listen"] = site.settings["listen"]
        guide.edit(Path(site.path("run.yaml")), change, plain, {"sync": {"deadline": "10m"}})

    def train(self, name, site, end_id, run="run.yaml", state="state", **expected):
        """Trains the run to its end, and exports it from the running coordinator."""
        command = [harness.COORDINATOR, "--config", site.path(run)]
        site.coordinator = site.start_program(command, "coordinator")
        site.wait_log(site.coordinator, "serving run=")
        site.start_worker(0)
        site.finish()
        done = site.ctl("export", "--out", site.path(name))
        self.assertEqual(done.returncode, 0, done.stderr)
        loss = site.status()["losses"]["newest"]
        self.assertEqual(site.coordinator.terminate(), 0)

        valid = np.load(site.path(state, "inputs/text/valid.npy")).tolist()
        shards = [array.array("I", shard.read_bytes()).tolist() for shard in site.shards(0)]
        self.assertTrue(shards)
        documents = []
        for ids in (valid, *shards):
            ends = [i for i, token in enumerate(ids) if token == end_id]
            self.assertGreater(len(ends), 1, f"{name} has another separator")
            documents += [ids[a + 1 : b] for a, b in zip([-1, *ends], ends, strict=False)]
        length = expected.pop("seq_len", SEQ_LEN)
        sequences = [valid[i : i + length + 1] for i in range(0, len(valid) - length, length)]
        directory = Path(site.path(name))
        self.exports[name] = Export(directory, end_id, documents, sequences, loss, expected)
        return directory

    def pretrain(self, name, family, change="{}", **expected):
        write, end, end_id = FAMILIES[family]
        site = self.new_site()
        os.mkdir(site.path("shape"))
        write(Path(site.path("shape")))
        self.init(site, "--model ./shape --from-scratch --tokens 30k", change)
        guide.edit(Path(site.path("run.yaml")), "train: {optimizer: {lr: 0.01}}")
        new = {"context": SEQ_LEN, "max_length": SEQ_LEN, "eos_token": end, "stops": [end_id]}
        self.train(name, site, end_id, **new | expected)
        return site

    def fine_tune(self, family, pretrained):
        """The base model has the new model's weights, and all other files of its shape."""
        site = self.new_site()
        base = Path(shutil.copytree(pretrained.path("shape"), site.path("base")))
        shutil.copy(pretrained.path(f"new-{family}", "model.safetensors"), base)
        self.init(site, "--model ./base --tokens 10k")
        _, end, end_id = FAMILIES[family]
        kept = {"context": SHAPE_CONTEXT, "max_length": SHAPE_CONTEXT, "eos_token": end}
        if family == "instruct":
            kept |= {"eos_token": TURN_END, "stops": [2, 0], "turn": f"{TURN_START}Hi{TURN_END}"}
        export = self.train(f"tuned-{family}", site, end_id, **kept)
        self.assertEqual(self.scaling_of(export), SCALING)

    def scaling_of(self, export):
        return json.loads((export / "config.json").read_text()).get("rope_scaling")

    def add_a_text_and_context(self, site):
        """The added text names no separator, and the tokenizer's own would end a turn."""
        site.write("more.jsonl", json_lines(MORE_TEXTS))
        shutil.copy(site.path("run.yaml"), site.path("more.yaml"))
        guide.edit(
            Path(site.path("more.yaml")),
            "{data: {text: more.jsonl, seq_len: 128}, state: {dir: more}, train: {tokens: 50k}}",
        )
        self.shell(
            "dilococtl fork run.yaml --at round:5 --restart-schedule --config more.yaml", site.dir
        )
        shutil.rmtree(site.path("scratch-0"))
        longer = {"seq_len": 128, "context": 128, "max_length": 128}
        self.train("forked", site, 0, "more.yaml", "more", eos_token=END, stops=[0], **longer)

    def export_an_earlier_run_again(self):
        """Up to release 0.8.0, config init copied the shape's context and its scaling."""
        scaling = {"type": "llama3", "factor": 8, "original_positions": 16}
        copied = {"model": {"max_positions": SHAPE_CONTEXT, "rope_scaling": scaling}}
        site = self.pretrain("earlier", "instruct", json.dumps(copied))
        self.shell("dilococtl export --config run.yaml --out again", site.dir)
        first, again = self.exports["earlier"].directory, Path(site.path("again"))
        weights = [(folder / "model.safetensors").read_bytes() for folder in (first, again)]
        self.assertEqual(*weights)
        self.assertEqual(self.scaling_of(again), SCALING)  # The weights were trained with it.
        self.exports["again"] = dataclasses.replace(self.exports["earlier"], directory=again)

    def use_exports(self):
        requests = {
            str(export.directory): {
                "texts": TEXTS + MORE_TEXTS,
                "prompt": TEXTS[0],
                "sequences": export.validation,
            }
            for export in self.exports.values()
        }
        home = Path(self.enterContext(harness.Cluster()).dir)
        write_json(home / "requests.json", requests)
        script = Path(__file__).with_name("in_transformers.py")
        env = os.environ | guide.ENV | {"HF_HOME": str(home)}
        done = harness.run([sys.executable, script, home / "requests.json"], env=env)
        self.assertEqual(done.returncode, 0, done.stderr)
        return json.loads(done.stdout.splitlines()[-1])

    def check_exports(self):
        used = self.use_exports()
        for name, export in self.exports.items():
            seen = used[str(export.directory)]
            known = set(map(tuple, seen["ids"]))
            with self.subTest(name, check="ids"):
                other = sum(tuple(ids) not in known for ids in export.documents)
                self.assertEqual(other, 0, f"of {len(export.documents)} documents")
            with self.subTest(name, check="loss"):
                self.assertAlmostEqual(seen["loss"], export.loss, delta=1e-4)
            with self.subTest(name, check="generate"):
                self.assertEqual(seen["written"], [export.end_id])
            with self.subTest(name, check="description"):
                seen["start"] = seen["ids"][0][: -len(seen["bare_ids"][0])]
                self.assertEqual({key: seen[key] for key in export.expected}, export.expected)

    def test_exports_of_new_and_continued_models(self):
        for family in FAMILIES:
            site = self.pretrain(f"new-{family}", family)
            self.fine_tune(family, site)
            if family == "instruct":
                self.add_a_text_and_context(site)
        for family in ("instruct", "sentencepiece"):
            self.pretrain(f"start-{family}", family, BOS % "true", start=[1])
        self.pretrain("without-start", "llama3", BOS % "false", start=[])
        self.export_an_earlier_run_again()
        self.check_exports()
        for family in FAMILIES:
            self.assertIsNone(self.scaling_of(self.exports[f"new-{family}"].directory))

    def test_a_shorter_stage_keeps_the_context_and_the_start_token(self):
        site = self.pretrain("trunk", "instruct", BOS % "true")
        site.write("more.jsonl", json_lines(MORE_TEXTS))
        more = Path(shutil.copy(site.path("run.yaml"), site.path("more.yaml")))
        guide.edit(
            more,
            "{data: {text: more.jsonl, seq_len: 32}, state: {dir: more}, train: {tokens: 50k}}",
        )
        self.shell("dilococtl fork run.yaml --at round:5 --continue --config more.yaml", site.dir)
        self.shell("dilococtl export --config more.yaml --out shorter", site.dir)
        config = json.loads(Path(site.path("shorter/config.json")).read_text())
        self.assertEqual((config["max_position_embeddings"], config["bos_token_id"]), (SEQ_LEN, 1))

    def test_a_fork_keeps_an_inherited_separator_beside_another(self):
        site = self.pretrain("trunk", "instruct")
        texts = [
            {"name": "text", "path": "text.jsonl", "separator": END},
            {"name": "inherits", "path": "inherits.jsonl"},
            {"name": "own", "path": "own.jsonl", "separator": TURN_END},
        ]
        for text in texts[1:]:
            site.write(text["path"], json_lines(numbered_lists(text["name"])))
        more = Path(shutil.copy(site.path("run.yaml"), site.path("more.yaml")))
        guide.edit(more, "{state: {dir: more}, train: {tokens: 50k}}", {"data": {"text": texts}})
        self.shell("dilococtl fork run.yaml --at round:5 --continue --config more.yaml", site.dir)
        recipe = json.loads(Path(site.path("more/inputs/text/recipe.json")).read_text())
        separators = [source["spec"]["separator"] for source in recipe["sources"]]
        self.assertEqual(separators, [END, END, TURN_END])
        self.shell("dilococtl config check more.yaml", site.dir)


if __name__ == "__main__":
    harness.main()
