"""Selects the files that the third-party linters check."""

from pathlib import Path

import lint

EXEMPT_LIST = "tests/lint/exempt.txt"
LANGUAGES = {".cc": "c++", ".h": "c++", ".py": "python", ".sh": "shell"}


def language(path: Path) -> str | None:
    """Returns "c++", "python" or "shell", judged by the suffix or the #! line."""
    if path.suffix:
        return LANGUAGES.get(path.suffix)
    with path.open("rb") as file:
        first = file.readline(200).strip()
    if not first.startswith(b"#!"):
        return None
    if b"python" in first:
        return "python"
    return "shell" if b"sh" in first else None


def checked_files(root: Path) -> list[str]:
    """Lists all code below `root` that is not exempt.

    A file counts as moved, and stays exempt, if an exempt file of the same name
    is gone. This needs no Git history.
    """
    lines = (root / EXEMPT_LIST).read_text().splitlines()
    exempt = {line for line in lines if line and not line.startswith("#")}
    present = set(lint.list_files(root))
    moved = {Path(path).name for path in exempt - present}
    return sorted(
        path
        for path in present - exempt
        if Path(path).name not in moved and language(root / path)
    )
