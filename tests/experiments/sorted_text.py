#!/usr/bin/env python3
"""Compares `data.text` with prepared shards, on one file that is sorted by topic.

The file has 2 MB each of the Bible, Linux's headers and Python's library. Two workers train a model
of bytes on a sixth of it. Prints the loss of each seed on held-out text of all topics.
"""

import json
import os
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness
from text_run import TextRun, json_lines


def sorted_documents() -> list[str]:
    topics = [harness.run(["bible", "-f", "Ge1:1-Re22:21"]).stdout]
    for files in (Path("/usr/include/linux").glob("*.h"), Path(os.__file__).parent.glob("*.py")):
        topics.append("".join(file.read_text(errors="replace") for file in sorted(files)))
    return [topic[at : at + 1000] for topic in topics for at in range(0, 2_000_000, 1000)]


def loss(documents: list[str], seed: int, prepared: bool) -> float:
    change = {
        "run": {"seed": seed},
        "train": {"tokens": "1M", "batch_tokens": 1024},
        "sync": {"interval": 16},
        "join": {"wait_for": 2},
        "eval": {"every": "never"},
    }
    with TextRun("train.jsonl", change=change) as run:

        def tool(*arguments: str) -> str:
            return harness.run([harness.WORKER, *arguments], cwd=run.dir, check=True).stdout

        run.write("valid.jsonl", json_lines(documents[::30]))
        run.write("train.jsonl", json_lines(text for i, text in enumerate(documents) if i % 30))
        if prepared:
            tool("tokenize", "--in", "train.jsonl", "--out", "data")
            del run.settings["data"]["text"]
            run.settings["data"].update(assignment="leased", manifest="data/dataset.json")
        run.start_coordinator()
        for number in range(run.count):
            run.start_worker(number, change={"data_dir": "data"} if prepared else {})
        run.finish()
        run.ctl("export", "--out", run.path("model")).check_returncode()
        flags = ["--text", "valid.jsonl", "--seq-len", str(harness.SEQ_LEN), "--json"]
        return json.loads(tool("eval", "--model", "model", *flags))["loss"]


if __name__ == "__main__":
    corpus = sorted_documents()
    for name in ("shards", "text"):
        print(name, *(f"{loss(corpus, seed, name == 'shards'):.3f}" for seed in range(1, 6)))
