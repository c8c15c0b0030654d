"""Turns a text into a tokenizer and token shards, which later runs reuse."""

import hashlib
import json
import os
import re
import shutil
import tempfile
from pathlib import Path

from .console import say
from .corpus import (
    BIBLE_PROMPT,
    VALID_EVERY,
    Corpus,
    bible_chapters,
    check_table,
    first_words,
    prompt_from,
)
from .machine import Machine
from .model import VOCAB, Model, slug
from .processes import flags


def _short_hash(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return digest.hexdigest()[:8]


def source_name(corpus: Corpus | None) -> str:
    return slug(corpus.path.stem) if corpus else "kjv"


def directory_name(corpus: Corpus | None, model: Model, workers: int) -> str:
    """The name covers everything that the shards depend on."""
    text = f"-{_short_hash(corpus.path)}" if corpus else ""
    if corpus and corpus.field:
        text += "-" + hashlib.sha256(os.fsencode(corpus.field)).hexdigest()[:8]
    tokenizer = f"-{_short_hash(model.tokenizer)}" if model.tokenizer else ""
    return f"data-{source_name(corpus)}{text}-{workers}{tokenizer}"


def exists(data: Path) -> bool:
    return (data / "dataset.json").exists()


def prepare(
    machine: Machine, data: Path, corpus: Corpus | None, model: Model, workers: int
) -> None:
    """Creates the directory `data` atomically. Without a corpus, the text is the Bible."""
    if exists(data):
        say(f"text: reusing the tokens in {data}")
        return
    data.parent.mkdir(parents=True, exist_ok=True)
    partial = Path(tempfile.mkdtemp(prefix=f"{data.name}.partial-", dir=data.parent))
    try:
        if corpus:
            say(f"text: {corpus.path}")
        _tokenize(machine, partial, corpus or _write_bible(machine, partial), model, workers)
        if corpus and corpus.is_table:
            check_table(corpus.path, partial / "dataset.json")
        prompt = _prompt(machine, partial, corpus) if corpus else BIBLE_PROMPT
        (partial / "prompt").write_text(prompt + "\n")
        partial.rename(data)
    except OSError:
        if not exists(data):  # Otherwise another quickstart was faster.
            raise
    finally:
        machine.processes.stop_all()  # An interrupted tokenizer may still be writing.
        shutil.rmtree(partial, ignore_errors=True)


def _prompt(machine: Machine, data: Path, corpus: Corpus) -> str:
    if not corpus.is_table:
        return first_words(corpus.path, corpus.field)
    inspect = ["data", "inspect", str(data / "train-0.bin"), "--json"]
    shard = machine.processes.output("reading the tokens", [machine.programs.ctl, *inspect])
    # The shard may begin with a start token, such as <s>, which `sample` adds by itself.
    return prompt_from(re.sub(r"^<[^\s<>]+>", "", json.loads(shard)["text"]))


def _write_bible(machine: Machine, out: Path) -> Corpus:
    say("text: the King James Bible, one document per chapter")
    verses = machine.processes.output(
        "reading the Bible (Debian package bible-kjv)", ["bible", "-f", "Ge1:1-Rev22:21"]
    )
    (out / "text.txt").write_text(bible_chapters(verses))
    return Corpus(out / "text.txt", has_chapters=True)


def _tokenize(machine: Machine, out: Path, corpus: Corpus, model: Model, workers: int) -> None:
    worker = machine.programs.worker
    source = ["--in", str(corpus.path), *flags(field=corpus.field)]
    tokenizer = model.tokenizer or out / "pieces.model"
    if model.tokenizer:
        say(f"tokenizer: {tokenizer}")
    else:
        say(f"tokenizer: training a byte-pair encoding of {VOCAB} tokens")
        machine.processes.run(
            "training the tokenizer",
            [worker, "train-tokenizer", *source, *flags(out=tokenizer, vocab=VOCAB)],
        )
    say(f"tokens: one shard per worker; every {VALID_EVERY}th document is held out")
    arguments = flags(
        document_per_line=corpus.document_per_line,
        out=out,
        tokenizer=tokenizer,
        valid_every=VALID_EVERY,
        parts=workers,
        dtype=model.dtype,
    )
    if corpus.has_chapters:
        arguments.append("--json-lines=false")
    machine.processes.run("tokenizing", [worker, "tokenize", *source, *arguments])
