"""Decides which local files a site of `diloco.sft` reads, and turns their bytes into text.

rows.py calls `check_files` with the files that `datasets` has chosen, and gives `datasets` the
files that `as_utf8` returns. text.py reads with `Decoder.lines`.
"""

import codecs
import contextlib
import csv
import dataclasses
import io
import itertools
import json
import os
import re
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, TextIO

import datasets
from datasets.data_files import FILES_TO_IGNORE, SPLIT_KEYWORDS
from datasets.utils.file_utils import xopen

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.private import private_directory
from .cache import cache_key

_MAX_LISTED = 10
_DATA_SUFFIXES = set(
    ".json .jsonl .ndjson .csv .tsv .parquet .arrow .txt .text .md .xml .xls .xlsx .ods .zip .tar "
    ".gz .bz2 .xz .zst".split()
)
_NOT_DATA = re.compile(r"(readme|licen[cs]e)\b.*|state\.json", re.IGNORECASE)
_SPLIT_OF = {word: str(split) for split, words in SPLIT_KEYWORDS.items() for word in words}
_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32",  # It begins like the mark of UTF-16.
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8-sig",
}
# The decoder puts a NUL where bytes are invalid. No text has one, so its record is malformed.
_INVALID = "\0"
codecs.register_error("diloco", lambda error: (_INVALID, getattr(error, "end")))  # noqa: B009
_MAX_RECORD = 256 << 20  # A line of JSON Lines or a cell of a table has at most so many characters.
csv.field_size_limit(_MAX_RECORD)
_LONG_LINE = 256 << 10  # A text's line of so many characters is read in parts.
_PART = 32 << 10
_CUT = re.compile(r"(?<=\S) \S")  # A part ends between two words, if the line has any.


def listed(items: Iterable[object]) -> str:
    """Names the first few, with control characters escaped."""
    texts = [repr(item) for item in items]
    more = len(texts) - _MAX_LISTED
    first = ", ".join(texts[:_MAX_LISTED])
    return f"{first} and {more} more" if more > 0 else first


def check_files(found: list[str], splits: dict[str, list[str]]) -> None:
    """Refuses a directory or pattern, whose files are `found`, unless each has a clear split."""
    found = [os.path.abspath(file) for file in found if os.path.isfile(file)]
    assigned = {os.path.realpath(file) for files in splits.values() for file in files}
    if unread := [f for f in found if _is_data(Path(f)) and os.path.realpath(f) not in assigned]:
        raise DilocoError(
            f"these files would not be read: {listed(sorted(unread))}. `datasets` reads one "
            "format, and takes words such as train, test and dev in a name for splits; move or "
            "rename the files, or name each file in the `data_files` of a `datasets` list"
        )
    if not found:
        return
    root = os.path.commonpath([os.path.dirname(file) for file in found])
    split_of = {os.path.realpath(f): name for name, files in splits.items() for f in files}
    names = {file: os.path.relpath(file, root) for file in found}
    given = {names[f]: split_of[real] for f in found if (real := os.path.realpath(f)) in split_of}
    if len(given) < 2 or not any("train" in (split, _split_of(n)) for n, split in given.items()):
        return
    trained = {_shape(name) for name, split in given.items() if split == "train"}
    unclear = [name for name, split in given.items() if not _is_clear(name, split, trained)]
    if unclear:
        raise DilocoError(
            f"{root} may mix training rows with validation or test rows, judging by the names "
            f"{listed(sorted(unclear))}. Use the hub's layout, as in train.jsonl and test.jsonl or "
            "train/ and test/, or name each file in the `data_files` of a `datasets` list"
        )


def _is_data(file: Path) -> bool:
    if file.name in FILES_TO_IGNORE or _NOT_DATA.fullmatch(file.name):
        return False
    return file.suffix.lower() in _DATA_SUFFIXES and "diloco-scratch" not in file.parts


def _words(name: str) -> list[str]:
    """Returns the words in lower case, by camel case too, and with `testset` as `test`."""
    # "DevOps" and "DevGuide" name no split.
    spaced = re.sub(r"(?<=[a-z])(?<![dD]ev)(?=[A-Z])", " ", name).lower()
    words: list[str] = re.findall(r"[^\W\d_]+", spaced)
    stems = [re.sub(r"(dataset|sets?|data|split)$", "", word) for word in words]
    return [stem if stem in _SPLIT_OF else word for stem, word in zip(stems, words, strict=True)]


