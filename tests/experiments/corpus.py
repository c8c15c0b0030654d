"""Builds token shards from eight kinds of text in Debian's Linux sources.

`kind-N.bin` holds one kind each. `mixed-N.bin` holds the same tokens, dealt evenly, and `all.bin`
holds them in one file. `half-N.bin` is half one kind and half mixed. `pretrain.bin`, `select.bin`
and `valid.bin` share no tokens with those or each other. The last two come from held-out files.
"""

import random
import re
import shutil
import subprocess
import tarfile
from collections.abc import Collection, Iterator
from pathlib import Path

import programs

PACKAGE = "linux-source-6.1"
VERSION = "6.1.195-1"  # The text of results.jsonl.
VOCAB = 512
KINDS = {
    "prose": r"Documentation/(?!translations).*\.rst",
    "core": r"(kernel|mm)/.*\.c",
    "drivers": r"drivers/usb/.*\.c",
    "headers": r"include/linux/.*\.h",
    "assembly": r".*\.S",
    "device-trees": r"arch/arm/.*\.dtsi?",
    "schemas": r"Documentation/devicetree/.*\.(yaml|txt)",
    "scripts": r".*(Kconfig|Makefile|\.sh|\.py|\.pl)",
}
TEXT_BYTES = 9_000_000  # Of each kind, as are the numbers of blocks.
BLOCK_BYTES = 512  # 256 tokens.
TRAIN_BLOCKS = 16_100
PRETRAIN_BLOCKS = 760
VALID_BLOCKS = 64


def source_files(work: Path) -> Iterator[tuple[str, bytes]]:
    """Yields the kind and content of every file that belongs to a kind."""
    download = ["apt-get", "download", f"{PACKAGE}={VERSION}"]
    if not any(work.glob("*.deb")) and subprocess.call(download, cwd=work):
        raise SystemExit(
            f"apt could not fetch {PACKAGE} {VERSION}. Put its .deb from Debian's snapshot archive "
            f"into {work}. Another version will do too, but not with --publish."
        )
    subprocess.run(["dpkg-deb", "--extract", next(work.glob("*.deb")), work], check=True)
    with tarfile.open(work / f"usr/src/{PACKAGE}.tar.xz") as archive:
        for member in archive:
            path = member.name.partition("/")[2]
            kind = next((name for name, paths in KINDS.items() if re.fullmatch(paths, path)), None)
            if kind and member.isfile() and (file := archive.extractfile(member)):
                yield kind, file.read()


def write_texts(work: Path) -> None:
    """Writes KIND.txt with one document per source file, and a sample for the tokenizer."""
    documents: dict[str, list[str]] = {kind: [] for kind in KINDS}
    for kind, content in source_files(work):
        # Every other character would take an entry of the small vocabulary.
        lines = content.decode("ascii", errors="ignore").splitlines()
        documents[kind].append("\n".join(line for line in lines if line.strip()))
    samples = []
    for kind, files in documents.items():
        random.Random(0).shuffle(files)
        text = "\n\n".join(files)[:TEXT_BYTES]
        (work / f"{kind}.txt").write_text(text)
        samples.append(text[: TEXT_BYTES // 30])
    (work / "sample.txt").write_text("\n\n".join(samples))


def draw_blocks(shard: Path, count: int, taken: Collection[bytes] = ()) -> list[bytes]:
    """Returns `count` distinct blocks of the shard that are not taken, in a fixed random order."""
    data = shard.read_bytes()
    starts = [
        start
        for start in range(0, len(data) - BLOCK_BYTES + 1, BLOCK_BYTES)
        if data[start : start + BLOCK_BYTES] not in taken
    ]
    if len(starts) < count:
        raise SystemExit(f"{shard} has {len(starts)} blocks of tokens, but {count} are needed")
    return [data[start : start + BLOCK_BYTES] for start in random.Random(0).sample(starts, count)]


def write_training_shards(kinds: list[list[bytes]], out: Path) -> None:
    """Splits the blocks of all kinds among as many workers, in three ways."""
    (out / "all.bin").write_bytes(b"".join(block for blocks in kinds for block in blocks))
    for name, own_share in (("mixed", 0), ("half", 0.5), ("kind", 1)):
        own = int(own_share * len(kinds[0]))
        shared = [block for blocks in kinds for block in blocks[own:]]
        for index, blocks in enumerate(kinds):
            shard = blocks[:own] + shared[index :: len(kinds)]
            (out / f"{name}-{index}.bin").write_bytes(b"".join(shard))


def prepare(out: Path) -> None:
    """Writes the shards into `out`, unless they are there."""
    if (out / "select.bin").exists():
        return
    work = out / "work"
    work.mkdir(parents=True, exist_ok=True)
    tokenizer = work / "tokenizer.model"
    if not tokenizer.exists():
        write_texts(work)
        programs.worker(
            "train-tokenizer", {"in": work / "sample.txt", "out": tokenizer, "vocab": VOCAB}
        )
    train, pretrain, valid, select = [], [], [], []
    for kind in KINDS:
        tokens = work / kind
        programs.worker(
            "tokenize",
            {"in": work / f"{kind}.txt", "out": tokens, "tokenizer": tokenizer, "valid-every": 30}
            | {"json-lines": "false"},  # Each paragraph is a document.
        )
        blocks = draw_blocks(next(tokens.glob("train*.bin")), TRAIN_BLOCKS + PRETRAIN_BLOCKS)
        train.append(blocks[:TRAIN_BLOCKS])
        pretrain += blocks[TRAIN_BLOCKS:]
        valid += draw_blocks(tokens / "valid.bin", VALID_BLOCKS)
        select += draw_blocks(tokens / "valid.bin", VALID_BLOCKS, set(valid))
    write_training_shards(train, out)
    (out / "pretrain.bin").write_bytes(b"".join(pretrain))
    (out / "valid.bin").write_bytes(b"".join(valid))
    (work / "select.bin").write_bytes(b"".join(select))
    (work / "select.bin").rename(out / "select.bin")  # Marks the corpus as complete.
    shutil.rmtree(work)
