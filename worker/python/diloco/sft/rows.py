"""Reads the rows of a site of `diloco.sft`, and keeps its validation rows out of training.

The command calls `load_splits`, and gives the result to TRL's trainer.
"""

import dataclasses
import errno
import glob
import hashlib
import json
import os
from pathlib import Path
from typing import Any

import datasets
import trl
from huggingface_hub import metadata_load

from .._adapters.frameworks import replaced
from .._base.errors import DilocoError
from .._base.log import logger
from .._base.watchdog import notify
from .cache import cache_key, close_downloads, for_each_row
from .files import Decoder, check_files, listed
from .text import EDGES, load_texts

ROW_NUMBER = "diloco_row"  # This column keeps a row's place in its file through a split.
_MAX_ROW_CHARACTERS = 32 << 20  # A tokenizer needs about 150 bytes of memory for each.
# `datasets` knows neither the last two suffixes nor any in capitals.
_FORMATS = {".json": "json", ".jsonl": "json", ".csv": "csv", ".parquet": "parquet", ".txt": "text"}
_FORMATS |= {".text": "text", ".md": "text"}


def load_splits(
    script: Any, args: trl.SFTConfig, mixture: Any, own: Any, plan_format: int
) -> list[Any]:
    """Returns the training rows, and the validation rows if they are wanted.

    `own` has the command's own flags. A run keeps the rows of the release that has planned it. In
    `plan_format` 1, each line of a text is a row, and validation rows are drawn at random. Before
    format 3, the training split keeps its copies of validation rows. Before format 4, no
    piece of a text ends inside a line.
    """
    legacy, decoder = plan_format == 1, Decoder(own.encoding, own.skip_bad)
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
            found = _load_mixture(mixture, args, decoder)
        else:
            in_passages = bool(mixture.test_split_size or own.dataset_part)
            found = _load(script, args, read, decoder, in_passages, plan_format)
    except DilocoError:
        raise
    except MemoryError:
        raise DilocoError(f"{source} does not fit into the memory; split it into files") from None
    except Exception as error:  # Each format's reader has its own exceptions.
        cause = error.__cause__ or error
        if isinstance(cause, DilocoError):
            raise cause from None
        if isinstance(cause, OSError) and cause.errno in (errno.ENOSPC, errno.EDQUOT):
            raise DilocoError(
                f"the cache {datasets.config.HF_DATASETS_CACHE} has no room for {source}; delete "
                "it, or set HF_DATASETS_CACHE to a directory on a larger disk"
            ) from None
        raise DilocoError(f"{source} is empty or invalid: {cause!r}") from None
    for name in read:
        if (first := next(iter(found.get(name, ())), None)) is None:
            raise DilocoError(f"{source} has no {name} rows; add some, or use --test_split_size")
        if isinstance(found[name], datasets.Dataset):  # The keys of all later steps follow from it.
            # A mixture is cached beside its first dataset, so the key must name the others.
            found[name]._fingerprint = cache_key(found[name]._fingerprint, found[name].cache_files)
        if EDGES in first:
            continue
        problems = for_each_row(found[name], args, _problem_of, args.dataset_text_field)
        for number, problem in enumerate(problems, 1):
            if problem:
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
            rows, held_out = _split_by_content(numbered, size, args)
        if args.process_index == 0:
            unit = "passages" if EDGES in rows.column_names else "rows"
            notify(f"--test_split_size holds out {len(held_out)} of {len(numbered)} {unit}")
        splits = [rows, held_out][: len(names)]
    else:
        splits = [found[name] for name in names]
    if len(splits) > 1 and plan_format >= 3:
        splits[0] = _without(splits[0], splits[1], args)
    if own.dataset_part:
        splits[0] = _part(splits[0], *own.dataset_part)
    return splits


