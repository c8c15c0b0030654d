"""Builds token shards of English from Debian 12 packages that are pinned by version and digest.

The packages hold only text, so security updates do not replace them. A corpus has its training
shard in `train/`, and a NAME.bin for each held-out text.
"""

import dataclasses
import gzip
import hashlib
import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

import programs
from lab import locked

Texts = dict[str, list[str]]  # The documents of `train` and of each held-out text.
TOKENIZER_DOCUMENTS = 10_000


@dataclasses.dataclass(frozen=True)
class Source:
    package: str
    sha256: str
    file: str


GCIDE = Source(
    "dict-gcide=0.48.5+nmu2",
    "7b0af5cfde3cbdef5e9d6e78f92ec335ced7c2790f37a40f49bebc6f7347ac0f",
    "usr/share/dictd/gcide.dict.dz",
)
WORDNET = Source(
    "dict-wn=1:3.0-37",
    "ed99e0bf162815dc1cc69de3727eedd7112ddf170badf83dbde26209e0724a8c",
    "usr/share/dictd/wn.dict.dz",
)
FAQ = Source(
    "debian-faq=11.1",
    "427426e0cfa6888622fc1d72631071cb4b5a1f86ccde722e7820bcef284de5d0",
    "usr/share/doc/debian/FAQ/debian-faq.en.txt.gz",
)


def download(source: Source) -> str:
    with tempfile.TemporaryDirectory(prefix="diloco-experiment-") as work:
        subprocess.run(["apt-get", "-qq", "download", source.package], cwd=work, check=True)
        (archive,) = Path(work).glob("*.deb")
        if hashlib.sha256(archive.read_bytes()).hexdigest() != source.sha256:
            raise SystemExit(f"{source.package} does not have the digest {source.sha256}")
        subprocess.run(["dpkg-deb", "--extract", archive, work], check=True)
        return gzip.decompress(Path(work, source.file).read_bytes()).decode(errors="ignore")


def documents(*sources: Source) -> list[str]:
    """Returns the distinct entries or sections, each as one line, in a fixed random order."""
    entries = (entry for source in sources for entry in re.split(r"\n(?=\S)", download(source)))
    lines = {" ".join(entry.split()) for entry in entries} - {""}
    return sorted(lines, key=lambda line: hashlib.sha256(line.encode()).digest())


def prepare(out: Path, texts: Callable[[], Texts], tokenizer: Path | int) -> None:
    """Writes a corpus, unless it is there. A number asks for a new tokenizer of that size."""
    with locked(out.parent):
        if out.exists():
            return
        work = out.with_suffix(".tmp")
        shutil.rmtree(work, ignore_errors=True)
        work.mkdir()
        text = work / "text.jsonl"

        def write(lines: list[str]) -> Path:
            text.write_text("".join(json.dumps({"text": line}) + "\n" for line in lines))
            return text

        parts = texts()
        if isinstance(tokenizer, int):
            flags = {"in": write(parts["train"][:TOKENIZER_DOCUMENTS]), "vocab": tokenizer}
            tokenizer = work / "tokenizer.model"
            programs.worker("train-tokenizer", flags | {"out": tokenizer})
        for name, lines in parts.items():
            flags = {"in": write(lines), "out": work / name, "tokenizer": tokenizer, "threads": 1}
            programs.worker("tokenize", flags)
            if name != "train":
                (work / name / "train-0.bin").rename(work / f"{name}.bin")
                shutil.rmtree(work / name)
        text.unlink()
        work.rename(out)


def digest(corpus: Path) -> str:
    """Identifies all tokens of a corpus, so that results from two machines can be compared."""
    tokens = b"".join(shard.read_bytes() for shard in sorted(corpus.rglob("*.bin")))
    return hashlib.sha256(tokens).hexdigest()[:16]
