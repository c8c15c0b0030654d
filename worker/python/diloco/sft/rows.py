"""Reads the rows of a site of `diloco.sft`, and says which files it reads and which it does not.

The command calls `load_splits`, and gives the result to TRL's trainer.
"""

import dataclasses
import glob
import hashlib
import json
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import datasets
import trl

from .._base.errors import DilocoError
from .._base.log import logger
from .._base.watchdog import notify
from .text import EDGES, encoding_of, load_texts, unpacked

ROW_NUMBER = "diloco_row"  # This column keeps a row's place in its file through a split.
STREAMED_ROWS = 100  # The checks read so many rows of a stream.
_MAX_LISTED = 10
_TEXT_SUFFIXES = ".txt", ".text", ".md"


def load_splits(script: Any, args: trl.SFTConfig, mixture: Any, legacy: bool = False) -> list[Any]:
    """Returns the training rows, and the validation rows if they are wanted.

    `legacy` is for a run that an earlier release has planned. Each line of a text is then a row,
    and validation rows are drawn at random.
    """
    source = "`datasets`" if mixture.datasets else script.dataset_name
    if not source:
        raise DilocoError("give this site's data as --dataset_name: a file, directory or hub name")
    if mixture.datasets and script.dataset_name:
        raise DilocoError(
            f"the recipe's `datasets` would replace --dataset_name {script.dataset_name}; remove "
            "the list, or add this site's data to it and leave out --dataset_name"
        )
    is_stream = mixture.streaming if mixture.datasets else script.dataset_streaming
    if is_stream and mixture.test_split_size:
        raise DilocoError("--test_split_size cannot split a stream; turn streaming off")
    train = script.dataset_train_split
    names = [train, script.dataset_test_split] if args.do_eval else [train]
    read = [train] if mixture.test_split_size else names
    try:
        if mixture.datasets:
            found = _load_mixture(mixture, args)
        else:
            found = _load(script, args, read, bool(mixture.test_split_size), legacy)
    except DilocoError:
        raise
    except Exception as error:  # Each format's reader has its own exceptions.
        if isinstance(error.__cause__, DilocoError):
            raise error.__cause__ from None
        raise DilocoError(f"{source} is empty or invalid: {error.__cause__ or error!r}") from None
    for name in read:
        if (first := next(iter(found.get(name, ())), None)) is None:
            raise DilocoError(f"{source} has no {name} rows; add some, or use --test_split_size")
        if EDGES in first:
            continue
        for number, row in enumerate(checked_part(found[name]), 1):
            if problem := _problem_of(row, args.dataset_text_field):
                raise DilocoError(f"{source}: {name} row {number} {problem}")
        if spare := _spare_columns(first, args.dataset_text_field):
            # TRL would look for a spare prompt's completion, or give a spare text the end token.
            misleading = {"prompt", "completion", "messages", args.dataset_text_field}
            found[name] = found[name].remove_columns(sorted(spare & misleading))
            if args.process_index == 0:
                notify(f"these {name} columns are not read: {listed(sorted(spare))}")
    if size := mixture.test_split_size:
        numbered = found[train].add_column(ROW_NUMBER, range(1, len(found[train]) + 1))
        if legacy:
            rows, held_out = numbered.train_test_split(size).values()
        else:
            rows, held_out = _split_by_content(numbered, size, args.dataset_text_field)
        if args.process_index == 0:
            unit = "passages" if EDGES in rows.column_names else "rows"
            notify(f"--test_split_size holds out {len(held_out)} of {len(numbered)} {unit}")
        return [rows, held_out][: len(names)]
    return [found[name] for name in names]


def _split_by_content(rows: Any, size: float, text: str) -> tuple[Any, Any]:
    """Holds out the rows with the lowest hashes. `size` is a share, or else a whole number."""
    is_count = isinstance(size, int)
    if len(rows) < 2 or not 0 < size < (len(rows) if is_count else 1):
        raise DilocoError(f"--test_split_size {size} cannot split {len(rows)} rows or passages")
    spare = {EDGES} if EDGES in rows.column_names else _spare_columns(rows[0], text)
    hashes = [*map(_hash, rows.remove_columns([*spare | {ROW_NUMBER}]))]
    count = int(size) if is_count else sum(each < size for each in hashes)
    count = min(max(count, 1), len(rows) - 1)
    order = sorted(range(len(rows)), key=hashes.__getitem__)
    return rows.select(sorted(order[count:])), rows.select(sorted(order[:count]))


def _hash(row: dict[str, Any]) -> float:
    """Returns a number below 1. It ignores nulls, which a row gets when others have more keys."""

    def plain(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: plain(value[key]) for key in _keys(value)}
        if hasattr(value, "tobytes"):  # The text of an image would have its address.
            return hashlib.sha256(value.tobytes()).hexdigest()
        return [*map(plain, value)] if isinstance(value, list) else value

    digest = hashlib.sha256(json.dumps(plain(row), sort_keys=True, default=repr).encode())
    return int(digest.hexdigest()[:12], 16) / 16**12


def checked_part(rows: Any) -> Any:
    return rows if isinstance(rows, datasets.Dataset) else rows.take(STREAMED_ROWS)


def listed(items: Iterable[object]) -> str:
    """Names the first few, with control characters escaped."""
    texts = [repr(item) for item in items]
    more = len(texts) - _MAX_LISTED
    first = ", ".join(texts[:_MAX_LISTED])
    return f"{first} and {more} more" if more > 0 else first


