"""Reads a plain text file for `diloco.sft` as one text, and cuts its tokens into sequences.

rows.py loads such files in pieces with `load_texts`. check.py then calls `as_sequences`, which
joins the pieces' tokens and cuts them to the training length.
"""

import zlib
from collections.abc import Callable, Iterator
from typing import Any

import datasets
import trl

from .cache import cache_key
from .files import Decoder, unpacked

EDGES = "diloco_edges"  # This column says whether a piece begins its file, and whether it ends it.
# If a piece begins or ends inside a line, these columns have the text on both sides of that cut.
_FIRST_CUT, _LAST_CUT = "diloco_first_cut", "diloco_last_cut"
_FEATURES = datasets.Features(
    {
        "text": datasets.Value("string"),
        EDGES: datasets.List(datasets.Value("bool")),
        _FIRST_CUT: datasets.List(datasets.Value("string")),
        _LAST_CUT: datasets.List(datasets.Value("string")),
    }
)
_SIDE_CHARACTERS = 512
_PIECE_CHARACTERS = 32_768  # Tokenising a whole file at once could exhaust the memory.
_PASSAGE_LINES = 32  # The mean length of a passage in a text without blank lines.


def load_texts(
    files: list[str], decoder: Decoder, is_stream: bool, in_passages: bool, cuts: bool
) -> Any:
    """Returns the files in pieces. Passages are small pieces, which can be held out.

    With `cuts`, a piece may end inside a long line.
    """
    given = dict(files=unpacked(files), decoder=decoder, cuts=cuts, key=cache_key(files=files))
    kind = datasets.IterableDataset if is_stream else datasets.Dataset
    lines = _PASSAGE_LINES if in_passages else 0
    pieces = kind.from_generator(_pieces, _FEATURES, gen_kwargs={**given, "lines": lines})
    if in_passages and len(pieces) == 1:
        return kind.from_generator(_pieces, _FEATURES, gen_kwargs={**given, "lines": 1})
    return pieces


def _pieces(
    files: list[str], decoder: Decoder, cuts: bool, lines: int, key: str
) -> Iterator[dict[str, Any]]:
    """Unless `lines` is 0, a piece ends after a blank line, or after about so many lines."""
    for file in files:
        text, begins, first = "", True, None
        for line in decoder.lines(file, cuts):
            # A passage's ends depend only on the lines there, so edits elsewhere do not move them.
            is_due = lines and (text.endswith("\n\n") or zlib.crc32(line.encode()) % lines == 0)
            # A long line ends its piece as if it were whole, so that the later pieces do not move.
            is_full = len(text) > _PIECE_CHARACTERS or (first and text.endswith("\n"))
            if (is_due or is_full) and line.strip() and text.strip():
                sides = [text[-_SIDE_CHARACTERS:], line[:_SIDE_CHARACTERS]]
                last = None if text.endswith("\n") else sides
                yield {"text": text, EDGES: [begins, False], _FIRST_CUT: first, _LAST_CUT: last}
                text, begins, first = "", False, last
            text += line
        if text.strip():
            text = text.rstrip("\n") + "\n"
            yield {"text": text, EDGES: [begins, True], _FIRST_CUT: first, _LAST_CUT: None}


def _overhang(encode: Callable[[str], list[int]], before: str, after: str) -> str:
    """Returns the start of `after` that belongs to a token which begins before the cut."""
    whole = encode(before + after)
    for count in range(min(len(after), _SIDE_CHARACTERS // 2)):
        tokens = encode(before + after[:count])
        if tokens == whole[: len(tokens)]:
            return after[:count]
    return ""


def _tokens_of(encode: Callable[[str], list[int]], piece: dict[str, Any]) -> list[int]:
    """Returns the tokens that the piece has within its whole lines."""
    text: str = piece["text"]
    if piece[_LAST_CUT]:
        text += _overhang(encode, *piece[_LAST_CUT])
    if piece[_FIRST_CUT]:
        taken = _overhang(encode, *piece[_FIRST_CUT])
        text = text.removeprefix(taken)
        # Many tokenizers put a space before a text, which a piece inside a line must not get.
        for context in (piece[_FIRST_CUT][0] + taken, "\n"):
            known, tokens = encode(context), encode(context + text)
            if tokens[: len(known)] == known:  # Otherwise a token spans the cut.
                return tokens[len(known) :]
    return encode(text)


def as_sequences(pieces: Any, tokenizer: Any, length: int, processes: int | None) -> Any:
    """Tokenises the pieces, and returns rows of `length` tokens without losing any text.

    Only the ends of a file get special tokens.
    """
    start = [token for token in tokenizer.encode("a")[:1] if token == tokenizer.bos_token_id]
    end = [tokenizer.eos_token_id]

    def encode(text: str) -> list[int]:
        return list(tokenizer.encode(text, add_special_tokens=False, verbose=False))

    def tokenise(piece: dict[str, Any]) -> dict[str, list[int]]:
        tokens = _tokens_of(encode, piece)
        begins_file, ends_file = piece[EDGES]
        return {"input_ids": (start if begins_file else []) + tokens + (end if ends_file else [])}

    options = {"num_proc": processes, "writer_batch_size": 50}
    is_stream = isinstance(pieces, datasets.IterableDataset)
    tokens = pieces.map(tokenise, **({} if is_stream else options)).select_columns("input_ids")
    sequences = trl.pack_dataset(tokens, length, "wrapped")
    return sequences.filter(lambda row: len(row["input_ids"]) > 1)  # One token has no loss.
