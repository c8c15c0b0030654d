"""Chooses the cases of a file that differ in its long form, so that no other case runs twice.

A case differs if it is marked `harness.long` or `harness.alone`, or if its own source reads
`harness.LONG`. Any other use of that switch, in the file or in a module of the tests that it
imports, could affect every case, so all of them then count as different.
"""

import ast
import functools
import inspect
import re
import sys
import unittest
from collections.abc import Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
# CMakeLists.txt registers NAME_long and NAME_alone for the files that match.
REGISTERED = {
    "long": r"harness[.](long|LONG)|DILOCO_E2E_LONG",
    "alone": r"harness[.]alone",
}


def mark(test, group: str):
    """Puts a test method or a class into a group of the long form."""
    if not isinstance(test, type) and not test.__name__.startswith("test"):
        raise TypeError(f"harness.{group} needs a test or a class, not {test.__name__}")
    setattr(test, f"_runs_{group}", True)
    return test


def readers(node: ast.AST, test: str | None = None) -> Iterator[str | None]:
    """Yields the name of the test method around each use of the switch, or None."""
    match node:
        case ast.Attribute(ast.Name("harness"), "LONG") | ast.Constant("DILOCO_E2E_LONG"):
            yield test
        case ast.ImportFrom("harness", names) if any(n.name in ("LONG", "*") for n in names):
            yield test
        case ast.alias("harness", str()):
            yield test
    for child in ast.iter_child_nodes(node):
        is_method = isinstance(node, ast.ClassDef) and isinstance(child, ast.FunctionDef)
        is_test = is_method and child.name.startswith("test_")
        yield from readers(child, test or (child.name if is_test else None))


@functools.cache
def all_readers(main: Path) -> set[str | None]:
    files = (inspect.getattr_static(module, "__file__", None) for module in [*sys.modules.values()])
    found = set()
    # Some of torch's modules name a file that does not exist.
    for path in filter(Path.is_file, {Path(f).resolve() for f in files if isinstance(f, str)}):
        if path.parent in (HERE, main.parent) and path.stem not in ("harness", "long_form"):
            source = path.read_text()
            if "LONG" in source:
                found.update(readers(ast.parse(source)))
    return found


def group_of(case: type, name: str, main: Path) -> str | None:
    """Returns "alone", "long", or None if both forms of the case are the same."""
    method = getattr(case, name)
    for group in ("alone", "long"):
        if any(hasattr(marked, f"_runs_{group}") for marked in (case, method)):
            return group
    own_name = getattr(method, "__name__", "")
    if all_readers(main) & {None, name, own_name}:
        return "long"
    # A decorator without functools.wraps may hide a mark.
    if not own_name.startswith("test"):
        source = main.read_text()
        return next((g for g in ("alone", "long") if re.search(REGISTERED[g], source)), None)
    return None


class Loader(unittest.TestLoader):
    """Loads one group of cases, or all of them. Fails if ctest would miss a case's long form."""

    def __init__(self, main: str, group: str | None) -> None:
        super().__init__()
        if group and group not in REGISTERED:
            sys.exit(f"DILOCO_E2E_CASES must be long or alone, not {group}")
        self._main = Path(main).resolve()
        self._group = group

    def getTestCaseNames(self, case):
        groups = {name: group_of(case, name, self._main) for name in super().getTestCaseNames(case)}
        source = self._main.read_text()
        for name, group in groups.items():
            if group and not re.search(REGISTERED[group], source):
                sys.exit(
                    f"{name} gets a long form from another module, where CMake does not look. "
                    f"Mention harness.{group} in {self._main.name}."
                )
        return [name for name, group in groups.items() if not self._group or group == self._group]
