"""Links, anchors and source paths in the Markdown pages lead somewhere."""

import glob
import re
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCE_DIRS = ("common", "coordinator", "deploy", "docs", "proto", "tests", "worker")
PAGES = sorted(
    [*ROOT.glob("*.md"), *(page for top in SOURCE_DIRS for page in (ROOT / top).rglob("*.md"))]
)
SOURCE_PATH = re.compile(rf"`((?:{'|'.join(SOURCE_DIRS)})/[a-z0-9_./*-]*)[` ]")
# A reader of the repository cannot look these up.
OUTSIDE = re.compile(r"\.\./shared\b|\bC\d\.\d+\b|\b[Ii]ssues? #?\d+")


def prose(page):
    return re.sub(r"(?ms)^ *```.*?^ *```", "", page.read_text(encoding="utf-8"))


def anchors(page):
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links(page):
    """Yields each local link as written, with its file and anchor."""
    for link in re.findall(r"\]\(([^)\s]+)\)", prose(page)):
        if "://" not in link:
            path, _, anchor = link.partition("#")
            yield link, (page.parent / path).resolve() if path else page, anchor


def mapped_files(page):
    """Yields the names in the first column of a directory's file map."""
    for table in re.findall(r"(?m)^\| File \| Purpose \|\n((?:\|.*\n)+)", prose(page)):
        for row in table.splitlines():
            yield from re.findall(r"`([^`]+)`", row.split("|")[1])


def dead_references(page):
    dead = [
        link
        for link, target, anchor in links(page)
        if not target.exists() or (anchor and anchor not in anchors(target))
    ]
    dead += [p for p in SOURCE_PATH.findall(prose(page)) if not glob.glob(p, root_dir=ROOT)]
    if page.name == "README.md":
        dead += [f for f in mapped_files(page) if not glob.glob(f + "*", root_dir=page.parent)]
    return dead + OUTSIDE.findall(page.read_text(encoding="utf-8"))


class Links(unittest.TestCase):
    def test_no_page_has_a_dead_reference(self):
        dead = [f"{p.relative_to(ROOT)}: {name}" for p in PAGES for name in dead_references(p)]
        self.assertEqual(len(dead), 0, "\n" + "\n".join(dead))

    def test_the_readme_leads_to_every_page_of_the_manual(self):
        reached = [ROOT / "README.md"]
        for page in reached:
            reached += {target for _, target, _ in links(page) if target in PAGES} - set(reached)
        self.assertEqual(set((ROOT / "docs").rglob("*.md")) - set(reached), set())

    def test_each_kind_of_dead_reference_is_found(self):
        with tempfile.TemporaryDirectory() as folder:
            page = Path(folder, "README.md")
            page.write_text(
                "# A `title`\n[a](#a-title) [b](#other) [c](gone.md) `tests/run` `tests/gone`\n"
                "| File | Purpose |\n|---|---|\n| `*.md`, `gone.h` | C5.6 |\n"
            )
            self.assertEqual(
                dead_references(page), ["#other", "gone.md", "tests/gone", "gone.h", "C5.6"]
            )


if __name__ == "__main__":
    unittest.main()
