"""Reads a plain text file for `diloco.sft` as one text, and cuts its tokens into sequences.

rows.py loads such files in pieces with `load_texts`. check.py then calls `as_sequences`, which
joins the pieces' tokens and cuts them to the training length.
"""

import zlib
from collections.abc import Iterator
from typing import Any

import datasets
import trl

from .cache import cache_key
from .files import Decoder, unpacked

EDGES = "diloco_edges"  # This column says whether a piece begins its file, and whether it ends it.
_BEFORE = "diloco_before"  # If a piece begins inside a line, this column has the preceding text.
_FEATURES = datasets.Features(
    {
        "text": datasets.Value("string"),
        EDGES: datasets.List(datasets.Value("bool")),
        _BEFORE: datasets.Value("string"),
    }
)
_BEFORE_CHARACTERS = 64
_PIECE_CHARACTERS = 32_768  # Tokenising a whole file at once could exhaust the memory.
_PASSAGE_LINES = 32  # The mean length of a passage in a text without blank lines.


def load_texts(files: list[str], decoder: Decoder, is_stream: bool, in_passages: bool) -> Any:
    """Returns the files in pieces. Passages are small pieces, which can be held out."""
    given = {"files": unpacked(files), "decoder": decoder, "key": cache_key(files=files)}
    kind = datasets.IterableDataset if is_stream else datasets.Dataset
    lines = _PASSAGE_LINES if in_passages else 0
    pieces = kind.from_generator(_pieces, _FEATURES, gen_kwargs={**given, "lines": lines})
    if in_passages and len(pieces) == 1:
        return kind.from_generator(_pieces, _FEATURES, gen_kwargs={**given, "lines": 1})
    return pieces


def _pieces(files: list[str], decoder: Decoder, lines: int, key: str) -> Iterator[dict[str, Any]]:
    """Unless `lines` is 0, a piece ends after a blank line, or after about so many lines."""
    for file in files:
        text, begins, before = "", True, None
        for line in decoder.lines(file):
            # A passage's ends depend only on the lines there, so edits elsewhere do not move them.
            is_due = lines and (text.endswith("\n\n") or zlib.crc32(line.encode()) % lines == 0)
            if (is_due or len(text) > _PIECE_CHARACTERS) and line.strip() and text.strip():
                yield {"text": text, EDGES: [begins, False], _BEFORE: before}
                before = None if text.endswith("\n") else text[-_BEFORE_CHARACTERS:]
                text, begins = "", False
            text += line
        if text.strip():
            yield {"text": text.rstrip("\n") + "\n", EDGES: [begins, True], _BEFORE: before}


def as_sequences(pieces: Any, tokenizer: Any, length: int, processes: int | None) -> Any:
    """Tokenises the pieces, and returns rows of `length` tokens without losing any text.

    Only the ends of a file get special tokens.
    """
    start = [token for token in tokenizer.encode("a")[:1] if token == tokenizer.bos_token_id]
    end = [tokenizer.eos_token_id]

    def encode(text: str) -> list[int]:
        return list(tokenizer.encode(text, add_special_tokens=False, verbose=False))

    def encode_after(before: str | None, text: str) -> list[int]:
        """Many tokenizers put a space before a text, which a piece inside a line must not get."""
        for context in (before, "\n") if before else ():
            known, tokens = encode(context), encode(context + text)
            if tokens[: len(known)] == known:  # Otherwise a token spans the cut.
                return tokens[len(known) :]
        return encode(text)

    def tokenise(piece: dict[str, Any]) -> dict[str, list[int]]:
        tokens = encode_after(piece[_BEFORE], piece["text"])
        begins_file, ends_file = piece[EDGES]
        return {"input_ids": (start if begins_file else []) + tokens + (end if ends_file else [])}

    options = {"num_proc": processes, "writer_batch_size": 50}
    is_stream = isinstance(pieces, datasets.IterableDataset)
    tokens = pieces.map(tokenise, **({} if is_stream else options)).select_columns("input_ids")
    sequences = trl.pack_dataset(tokens, length, "wrapped")
    return sequences.filter(lambda row: len(row["input_ids"]) > 1)  # One token has no loss.
