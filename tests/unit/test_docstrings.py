"""A docstring says first what the thing is or does. Errors, bounds and arguments come after that."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
# A label such as "Raises:", a pointer to another place, or the names of arguments.
POOR_OPENING = re.compile(r"(Raises|Returns|Bound|Units|Source):|See |`?[a-z_]\w*`?(, `?\w+`?)*: ")
DOCUMENTED = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


@pytest.mark.parametrize("folder", ["orchestra", "agents", "scripts"])
def test_no_docstring_opens_with_a_label_or_an_argument(folder: str) -> None:
    sources = [path for path in (ROOT / folder).rglob("*.py") if "_pb2" not in path.name]
    assert sources
    poor = [
        f"{path.relative_to(ROOT)}: {getattr(node, 'name', 'the module')}"
        for path in sources
        for node in ast.walk(ast.parse(path.read_bytes()))
        if isinstance(node, DOCUMENTED) and POOR_OPENING.match(ast.get_docstring(node) or "")
    ]
    assert poor == []
