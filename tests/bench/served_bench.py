#!/usr/bin/env python3
"""Compares serving one field of a text to eight readers with serving the files' raw bytes.

Build the target bench_served first. Speeds count the bytes of the field, and the files are in the
page cache.
"""

import argparse
import csv
import gzip
import json
import os
import random
import subprocess
import tempfile
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pyarrow as pa
from pyarrow import parquet

BIN = Path(os.environ.get("DILOCO_BIN", Path(__file__).parents[2] / "build/release/bin"))
FORMATS = ("jsonl", "jsonl.gz", "csv", "parquet")
FILES = 8
ROW_BYTES = 3000


def write_corpora(folder: Path, rows: int) -> None:
    bible = subprocess.check_output(["bible", "-f", "Ge1:1-Rev22:21"], text=True)
    draw = random.Random(0)
    for name in FORMATS:
        (folder / name).mkdir()
    for file in range(FILES):
        starts = (row * ROW_BYTES % (len(bible) - ROW_BYTES) for row in range(rows))
        records = [
            # The id keeps Parquet from storing a repeated text only once.
            {"text": f"{row:08}{bible[at + 8 : at + ROW_BYTES]}", "id": draw.randbytes(16).hex()}
            for row, at in enumerate(starts)
        ]
        paths = {name: folder / name / f"{file}.{name}" for name in FORMATS}
        lines = "".join(json.dumps(record) + "\n" for record in records).encode()
        paths["jsonl"].write_bytes(lines)
        paths["jsonl.gz"].write_bytes(gzip.compress(lines, 6))
        with paths["csv"].open("w", newline="") as out:
            writer = csv.DictWriter(out, ["text", "id"])
            writer.writeheader()
            writer.writerows(records)
        parquet.write_table(pa.Table.from_pylist(records), paths["parquet"], row_group_size=1000)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=192, help="the size of the field")
    megabytes = parser.parse_args().megabytes
    with tempfile.TemporaryDirectory() as folder:
        # Another process writes the files, because a child inherits its parent's peak memory.
        with ProcessPoolExecutor(1) as pool:
            rows = megabytes * 1_000_000 // (FILES * ROW_BYTES)
            pool.submit(write_corpora, Path(folder), rows).result()
        print("| Format | Served as | MB/s | MB per CPU second | Sent, MB | Peak memory, MiB |")
        print("|---|---|---|---|---|---|")
        for name in FORMATS:
            for mode in ("raw", "pages"):
                output = subprocess.check_output([BIN / "bench_served", mode, Path(folder, name)])
                seconds, cpu_seconds, sent, peak = map(float, output.split())
                print(
                    f"| {name} | {mode} | {megabytes / seconds:.0f} | {megabytes / cpu_seconds:.0f}"
                    f" | {sent / 1e6:.0f} | {peak / 1024:.0f} |"
                )


if __name__ == "__main__":
    main()
