"""Lets a restart reuse the work on a site's rows, and keeps those copies from other users.

`datasets` writes with the umask, and its cache may be shared, so the rows get a private directory
in it. Tokenised rows and the results of checks are cached beside the rows that they come from. The
library's keys cover the tokenizer and the settings. `cache_key` adds the files and the software.
"""

import contextlib
import functools
import hashlib
import importlib
import os
import shutil
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import huggingface_hub
from datasets import Dataset, config
from datasets.naming import camelcase_to_snakecase

from .._base.private import close_to_others, private_directory

STREAMED_ROWS = 100  # The checks read so many rows of a stream.
_LIBRARIES = "datasets", "jinja2", "tokenizers", "transformers", "trl"
_BYTES_PER_PROCESS = 2 << 20  # For fewer, starting a process costs more than it saves.
_CHECKED_BYTES_PER_PROCESS = 32 << 20  # Checking a byte is much faster than tokenising it.
_MAX_PROCESSES = 16
_BATCH_ROWS = 32


def cache_key(*settings: object, files: Iterable[str] = ()) -> str:
    """Changes with the settings, the files and the software. No copy keeps a file's ctime."""
    found = {str(file): os.stat(file) for file in files}
    stamps = [(file, s.st_size, s.st_mtime_ns, s.st_ctime_ns) for file, s in found.items()]
    return hashlib.sha256(repr((settings, stamps, _software())).encode()).hexdigest()[:32]


@functools.cache
def _software() -> list[object]:
    sources = b"".join(file.read_bytes() for file in sorted(Path(__file__).parent.glob("*.py")))
    versions = [importlib.import_module(name).__version__ for name in _LIBRARIES]
    return [hashlib.sha256(sources).hexdigest(), *versions]


def processes(rows: Any, args: Any, bytes_each: int = _BYTES_PER_PROCESS) -> int | None:
    """Returns the `num_proc` for work on these rows whose result does not depend on it."""
    given: int | None = args.dataset_num_proc
    if given is not None or not isinstance(rows, Dataset):
        return given
    wanted = min(rows.data.nbytes // bytes_each, len(rows), _MAX_PROCESSES)
    count: int = min(wanted, len(os.sched_getaffinity(0)))
    return count if count > 1 else None


def for_each_row(
    rows: Any, args: Any, function: Callable[..., Any], setting: object, **known: Any
) -> list[Any]:
    """Returns `function(row, number, setting, **known)` for every row, or a stream's first rows.

    One rank of each machine computes the results in parallel, and the other ranks and any restart
    read them from the cache. Every rank must call this. All results must have one plain type.
    The cache's key has the text of `setting`. The rows' own key must already cover `known`.
    """
    if not isinstance(rows, Dataset):
        first = enumerate(rows.take(STREAMED_ROWS), 1)
        return [function(row, number, setting, **known) for number, row in first]

    def results_of(batch: Any, indices: list[int]) -> dict[str, list[Any]]:
        columns, found = dict(batch), []
        for place, index in enumerate(indices):
            row = {name: values[place] for name, values in columns.items()}
            found.append(function(row, index + 1, setting, **known))
        return {"diloco_result": found}

    with args.main_process_first():
        results = rows.map(
            results_of,
            with_indices=True,
            batched=True,
            batch_size=_BATCH_ROWS,
            remove_columns=rows.column_names,
            num_proc=processes(rows, args, _CHECKED_BYTES_PER_PROCESS),
            new_fingerprint=cache_key(rows._fingerprint, function.__name__, setting),
            desc="Checking rows",
        )
    return list(results.to_dict().get("diloco_result", ()))


def use_private_cache(script: Any, mixture: Any) -> None:
    """Moves the cache. Data from the hub that is in the usual one remains available offline."""
    cache = Path(config.HF_DATASETS_CACHE).expanduser()
    name = f"diloco-{os.geteuid()}"
    if cache.name != name:
        cache.mkdir(parents=True, exist_ok=True)
        cache /= name
    close_to_others(private_directory(cache))
    config.HF_DATASETS_CACHE = cache
    config.DOWNLOADED_DATASETS_PATH = cache / config.DOWNLOADED_DATASETS_DIR
    config.EXTRACTED_DATASETS_PATH = config.DOWNLOADED_DATASETS_PATH / config.EXTRACTED_DATASETS_DIR
    for source in [each.path for each in mixture.datasets or ()] or [script.dataset_name or ""]:
        # A name without an owner, such as `json`, is a reader of files.
        if source.count("/") == 1 and not os.path.exists(source):
            owner, dataset = source.split("/")
            _link_shared(f"{owner}___{camelcase_to_snakecase(dataset)}", cache)


def _link_shared(folder: str, cache: Path) -> None:
    """Links to the shared files one by one, so that what is written beside them stays private."""
    for own in cache.glob(f"{folder}/*/*/*/"):
        if not all(file.exists() for file in own.iterdir()):  # The shared files were deleted.
            shutil.rmtree(own, ignore_errors=True)
    for info in cache.parent.glob(f"{folder}/*/*/*/dataset_info.json"):
        own = cache / info.parent.relative_to(cache.parent)
        if own.suffix == ".incomplete" or not os.access(info, os.R_OK):
            continue
        for file in info.parent.iterdir():
            if not file.name.startswith("cache-"):
                with contextlib.suppress(FileExistsError):
                    (private_directory(own) / file.name).symlink_to(file.absolute())
        times = info.parent.stat()  # Offline, `datasets` takes the newest version.
        os.utime(own, (times.st_atime, times.st_mtime))


def close_downloads(builder: Any) -> None:
    """Closes the folder for a dataset's downloads, if the hub does not show it to everyone."""
    name = builder.repo_id
    if not name or config.HF_HUB_OFFLINE or not huggingface_hub.get_token():
        return
    with contextlib.suppress(Exception):  # Without the hub, nothing is downloaded either.
        about = huggingface_hub.dataset_info(name, timeout=10)
        if about.private or about.gated:
            downloads = Path(huggingface_hub.constants.HF_HUB_CACHE)
            downloads.mkdir(parents=True, exist_ok=True)
            close_to_others(private_directory(downloads / f"datasets--{name.replace('/', '--')}"))
