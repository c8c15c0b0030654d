"""Simulates toy runs whose steps and syncs take as long as those of a real job.

The real job has 1 B parameters, and a site that trains 450,000 tokens a second (eight H100s). One
token a parameter then takes a site 2,222 s, and one byte a parameter takes 80 s at 100 Mbit/s. A
toy run keeps both figures.
"""

import dataclasses
import json
import sys
import tempfile
from pathlib import Path

import daemons
import english
import lab
import programs
import yaml
from daemons import Json

SECONDS_A_TOKEN_A_PARAMETER = 1e9 / 450_000
CLOCK = 50  # The simulated clock runs this much faster, which keeps rounds within their deadlines.
VOCAB = 512
WIDTHS = {43_168: (32, 96), 133_440: (64, 176)}  # Hidden and MLP, by the number of parameters.


@dataclasses.dataclass(frozen=True)
class Toy:
    """A run from the file of `config init`. The fields identify its result."""

    parameters: int
    tokens: int
    sites: int = 1
    mbit: int | None = None  # Each site's link in the real job; None is unlimited.
    flags: Json = dataclasses.field(default_factory=dict)  # More flags for `config init`.
    change: Json = dataclasses.field(default_factory=dict)  # Laid over the file.
    seed: int = 1
    text: str = "select"  # The held-out text: `select` or `valid`.


def seconds_to_train(tokens: float, parameters: int) -> float:
    return tokens / parameters * SECONDS_A_TOKEN_A_PARAMETER


def texts() -> english.Texts:
    entries = english.documents(english.GCIDE)
    return {"select": entries[:400], "valid": entries[400:800], "train": entries[800:]}


def run_file(toy: Toy, corpus: Path, work: Path) -> Json:
    hidden, ffn = WIDTHS[toy.parameters]
    shape = {"model_type": "llama", "vocab_size": VOCAB, "tie_word_embeddings": True}
    sizes = {"hidden_size": hidden, "intermediate_size": ffn, "max_position_embeddings": 512}
    counts = {"num_hidden_layers": 2, "num_attention_heads": 2}
    (work / "config.json").write_text(json.dumps(shape | sizes | counts))
    # Any text gives the run the defaults for a shared one.
    (work / "text.txt").write_text(" ".join(map(str, range(10_000))))
    flags = {"model": work / "config.json", "tokenizer": corpus / "tokenizer.model"}
    more = {"text": work / "text.txt", "tokens": toy.tokens, "workers": toy.sites, "seq-len": 128}
    programs.control("config", flags | more | toy.flags, "init", str(work / "run.yaml"))
    run = daemons.pinned(work / "run.yaml")
    del run["data"]["text"]
    run["data"] |= {"manifest": str(corpus / "train/dataset.json"), "assignment": "leased"}
    run["eval"] = {
        "shard": str(corpus / f"{toy.text}.bin"),
        "tokens": "all",
        "every": "100000 rounds",
    }
    common: Json = {"run": {"seed": toy.seed}}
    # One fragment simulates faster, and parts matter only on a link that takes time.
    if toy.mbit is None:
        common["sync"] = {"fragments": 1}
    return dict(daemons.merged(daemons.merged(run, common), toy.change))


def simulate(toy: Toy, corpus: Path) -> Json:
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as scratch:
        work = Path(scratch)
        run = run_file(toy, corpus, work)
        (work / "run.yaml").write_text(yaml.safe_dump(run))
        step = seconds_to_train(run["train"]["batch_tokens"], toy.parameters) / CLOCK
        flags = {"config": work / "run.yaml", "out": work / "out", "data": corpus / "train"}
        more = {"workers": toy.sites, "step-time": f"{1000 * step:.0f}ms"}
        if toy.mbit:
            more["links"] = round(toy.mbit * 1e6 * toy.parameters / 1e9 * CLOCK)
        programs.simulate(flags | more | {"checkpoint-every": "24h"})
        report = json.loads((work / "out/report.json").read_text())
        last = json.loads((work / "out/rounds.json").read_text().splitlines()[-1])
    return {
        "loss": round(report["eval_loss"], 4),
        "seconds": round(report["virtual_seconds"] * CLOCK),
        "rounds": last["round"],
        "rate": run["train"]["optimizer"]["lr"],
    }


class Results:
    """Records each run in `file`. Without `out`, a run that has no record is an error."""

    def __init__(self, file: Path, out: Path | None = None) -> None:
        self._file, self._out = file, out
        self._records = lab.records(file)

    def of(self, toy: Toy) -> Json:
        fields = dataclasses.asdict(toy)
        for record in self._records:
            if record["run"] == fields:
                return record
        if self._out is None:
            raise SystemExit(f"{toy} has no result in {self._file}; train it with --out")
        corpus = self._out.resolve() / "scaled/corpus"
        english.prepare(corpus, texts, VOCAB)
        record = {"run": fields, **simulate(toy, corpus)}
        print(json.dumps(record), file=sys.stderr, flush=True)
        lab.append(self._file, record)
        self._records.append(record)
        return record