def _without(rows: Any, held_out: Any, args: trl.SFTConfig) -> Any:
    """Drops the training rows that are copies of validation rows."""
    columns = _content_columns(rows, args)
    if not isinstance(rows, datasets.Dataset):
        hashes = {_hash_of(row, 0, columns) for row in held_out}
        return rows.filter(lambda row: _hash_of(row, 0, columns) not in hashes)
    hashes = set(for_each_row(held_out, args, _hash_of, columns))
    own = for_each_row(rows, args, _hash_of, columns)
    kept = [number for number, each in enumerate(own) if each not in hashes]
    if not kept:
        raise DilocoError("every training row is also a validation row; remove eval_strategy")
    if len(kept) == len(rows):
        return rows
    if args.process_index == 0:
        notify(f"dropped {len(rows) - len(kept)} training rows that are also validation rows")
    return rows.select(kept)


def _part(rows: Any, number: int, parts: int) -> Any:
    """Returns one of several parts, counted from 1, which together have every row once."""
    if not isinstance(rows, datasets.Dataset):  # Each site shuffles a stream in its own way.
        return rows.filter(lambda row: int(_hash(row) * 2**32) % parts == number - 1)
    if len(rows) < parts:
        raise DilocoError(f"--dataset_part cannot divide {len(rows)} rows into {parts} parts")
    return rows.shard(parts, number - 1, contiguous=False)


def _split_by_content(rows: Any, size: float, args: trl.SFTConfig) -> tuple[Any, Any]:
    """Holds out the rows with the lowest hashes. `size` is a share, or else a whole number."""
    is_count = isinstance(size, int)
    if len(rows) < 2 or not 0 < size < (len(rows) if is_count else 1):
        raise DilocoError(f"--test_split_size {size} cannot split {len(rows)} rows or passages")
    hashes = for_each_row(rows, args, _hash_of, _content_columns(rows, args))
    count = int(size) if is_count else sum(each < size for each in hashes)
    count = min(max(count, 1), len(rows) - 1)
    order = sorted(range(len(rows)), key=hashes.__getitem__)
    return rows.select(sorted(order[count:])), rows.select(sorted(order[:count]))


def _content_columns(rows: Any, args: trl.SFTConfig) -> list[str]:
    first = next(iter(rows))
    if EDGES in first:
        return ["text"]
    return sorted(first.keys() - _spare_columns(first, args.dataset_text_field) - {ROW_NUMBER})


def _hash_of(row: dict[str, Any], _: int, columns: list[str]) -> float:
    return _hash({key: row.get(key) for key in columns})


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


def _load(
    script: Any, args: Any, splits: list[str], decoder: Decoder, in_passages: bool, plan_format: int
) -> Any:
    options = {"path": script.dataset_name, "name": script.dataset_config}
    file = Path(script.dataset_name).absolute()
    if file.is_file():
        options |= {"path": str(file.parent), "data_files": glob.escape(file.name)}
        if kind := _FORMATS.get(file.suffix.lower()):
            options |= {"path": kind, "data_files": glob.escape(str(file))}
    elif file.is_dir():
        options["path"] = os.path.abspath(file)  # `datasets` cannot name the data of ".".
    elif not file.exists() and {".json", ".jsonl", ".csv", ".parquet", ".txt"} & {*file.suffixes}:
        raise DilocoError(f"{file} does not exist")  # The Hub must not learn a private file's name.
    builder = _report_files(options, splits, args)
    local = _local_files(builder, splits)
    if file.exists() and local and _reads_lines(builder) and plan_format > 1:
        is_stream, cuts = script.dataset_streaming, plan_format >= 4
        return {
            name: load_texts(files, decoder, is_stream, in_passages, cuts)
            for name, files in local.items()
        }
    options = _strict_options(options, builder, local, decoder, args)
    return datasets.load_dataset(**options, streaming=script.dataset_streaming)


def _local_files(builder: Any, splits: list[str]) -> dict[str, list[str]]:
    """Returns the files of those splits, unless they are remote."""
    known = builder.config.data_files or {}
    files = {name: list(known[name]) for name in splits if name in known}
    return files if all(os.path.isfile(f) for each in files.values() for f in each) else {}


