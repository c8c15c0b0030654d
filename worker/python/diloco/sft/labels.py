"""Builds the labels of tokenised rows on Arrow's arrays, where TRL would loop over each token.

check.py calls TRL's preparation inside `fast_labels`. The resulting rows equal TRL's.
"""

import contextlib
from collections.abc import Callable
from typing import Any

import numpy as np
import pyarrow
from datasets import Dataset, Features, List, Value

from .._adapters.frameworks import replaced
from .cache import cache_key

_BATCH_ROWS = 100


def fast_labels() -> contextlib.AbstractContextManager[None]:
    """Replaces TRL's `build_labels` step. TRL has no hook for it, so this intercepts its `map`."""
    usual_map = Dataset.map

    def map_rows(rows: Any, function: Any = None, *more: Any, **options: Any) -> Any:
        settings = options.get("fn_kwargs") or {}
        if getattr(function, "__name__", "") != "build_labels" or [*settings] != ["mask_columns"]:
            return usual_map(rows, function, *more, **options)
        masks = settings["mask_columns"]
        kept = {name: kind for name, kind in rows.features.items() if name not in masks}
        labelled = usual_map(
            rows.with_format("arrow"),
            lambda batch: batch.select([*kept]).append_column(
                "labels", _labels(batch.select(["input_ids", *masks]), function)
            ),
            batched=True,
            batch_size=_BATCH_ROWS,
            features=Features(kept | {"labels": List(Value("int64"))}),
            new_fingerprint=cache_key(rows._fingerprint, "labels", masks),
            desc=options.get("desc"),
        )
        return labelled.with_format(None)

    return replaced(Dataset, "map", map_rows)


def _labels(batch: Any, build_labels: Callable[..., Any]) -> Any:
    """The batch has the tokens, and then the masks. TRL's function gets any irregular batch."""

    def as_trl(rows: Any) -> list[list[int]]:
        return [build_labels(row, batch.column_names[1:])["labels"] for row in rows.to_pylist()]

    columns = [column.combine_chunks() for column in batch.columns]
    if all(_is_aligned(column, columns[0]) for column in columns):
        tokens, *masks = (column.flatten().to_numpy() for column in columns)
        values = np.where(np.all(masks, axis=0), tokens.astype(np.int64), -100)
        offsets = np.cumsum([0, *columns[0].value_lengths().to_pylist()])
        labels = pyarrow.ListArray.from_arrays(offsets, values)
        if labels[:1].to_pylist() == as_trl(batch[:1]):  # A later TRL may have another rule.
            return labels
    return pyarrow.array(as_trl(batch), pyarrow.list_(pyarrow.int64()))


def _is_aligned(column: Any, tokens: Any) -> bool:
    """Whether the column has one integer for each token."""
    kind = column.type
    if not (pyarrow.types.is_list(kind) and pyarrow.types.is_integer(kind.value_type)):
        return False
    has_nulls = column.null_count or column.flatten().null_count
    return not has_nulls and bool(column.value_lengths().equals(tokens.value_lengths()))
