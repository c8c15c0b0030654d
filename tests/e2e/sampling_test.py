"""A run that trains on a small part of many compressed or CSV files draws a fair sample of them.

The files are hard links, and their records carry bulky metadata, which keeps the runs short.
"""

import collections
import gzip
import json
import os
import random
import struct
import sys
import unittest
from pathlib import Path

import harness
from leased_test import folded_windows
from text_run import TextRun

RECORDS_PER_MIB, TEXT_BYTES = 16, 127
# Each source repeats its sizes, in MiB, over 100 files.
SOURCES = {
    "books": (50, 35),
    "code": (1, 1, 2, 50),
    "forums": (2, 5, 10),
    "papers": (20, 35),
    "web": (1, 5, 10, 20),
}
ROUND_TOKENS = 2 * harness.INTERVAL * harness.BATCH_TOKENS


def zstandard(data):
    """Returns a frame of raw blocks, with a window of 128 KiB."""
    frame, size = [b"\x28\xb5\x2f\xfd\x00\x38"], 1 << 17
    for start in range(0, len(data), size):
        block = data[start : start + size]
        last = start + size >= len(data)
        frame += [struct.pack("<I", len(block) << 3 | last)[:3], block]
    return b"".join(frame)


def content(suffix, mib):
    draw = random.Random(mib)
    texts = [draw.randbytes(TEXT_BYTES).hex()[:TEXT_BYTES] for _ in range(mib * RECORDS_PER_MIB)]
    meta = "x" * ((1 << 20) // RECORDS_PER_MIB - TEXT_BYTES)
    if suffix == "csv":
        return ("text,meta\n" + "".join(f"{text},{meta}\n" for text in texts)).encode()
    lines = "".join(json.dumps({"text": text, "meta": meta}) + "\n" for text in texts).encode()
    return zstandard(lines) if suffix.endswith("zst") else gzip.compress(lines, compresslevel=0)


def write_corpus(run, suffix, files_per_source):
    """Returns the tokens of each source."""
    for mib in set().union(*SOURCES.values()):
        run.write(f"{mib}.{suffix}", content(suffix, mib))
    tokens = collections.Counter()
    for source, sizes in SOURCES.items():
        os.makedirs(run.path("corpus", source))
        for number in range(files_per_source):
            mib = sizes[number % len(sizes)]
            link = run.path("corpus", source, f"{number:03}.{suffix}")
            os.link(run.path(f"{mib}.{suffix}"), link)
            tokens[source] += mib * RECORDS_PER_MIB * (TEXT_BYTES + 1)
    return tokens


def split_mix(x):
    x = (x + 0x9E3779B97F4A7C15) % 2**64
    x = (x ^ x >> 30) * 0xBF58476D1CE4E5B9 % 2**64
    x = (x ^ x >> 27) * 0x94D049BB133111EB % 2**64
    return x ^ x >> 31


def permutation(size, seed):
    """Follows common/data/permutation.h."""
    bits = max(1, ((size - 1).bit_length() + 1) // 2)
    key, keys = split_mix(split_mix(seed)), []
    for _ in range(6):
        keys.append(key := split_mix(key))

    def step(value):
        left, right = divmod(value, 1 << bits)
        for key in keys:
            left, right = right, left ^ split_mix(right ^ key) % (1 << bits)
        value = left << bits | right
        return value if value < size else step(value)

    return [step(position) for position in range(size)]


def files_of_pieces(run):
    """Returns the name of each piece's file. A stream's parts have consecutive numbers."""
    recipe = json.loads(Path(run.path("state/inputs/text/recipe.json")).read_text())
    files = recipe["sources"][0]["files"]
    shuffled = (files[i] for i in permutation(len(files), recipe["seed"]))
    return [file["name"] for file in shuffled for _ in range(file["parts"])]


@harness.long
class Sampling(unittest.TestCase):
    def check_sample(self, suffix):
        with TextRun(change={"eval": {"every": "never"}, "join": {"wait_for": 2}}) as run:
            text = write_corpus(run, suffix, files_per_source=100)
            run.settings["train"]["tokens"] = text.total() // 50 // ROUND_TOKENS * ROUND_TOKENS
            run.start_all()
            run.finish()
            names = files_of_pieces(run)
            self.assertEqual(len(names), run.status()["data"]["files"])
            folded = folded_windows(run.journal_records())
        self.assertEqual(max(folded.values()), 1)
        files = collections.Counter(names[piece] for piece, _, _ in folded)
        trained = collections.Counter(Path(name).parent.name for name in files.elements())
        ratios = {
            source: round(trained[source] / trained.total() / (text[source] / text.total()), 3)
            for source in SOURCES
        }
        print(f"{suffix}: {len(files)} files; trained share / text share {ratios}", file=sys.stderr)
        self.assertLessEqual(max(abs(ratio - 1) for ratio in ratios.values()), 0.2, ratios)
        # Sites that finish their eight open files before they open others reach 27.
        self.assertGreaterEqual(len(files), 4 * 27)

    def test_a_few_large_files_are_cut_as_finely_as_many_small_ones(self):
        with TextRun(change={"eval": {"every": "never"}}) as run:
            os.makedirs(run.path("corpus"))
            run.settings["train"]["tokens"] = 10 * ROUND_TOKENS
            for mib in (1, 3):
                run.write(f"corpus/{mib}.jsonl.gz", content("jsonl.gz", mib))
            run.start_coordinator()
            names = files_of_pieces(run)
        self.assertAlmostEqual(names.count("3.jsonl.gz") / names.count("1.jsonl.gz"), 3, delta=0.3)

    def test_gzip(self):
        self.check_sample("jsonl.gz")

    def test_zstandard(self):
        self.check_sample("jsonl.zst")

    def test_csv(self):
        self.check_sample("csv")


if __name__ == "__main__":
    harness.main()
