"""Writes docs/reference/python.md from the package's signatures and docstrings.

It reads the source, because importing an adapter needs its framework.
"""

import ast
import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/reference/python.md"
ADAPTERS = ("huggingface", "lightning", "torchtitan", "megatron", "deepspeed")
HEAD = """# Python package

`tests/python/reference_page.py` generates this page from the source. The [guide](../python.md)
shows how the parts fit together. `diloco.__version__` is the package's release."""
Definition = ast.ClassDef | ast.FunctionDef


def parsed(module: str) -> list[ast.stmt]:
    path = module.replace(".", "/")
    return ast.parse((ROOT / f"worker/python/diloco/{path}.py").read_text()).body


def definitions(body: list[ast.stmt]) -> dict[str, Definition]:
    return {node.name: node for node in body if isinstance(node, Definition)}


def signature(name: str, node: ast.FunctionDef) -> str:
    result = ast.unparse(node.returns) if node.returns else "None"
    if "property" in map(ast.unparse, node.decorator_list):
        return f"{name}: {result}"
    arguments = re.sub(r"^self(, )?", "", ast.unparse(node.args)).replace("=", " = ")
    if len(name + arguments + result) > 90:
        lines = re.split(r", (?=\*|\w+:)", arguments)
        arguments = "".join(f"\n    {line}," for line in lines) + "\n"
    return f"{name}({arguments})" + f" -> {result}" * (result != "None")


def prose(node: Definition) -> Iterator[str]:
    for paragraph in filter(None, (ast.get_docstring(node) or "").split("\n\n")):
        title, _, rest = paragraph.partition("\n")
        if title in ("Args:", "Attributes:", "Raises:"):
            yield title.replace("Args", "Arguments")
            items = re.sub(r"(?m)^ +", "  ", textwrap.dedent(rest))
            yield re.sub(r"(?m)^(\S.*?):", r"- `\1`:", items)
        else:
            yield paragraph


def section(name: str, node: Definition, level: str = "##") -> Iterator[str]:
    members = definitions(node.body) if isinstance(node, ast.ClassDef) else {}
    call = members.get("__init__", node)
    if isinstance(call, ast.FunctionDef):
        code = signature(node.name, call)
    else:
        fields = (ast.unparse(each) for each in call.body if isinstance(each, ast.AnnAssign))
        bases = "".join(f"({ast.unparse(base)})" for base in call.bases)
        code = "\n    ".join([f"class {node.name}{bases}", *fields])
    yield from (f"{level} `{name}`", f"```text\n{code}\n```", *prose(node))
    for key, member in members.items():
        if not key.startswith("_") and node.name != "DilocoCallback":
            yield from section(f"{node.name}.{key}", member, "###")


def page() -> str:
    *_, exported = body = parsed("__init__")
    imports = (node for node in body if isinstance(node, ast.ImportFrom))
    homes = {alias.name: node.module for node in imports for alias in node.names}
    parts = [HEAD]
    for name in ast.literal_eval(exported.value):
        parts += section(f"diloco.{name}", definitions(parsed(homes[name]))[name])
    for module in ADAPTERS:
        for name, node in definitions(parsed(module)).items():
            if not name.startswith("_"):
                parts += section(f"diloco.{module}.{name}", node)
    return "\n\n".join(parts) + "\n"


if __name__ == "__main__":
    PAGE.write_text(page())