def _split_of(name: str) -> str:
    """Returns the split that a path's words suggest. A directory such as `train/` settles it."""
    for directory in Path(name).parent.parts:
        if directory in _SPLIT_OF:
            return _SPLIT_OF[directory]
    return next((_SPLIT_OF[word] for word in reversed(_words(name)) if word in _SPLIT_OF), "")


def _shape(name: str) -> tuple[str, ...]:
    return tuple("" if word in _SPLIT_OF else word for word in _words(name))


def _is_clear(name: str, split: str, trained: set[tuple[str, ...]]) -> bool:
    """Whether the name fits its split. `trained` has the shapes of the training files' names."""
    if split == "train":
        return _split_of(name) in ("", "train")
    path = Path(name)
    is_plain = re.fullmatch(rf"({'|'.join([split, *_SPLIT_OF])})([-_]?\d.*|\..*)", path.name)
    return bool(is_plain or _SPLIT_OF.keys() & path.parent.parts or _shape(name) in trained)


def unpacked(files: list[str]) -> list[str]:
    """Returns names for `xopen`, which reach into archives and compressed files."""
    manager = datasets.StreamingDownloadManager()
    return [*manager.iter_files(manager.extract([*map(str, files)]))]


def _parts(text: TextIO, cuts: bool) -> Iterator[tuple[int, int, str]]:
    """Yields each line's number, and its parts with their offsets. Only a long line has several."""
    for number in itertools.count(1):
        rest, start = text.readline(_LONG_LINE if cuts else -1), 0
        if not rest:
            return
        is_long = cuts and len(rest) == _LONG_LINE
        while is_long and len(rest) > _PART:
            match = _CUT.search(rest, _PART // 2, _PART)
            end = match.start() if match else _PART
            yield number, start, rest[:end]
            start += end
            rest = rest[end:] + ("" if rest.endswith("\n") else text.readline(end))
        yield number, start, rest.removesuffix("\n") + "\n"


def _records(file: str, text: TextIO, may_be_list: bool = False) -> Iterator[str]:
    """Yields whole lines. A JSON list, which `datasets` reads at once, is the last of them."""
    number = 1
    try:
        while line := text.readline(_MAX_RECORD + 1):
            if may_be_list and line.lstrip().startswith("["):
                line += text.read()
            elif len(line) > _MAX_RECORD:
                raise DilocoError(
                    f"{file}: line {number} has over {_MAX_RECORD} characters; write each row on "
                    "its own line, or give a long text as a .txt file"
                )
            may_be_list = may_be_list and line.isspace()
            yield line
            number += 1
    except MemoryError:
        raise DilocoError(
            f"{file}: the record that begins on line {number} does not fit into the memory; "
            "write each row on its own line"
        ) from None


@dataclasses.dataclass(frozen=True)
class Decoder:
    """Reads files in the encoding of their byte order mark, or else in `encoding`."""

    encoding: str = "utf-8"
    skip_bad: bool = False

    def lines(self, file: str, cuts: bool) -> Iterator[str]:
        """Yields the valid lines of a text, each with one newline. `cuts` divides a long one."""
        with self._open(file, newline=None) as text:
            for number, start, part in _parts(text, cuts):
                if self._is_valid(file, f"line {number}", part, start):
                    yield part if start else part.lstrip("\ufeff")
                elif start and part.endswith("\n"):
                    yield "\n"

    def directory(self, files: list[str], builder: Any) -> Path:
        """Returns the cache's directory for all that is made of the files as they are now."""
        key = cache_key(self, builder.name, getattr(builder.config, "sep", None), files=files)
        return private_directory(Path(datasets.config.HF_DATASETS_CACHE, f"diloco-{key}"))

    def as_utf8(self, files: list[str], builder: Any) -> list[str]:
        """Returns files that a builder of `datasets` for JSON, CSV or text reads rightly.

        They are the files themselves if all are valid UTF-8, and otherwise copies in the cache.
        """
        directory = self.directory(files, builder)
        if (directory / "valid").exists():
            return files
        inner = unpacked(files)
        if not self.skip_bad and all(self._encoding_of(file) == "utf-8" for file in inner):
            with open(os.devnull, "w", encoding="utf-8") as nowhere:
                for file in inner:
                    self._copy(file, builder, nowhere)
            (directory / "valid").touch()
            return files
        copies = [directory / f"{number}.{builder.name}" for number in range(len(inner))]
        for file, copy in zip(inner, copies, strict=True):
            if copy.exists() and not self.skip_bad:  # Every start reports what it skips.
                continue
            # Every rank makes the copy, and `datasets` would rebuild its cache for a newer one.
            with tempfile.NamedTemporaryFile("w", encoding="utf-8", dir=directory) as partial:
                self._copy(file, builder, partial)
                partial.flush()
                os.fsync(partial.fileno())  # A restart trusts the copy, also after a power cut.
                with contextlib.suppress(FileExistsError):
                    copy.hardlink_to(partial.name)
        return [str(copy) for copy in copies]

    def _copy(self, file: str, builder: Any, out: Any) -> None:
        if builder.name == "text":
            out.writelines(self.lines(file, cuts=False))
        elif builder.name == "json":
            with self._open(file, newline=None) as text:
                out.writelines(self._json(file, text))
        else:
            separator = builder.config.sep
            with self._open(file, newline="") as text:
                csv.writer(out, delimiter=separator).writerows(self._table(file, text, separator))

    def _json(self, file: str, text: TextIO) -> Iterator[str]:
        has_begun = False
        for number, line in enumerate(_records(file, text, may_be_list=True), 1):
            if not has_begun and line.lstrip().startswith("["):
                yield from self._json_list(file, line)
                return
            has_begun = has_begun or not line.isspace()
            # A line that is only a part of a record cannot be skipped.
            decoder = self if line.lstrip("\ufeff").startswith("{") else Decoder(self.encoding)
            if decoder._is_valid(file, f"line {number}", line):
                yield line.lstrip("\ufeff")

    def _json_list(self, file: str, text: str) -> Iterator[str]:
        if _INVALID not in text:
            yield text.lstrip()
            return
        # JSON allows no NUL, so a lone surrogate stands in for it while the list is parsed.
        for number, row in enumerate(json.loads(text.replace(_INVALID, "\udc00")), 1):
            line = json.dumps(row, ensure_ascii=False).replace("\udc00", _INVALID)
            if self._is_valid(file, f"row {number}", line):
                yield line + "\n"

    def _table(self, file: str, text: TextIO, separator: str) -> Iterator[list[str]]:
        reader = csv.reader(_records(file, text), delimiter=separator, strict=True)
        header: list[str] = []
        try:
            for cells in reader:
                place = f"line {reader.line_num}"
                if not header:  # Without its header, the table would get a row's text as one.
                    Decoder(self.encoding)._is_valid(file, place, separator.join(cells))
                    header = cells
                    yield cells
                elif len(cells) > len(header):
                    self._reject(
                        f"{file}: {place} has more fields than the header",
                        "separate the columns with commas, and quote text that has one",
                    )
                elif self._is_valid(file, place, separator.join(cells)):
                    yield cells
        except csv.Error as error:
            raise DilocoError(
                f"{file}: line {reader.line_num} is not valid CSV ({error}); separate the columns "
                "with commas, and double any quotation mark inside quoted text"
            ) from None

    def _encoding_of(self, file: str) -> str:
        with xopen(file, "rb") as raw:
            head = raw.read(4)
        marked = (name for mark, name in _BYTE_ORDER_MARKS.items() if head.startswith(mark))
        return next(marked, self.encoding)

    def _open(self, file: str, newline: str | None) -> TextIO:
        return io.TextIOWrapper(xopen(file, "rb"), self._encoding_of(file), "diloco", newline)

    def _is_valid(self, file: str, place: str, record: str, start: int = 0) -> bool:
        if _INVALID not in record:
            return True
        self._reject(
            f"{file}: {place}, character {start + record.index(_INVALID) + 1} is not valid "
            f"{self._encoding_of(file)} text",
            "give the file's encoding, as in --encoding cp1252 or --encoding utf-16-le",
        )
        return False

    def _reject(self, problem: str, advice: str) -> None:
        if not self.skip_bad:
            raise DilocoError(f"{problem}; {advice}, or skip such records with --skip_bad")
        logger.warning("%s, so --skip_bad skips the record", problem)