def _strict_options(
    options: dict[str, Any], builder: Any, local: dict[str, list[str]], decoder: Decoder, args: Any
) -> dict[str, Any]:
    """Returns the arguments with which `load_dataset` reads the builder's files as they are."""
    _warn_of_lines(builder, args)
    separator = getattr(builder.config, "sep", None)
    if builder.name in ("csv", "json", "text"):
        readable = {name: decoder.as_utf8(files, builder) for name, files in local.items()}
        if readable != local:
            options = {"path": builder.name, "data_files": readable}
            options |= {"sep": separator} if separator else {}
    if files := [file for each in local.values() for file in each]:
        # `datasets` would take another file with the same time of modification for the same.
        options = options | {"cache_dir": str(decoder.directory(files, builder))}
    if builder.name == "csv":  # Cells such as `None` and `007` must stay text.
        columns = "prompt", "completion", args.dataset_text_field
        options = options | {"converters": dict.fromkeys(columns, _cell), "keep_default_na": False}
    return options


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


def _load_mixture(mixture: Any, args: trl.SFTConfig, decoder: Decoder) -> Any:
    load = datasets.load_dataset

    def load_strictly(split: str, streaming: bool, **options: Any) -> Any:
        splits = [part.partition("[")[0] for part in split.split("+")]
        builder = _report_files(options, splits, args)
        options = _strict_options(options, builder, _local_files(builder, splits), decoder, args)
        return load(**options, split=split, streaming=streaming)

    with replaced(datasets, "load_dataset", load_strictly):
        return trl.get_dataset(dataclasses.replace(mixture, test_split_size=None))


def _report_files(options: dict[str, Any], splits: list[str], args: trl.SFTConfig) -> Any:
    """Checks and prints the files. Returns the builder, with the format that `datasets` chose."""
    builder = datasets.load_dataset_builder(**options)
    close_downloads(builder)
    files = {str(name): list(each) for name, each in (builder.config.data_files or {}).items()}
    root = options.get("data_dir") or ""
    if os.path.isdir(options["path"]):
        root = os.path.join(options["path"], root)
    given = options.get("data_files")
    if given:
        for name, patterns in datasets.data_files.sanitize_patterns(given).items():
            for pattern in patterns:
                found = glob.glob(os.path.join(glob.escape(root), pattern), recursive=True)
                if len(found) > 1 and str(name) in splits:
                    check_files(found, {str(name): files[str(name)]})
    elif root and not _declares_files(Path(options["path"], "README.md")):
        check_files(glob.glob(os.path.join(glob.escape(root), "**"), recursive=True), files)
    if args.process_index == 0:
        for name, each in files.items():
            remark = "" if name in splits else ", which are not read"
            notify(f"{name} files{remark}: {listed(each)}")
    return builder


def _declares_files(card: Path) -> bool:
    """Whether a dataset card lists the files of each split, as on the hub."""
    return card.is_file() and "configs" in (metadata_load(card) or {})


def _spare_columns(row: dict[str, Any], text: str) -> set[str]:
    if "input_ids" in row:
        return set() if "completion" in row else {"prompt"} & row.keys()
    formats = {"prompt", "completion"}, {"messages"}, {text}
    read = next(columns for columns in formats if columns <= row.keys())
    return row.keys() - read - {"tools", "chat_template_kwargs", "image", "images"}


def _problem_of(row: dict[str, Any], _: int, text: str) -> str:
    """Finds the rows on which TRL would fail without naming them."""
    size = sum(len(str(row.get(key) or "")) for key in {"messages", "prompt", "completion", text})
    if size > _MAX_ROW_CHARACTERS:
        return (
            f"has {size} characters, and tokenising more than {_MAX_ROW_CHARACTERS} at once needs "
            "too much memory; split the row, or give a long text as a .txt file"
        )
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
