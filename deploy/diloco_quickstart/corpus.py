"""The text to train on: the user's file, or the King James Bible."""

import json
import os
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

from .console import UsageError

VALID_EVERY = 20  # Every 20th document is held out for evaluation.
BIBLE_PROMPT = "And the LORD said"
_MIN_BYTES = 200_000
_TABLE_MAGIC = (b"PAR1\x15", b"ARROW1\0", b"\xff\xff\xff\xff")


@dataclass(frozen=True)
class Corpus:
    path: Path
    document_per_line: bool = False
    field: str | None = None
    is_table: bool = False
    has_chapters: bool = False  # A blank line ends each document.


def check(path: Path, workers: int, field: str | None = None) -> Corpus:
    """Rejects an unusable file before the build starts, and decides what a document is."""
    where = f"--text {path}"
    if not path.is_file() or not os.access(path, os.R_OK):
        raise UsageError(f"{where}: not a readable file")
    with path.open("rb") as file:
        if file.read(8).startswith(_TABLE_MAGIC):
            return Corpus(path, field=field, is_table=True)
    if path.suffix.lower() in (".gz", ".zst", ".xz", ".bz2", ".zip"):
        raise UsageError(f"{where}: the file is compressed; decompress it first")
    size = path.stat().st_size
    if size < _MIN_BYTES:
        raise UsageError(f"{where}: the file has {size} bytes; at least {_MIN_BYTES} are needed")

    offset = lines = paragraphs = length = longest = 0
    with path.open("rb") as file:
        for line in file:
            _check_encoding(where, line, offset)
            offset += len(line)
            if line.isspace():
                length = 0
                continue
            lines += 1
            paragraphs += length == 0
            length += len(line)
            longest = max(longest, length)
    if lines < VALID_EVERY + workers:
        raise UsageError(
            f"{where}: {workers} workers need at least {VALID_EVERY + workers} lines of text, "
            f"and the file has {lines}: split it into more lines"
        )
    # Few paragraphs, or one very long one, would leave some shards with too little text.
    return Corpus(path, paragraphs < 2 * VALID_EVERY + workers or longest > size / 10, field)


def check_table(path: Path, manifest: Path) -> None:
    """The amount of text in a table is known only once it is tokenized."""
    shards = json.loads(manifest.read_bytes())["shards"]
    size, rows = (sum(shard[key] for shard in shards) for key in ("text_bytes", "documents"))
    if size < _MIN_BYTES or rows < VALID_EVERY:
        raise UsageError(
            f"--text {path}: the table has {size} bytes of text in {rows} rows; "
            f"at least {_MIN_BYTES} bytes and {VALID_EVERY} rows are needed"
        )


def _check_encoding(where: str, line: bytes, offset: int) -> None:
    if b"\0" in line:
        raise UsageError(f"{where}: found NUL bytes (a binary file or UTF-16); expected UTF-8 text")
    try:
        line.decode()
    except UnicodeDecodeError as error:
        raise UsageError(
            f"{where}: invalid UTF-8 at byte position {offset + error.start}; "
            "convert the file, for example with iconv -f latin1 -t utf-8"
        ) from error


def prompt_from(text: str) -> str:
    words = text.lstrip().partition("\n")[0].split()[:4]
    # JSON can hold half a surrogate pair, which UTF-8 cannot.
    return " ".join(words)[:60].encode(errors="replace").decode()


def first_words(path: Path, field: str | None = None) -> str:
    """Returns a prompt from the start of a file that the tokenizer has accepted."""
    with path.open(encoding="utf-8-sig") as file:
        for line in filter(str.strip, file):
            try:
                text = str(json.loads(line)[field or "text"])
            except (ValueError, LookupError, TypeError):
                text = line
            if prompt := prompt_from(text):
                return prompt
    return ""


def bible_chapters(verses: str) -> str:
    """Turns the output of `bible -f` into one paragraph a chapter, without verse numbers."""
    chapters = groupby(verses.splitlines(), key=lambda verse: verse.partition(":")[0])
    return "\n".join(
        "".join(verse.partition(" ")[2] + "\n" for verse in chapter) for _, chapter in chapters
    )
