"""Finds the files on which the verdict of a script depends.

A script depends on every file of the checkout, with two exceptions. The manual counts only where
the script names it. For a Python script, the same holds for other tests and for the laboratory
scripts. What a script names is read from its source and from the modules that it uses, so a new
import or page needs no entry here. scripts_test.py checks the files that this search cannot reach.
"""

import ast
import functools
import os
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from fnmatch import translate
from pathlib import Path

from catalog import LONG_PARTS, Test

# A pattern matches a file or a directory, and its * also matches slashes.
EVERYTHING = ("*",)
MANUAL = ("docs", "*.md")
PYTHON_TESTS = "tests/*_test.py"
CPP_TESTS = ("tests/unit/*_test.cc", "tests/component/*_test.cc")
# A script that uses one module of such a group depends on the whole group.
LABORATORY = ("tests/experiments", "tests/bench/*.py")

# These tests walk the checkout. The second group reads no page.
READS_EVERYTHING = "lint|linters|script_inputs|docs_.*"
READS_ALL_CODE = "controls|controls_fit|fuzz"
# These test the test tools on projects of their own, and run none of our programs.
TOOL_TESTS = "runner|lint_test|linters_test|controls_verdicts"
PRODUCT = ("common/*.cc", "common/*.h", "coordinator", "proto", "worker")

BUILD_FILES = (
    "CMakeLists.txt",
    "CMakePresets.json",
    "pyproject.toml",
    *(f"{top}/*CMakeLists.txt" for top in ("common", "coordinator", "proto", "worker")),
    "*.cmake",
    "deploy/*.txt",
    "deploy/conda",
    "deploy/package",
    "deploy/setup",
    "tests/CMakeLists.txt",
    "tests/deploy/*.py",
    "tests/python/install_test.py",
)
EMULATION_FILES = (
    "CMakeLists.txt",
    "common/*.cmake",
    "deploy/setup",
    "tests/deploy/artifacts.py",
    "tests/deploy/support.py",
)
# These tests take hours, so a pass holds until a release or until one of these files changes.
# CMakeLists.txt has the version.
OWN_FILES = {
    LONG_PARTS["source"]: BUILD_FILES,
    "deploy_arm": (
        *EMULATION_FILES,
        "common/io/sha256*",
        "common/tensor",
        "coordinator/aggregate",
        "coordinator/config/default*",
        "tests/deploy/arm_*",
        "tests/e2e/first_run.py",
        "tests/golden/runs",
        "tests/unit/aggregate",
        "tests/unit/tensor",
        "worker/train/cpu",
    ),
    "deploy_vm": (
        *EMULATION_FILES,
        *(f"deploy/{name}" for name in ("cloud-init", "compose", "docker", "package", "systemd")),
        "deploy/prometheus",
        "tests/deploy/image_builder.py",
        "tests/deploy/vm_*",
    ),
}

PAGE = re.compile(r"[\w./*-]*\.md\b|(?<!tests/)\bdocs\b[\w./*-]*")
# A message or a link points at a page without reading it.
REFERENCE = re.compile(r"\b[Ss]ee \S+|\]\(\S+|\S+\.md#")
MODULE = re.compile(r"\b(\w+)\.py\b|\b(\w+_test)\b(?!\.cc)|\b(?:import|from) (\w+)")
# In these files, such a name is a model card, a scratch file or expected output. A missing entry
# only repeats a test. An entry does not apply to a line that refers to the checkout.
NOT_PAGES = {
    "tests/e2e/export_test.py": {"README.md"},
    "tests/e2e/hub_datasets_test.py": {"README.md"},
    "tests/e2e/hub_test.py": {"README.md"},
    "tests/e2e/init_test.py": {"model/README.md"},
    "tests/e2e/mixture_test.py": {"README.md"},
    "tests/e2e/pipeline_test.py": {"README.md"},
    "tests/e2e/readme_test.py": {"README.md"},
    "tests/e2e/schedule_test.py": {"README.md"},
    "tests/e2e/text_reading_test.py": {"README.md"},
    "tests/e2e/transformers_test.py": {"model/README.md"},
    "tests/experiments/study.py": {".md"},
    "tests/fuzz/seeds.py": {"README.md"},
    "tests/python/export_test.py": {"README.md"},
    "tests/python/run_test.py": {"README.md"},
}
CHECKOUT = re.compile(r"ROOT|CHECKOUT|HERE|DEPLOY|__file__|\bpage\(")


@functools.cache
def _regex(patterns: tuple[str, ...]) -> re.Pattern[str]:
    forms = [translate(pattern + end) for pattern in patterns for end in ("", "/*")]
    return re.compile("|".join(forms) or "(?!)")


def matches(name: str, patterns: tuple[str, ...]) -> bool:
    return bool(_regex(patterns).match(name))


@dataclass(frozen=True)
class Inputs:
    """The files that match `files` and not `ignored`, and any others that the script names."""

    files: tuple[str, ...] = EVERYTHING
    ignored: tuple[str, ...] = ()
    named: tuple[str, ...] = ()  # Patterns of files outside the manual.
    pages: tuple[str, ...] = ()  # Patterns of files of the manual.

    def __contains__(self, name: str) -> bool:
        if matches(name, MANUAL):
            return matches(name, self.pages)
        by_default = matches(name, self.files) and not matches(name, self.ignored)
        return by_default or matches(name, self.named)


