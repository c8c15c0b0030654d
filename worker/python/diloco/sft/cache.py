"""Keeps the copies that `datasets` makes of a site's own rows from other users.

That library writes with the umask, and its cache may be shared, so the rows get a private directory
in it. Tokenised rows are cached beside the rows that they come from.
"""

import os
from pathlib import Path
from typing import Any

from datasets import config

from .._base.private import close_to_others, private_directory


def use_private_cache(script: Any, mixture: Any) -> None:
    """Data from the hub alone stays in the usual cache, where an offline job must find it."""
    sources = [each.path for each in mixture.datasets or ()] or [script.dataset_name or ""]
    # A name without an owner, such as `json`, is a reader of files.
    if all("/" in source and not os.path.exists(source) for source in sources):
        return
    cache = Path(config.HF_DATASETS_CACHE).expanduser()
    name = f"diloco-{os.geteuid()}"
    if cache.name != name:
        cache.mkdir(parents=True, exist_ok=True)
        cache /= name
    close_to_others(private_directory(cache))
    config.HF_DATASETS_CACHE = cache
    config.DOWNLOADED_DATASETS_PATH = cache / config.DOWNLOADED_DATASETS_DIR
    config.EXTRACTED_DATASETS_PATH = config.DOWNLOADED_DATASETS_PATH / config.EXTRACTED_DATASETS_DIR