def _load(script: Any, args: Any, splits: list[str], holds_out: bool, legacy: bool) -> Any:
    options = {"path": script.dataset_name, "name": script.dataset_config}
    file = Path(script.dataset_name).absolute()
    if file.is_file():
        options |= {"path": str(file.parent), "data_files": glob.escape(file.name)}
        if file.suffix.lower() in _TEXT_SUFFIXES:
            options |= {"path": "text", "data_files": glob.escape(str(file))}
    elif file.is_dir():
        options["path"] = os.path.abspath(file)  # `datasets` cannot name the data of ".".
    elif not file.exists() and {".json", ".jsonl", ".csv", ".parquet", ".txt"} & {*file.suffixes}:
        raise DilocoError(f"{file} does not exist")  # The Hub must not learn a private file's name.
    builder = _report_files(options, splits, args)
    known = (builder.config.data_files or {}) if file.exists() else {}
    local = {name: known[name] for name in splits if name in known}
    if local and _reads_lines(builder) and not legacy:
        is_stream = script.dataset_streaming
        return {name: load_texts(local[name], is_stream, holds_out) for name in local}
    _warn_of_lines(builder, args)
    if builder.name in ("csv", "json"):
        encodings = {encoding_of(each) for files in local.values() for each in unpacked(files)}
        if len(encodings) == 1 and "utf-8" not in encodings:
            options["encoding"] = encodings.pop()
    is_csv = builder.name == "csv"
    if is_csv:  # Cells such as `None` and `007` must stay text.
        columns = "prompt", "completion", args.dataset_text_field
        options |= {"converters": dict.fromkeys(columns, _cell), "keep_default_na": False}
    found = datasets.load_dataset(**options, streaming=script.dataset_streaming)
    if is_csv and any("__index_level_0__" in (rows.column_names or ()) for rows in found.values()):
        raise DilocoError(
            f"{file}: row 1 has more fields than the header; separate the columns with commas, "
            "and quote text that has one"
        )
    return found


def _reads_lines(builder: Any) -> bool:
    return getattr(builder.config, "sample_by", None) == "line"


def _warn_of_lines(builder: Any, args: trl.SFTConfig) -> None:
    if _reads_lines(builder) and args.process_index == 0:
        logger.warning(
            "each line of the text is a row with an end token. In a new run, a local file or "
            "directory that is given as --dataset_name is read as running text"
        )


def _cell(text: str) -> str | None:
    return text or None


def _load_mixture(mixture: Any, args: trl.SFTConfig) -> Any:
    for each in mixture.datasets:
        options = {key: getattr(each, key) for key in ("path", "name", "data_dir", "data_files")}
        splits = [part.partition("[")[0] for part in each.split.split("+")]
        _warn_of_lines(_report_files(options, splits, args), args)
    return trl.get_dataset(dataclasses.replace(mixture, test_split_size=None))


def _report_files(options: dict[str, Any], splits: list[str], args: trl.SFTConfig) -> Any:
    """Returns the builder, which has the format that `datasets` has chosen."""
    builder = datasets.load_dataset_builder(**options)
    if args.process_index != 0:
        return builder
    files = {name: (builder.config.data_files or {}).get(name, []) for name in splits}
    for name in filter(files.get, splits):
        notify(f"{name} files: {listed(files[name])}")
    root = options.get("data_dir") or ""
    if os.path.isdir(options["path"]):
        root = os.path.join(options["path"], root)
    if root and not options.get("data_files"):
        read = {os.path.realpath(file) for name in splits for file in files[name]}
        found = glob.glob(os.path.join(glob.escape(root), "**"), recursive=True)
        if unread := [f for f in found if os.path.isfile(f) and os.path.realpath(f) not in read]:
            logger.warning(
                "these files are not read: %s. `datasets` reads one format, and takes words such "
                "as train, test and dev in a name for splits; rename or merge the files",
                listed(sorted(unread)),
            )
    return builder


def _spare_columns(row: dict[str, Any], text: str) -> set[str]:
    if "input_ids" in row:
        return set() if "completion" in row else {"prompt"} & row.keys()
    formats = {"prompt", "completion"}, {"messages"}, {text}
    read = next(columns for columns in formats if columns <= row.keys())
    return row.keys() - read - {"tools", "chat_template_kwargs", "image", "images"}


def _problem_of(row: dict[str, Any], text: str) -> str:
    """Finds the rows on which TRL would fail without naming them."""
    if "messages" in row:
        turns = row["messages"] if isinstance(row["messages"], list) else []
        if not all("role" in _keys(t) and _keys(t) & {"content", "tool_calls"} for t in turns):
            return "has a message without a `role` or a `content`"
        if not any(turn["role"] == "assistant" for turn in turns):
            return "needs `messages` that are a list with a turn of the role `assistant`"
    elif not (_keys(row) & {text, "input_ids"} or _keys(row) >= {"prompt", "completion"}):
        wanted = f"`messages`, `prompt` and `completion`, or `{text}` (--dataset_text_field)"
        hint = "; separate the columns with commas" if {*";\t|"} & {*"".join(row)} else ""
        return f"has the columns {sorted(_keys(row))}, but needs {wanted}{hint}"
    elif isinstance(row.get("completion"), int | float):
        return "has a number as its `completion`; put it in quotes"
    return ""


def _keys(value: object) -> set[str]:
    return {key for key in value if value[key] is not None} if isinstance(value, dict) else set()