@functools.cache
def source_of(name: str) -> str:
    try:
        return Path(name).read_text("utf-8", "replace")
    except FileNotFoundError:  # Deleted during the run, which verdicts.py notices.
        return ""


def is_python(name: str) -> bool:
    return name.endswith(".py") or bool(re.match(r"#!.*python", source_of(name)))


def strings_of(name: str) -> Iterator[tuple[str, str]]:
    """Yields each string and import of a Python file, with the line on which it starts.

    For any other file, yields each line. Comments and docstrings are left out.
    """
    source = source_of(name)
    lines = source.split("\n")
    try:
        nodes = list(ast.walk(ast.parse(source))) if is_python(name) else []
    except (SyntaxError, ValueError):
        nodes = []
    if not nodes:
        yield from ((line, line) for line in lines if not line.lstrip().startswith("#"))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in nodes:
        match node:
            case ast.Constant(str(text)) if node not in docstrings:
                yield text, lines[node.lineno - 1]
            case ast.ImportFrom(str(module)) if not Path("tests", module.split(".")[-1]).is_dir():
                yield f"import {module.split('.')[-1]}", ""
            case ast.Import(names) | ast.ImportFrom(_, names):
                yield from ((f"import {alias.name.split('.')[-1]}", "") for alias in names)


def page_patterns(word: str, line: str) -> set[str]:
    """Returns patterns for the pages that a path, or a piece of one, could mean."""
    if word.startswith("docs"):
        return {word if word.endswith(".md") else f"{word}*"}
    if re.search(rf"""(ROOT(,| /) |\bpage\()["']{re.escape(word)}""", line):
        return {word}
    end = re.sub(r"^.*\./|^.*/(?=docs/)|^/", "", word)
    return {end, f"*/{end}"} if end[0].isalnum() else {f"*{end}"}


@dataclass(frozen=True)
class Mentions:
    pages: frozenset[str]  # Patterns.
    modules: frozenset[str]  # Names without a directory or a suffix.
    groups: frozenset[str]  # Patterns of other files, whose names the script may compute.


@functools.cache
def mentions_of(name: str) -> Mentions:
    pages, modules, groups = set(), set(), set()
    for text, line in strings_of(name):
        exempt = () if CHECKOUT.search(line) else NOT_PAGES.get(name, ())
        for word in PAGE.findall(REFERENCE.sub("", text)):
            if word.lstrip("/") not in exempt:
                pages |= page_patterns(word, line)
        modules |= {"".join(found) for found in MODULE.findall(text)}
        if re.search(r"\b_test\.py", text):
            groups.add(PYTHON_TESTS)
        if re.search(r"_test\.cc|tests/(unit|component)", text):
            groups.update(CPP_TESTS)
        if re.search(r"\bexperiments\b", text):
            groups.add("tests/experiments")
    return Mentions(frozenset(pages), frozenset(modules), frozenset(groups))


class Scripts:
    """The scripts among `names`, the files of the checkout that is the working directory."""

    def __init__(self, names: Iterable[str]) -> None:
        self._names = {name for name in names if os.path.isfile(name)}
        self._modules: dict[str, list[str]] = {}
        for name in self._names:
            if matches(name, ("tests/*.py",)):
                self._modules.setdefault(Path(name).stem, []).append(name)

    def started_by(self, test: Test) -> set[str]:
        """Returns the files that the test's command names, also as modules for unittest."""
        directory = Path(test.properties.get("WORKING_DIRECTORY", "."))
        paths = (directory / f"{word}{suffix}" for word in test.command for suffix in ("", ".py"))
        return {os.path.relpath(os.path.realpath(path)) for path in paths} & self._names

    def used_by(self, scripts: set[str]) -> set[str]:
        """Returns `scripts` and the modules under tests/ that they import or start."""
        used, pending = set(), set(scripts)
        while pending:
            used.add(name := pending.pop())
            mentions = mentions_of(name)
            pending.update(*(self._modules.get(module, ()) for module in mentions.modules))
            if PYTHON_TESTS in mentions.groups:
                pending.update(other for other in self._names if matches(other, (PYTHON_TESTS,)))
            pending -= used
        return used

    def inputs_of(self, test: Test) -> Inputs:
        if re.fullmatch(READS_EVERYTHING, test.name):
            return Inputs(pages=EVERYTHING)
        if re.fullmatch(TOOL_TESTS, test.name):
            return Inputs(ignored=PRODUCT + CPP_TESTS)
        scripts = self.started_by(test)
        used = self.used_by(scripts)
        pages = tuple(sorted({page for name in used for page in mentions_of(name).pages}))
        if own := own_files(test):
            return Inputs(files=own, pages=pages)
        only_python = scripts and all(map(is_python, scripts))
        if not only_python or re.fullmatch(READS_ALL_CODE, test.name):
            return Inputs(pages=pages)
        named = used.union(*(mentions_of(name).groups for name in used))
        named.update(group for group in LABORATORY for name in used if matches(name, (group,)))
        ignored = (PYTHON_TESTS, *CPP_TESTS, *LABORATORY)
        return Inputs(ignored=ignored, named=tuple(sorted(named)), pages=pages)


def own_files(test: Test) -> tuple[str, ...]:
    return next((own for names, own in OWN_FILES.items() if re.fullmatch(names, test.name)), ())
