"""Keeps the copies that `datasets` makes of a site's rows from other users.

That library writes with the umask, and its cache may be shared, so the rows get a private directory
in it. Tokenised rows are cached beside the rows that they come from.
"""

import contextlib
import os
import shutil
from pathlib import Path
from typing import Any

import huggingface_hub
from datasets import config
from datasets.naming import camelcase_to_snakecase

from .._base.private import close_to_others, private_directory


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
