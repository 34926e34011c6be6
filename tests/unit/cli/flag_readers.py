"""Finds the words that a command's code can read, by following its references through the commands."""

import ast
import functools
import importlib
import inspect
import re
from pathlib import Path

from orchestra.cli.command import Command

_COMMAND_CODE = re.compile(r"orchestra\.(cli|features\.\w+\.commands)\b")


@functools.cache
def _tree(module: str) -> ast.Module:
    return ast.parse(Path(str(importlib.import_module(module).__file__)).read_text())


@functools.cache
def _names(module: str) -> dict[str, ast.AST | tuple[str, str]]:
    """Returns a module's definitions, and the origin of each name that it imports from other commands."""
    names: dict[str, ast.AST | tuple[str, str]] = {}
    for node in ast.walk(_tree(module)):
        if isinstance(node, ast.ImportFrom) and _COMMAND_CODE.match(str(node.module)):
            names.update({each.asname or each.name: (str(node.module), each.name) for each in node.names})
    for node in _tree(module).body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names[node.name] = node
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            names[ast.unparse(node.targets[0] if isinstance(node, ast.Assign) else node.target)] = node
    return names


@functools.cache
def _uses(module: str, name: str) -> tuple[set[str], set[tuple[str, str]]]:
    """Returns the attributes and texts in a definition, and the definitions to which it refers."""
    node = _names(module).get(name)
    if node is None or name == "Session":
        return set(), set()
    if isinstance(node, tuple):
        return set(), {node}
    words = set()
    references = set()
    pending = [node]
    while pending:
        each = pending.pop()
        # A flag's declaration is no use of it.
        if isinstance(each, ast.Call) and getattr(each.func, "id", "") in ("Flag", "Command"):
            continue
        pending += ast.iter_child_nodes(each)
        if isinstance(each, ast.Constant) and isinstance(each.value, str):
            words.add(each.value.replace("-", "_"))
        elif isinstance(each, ast.Name):
            references.add((module, each.id))
        elif isinstance(each, ast.Attribute):
            owner = ast.unparse(each.value)
            if owner.endswith(("options", "flags", "session", "settings")):
                words.add(each.attr)
            origin = _names(module).get(owner)
            if isinstance(origin, tuple) and inspect.ismodule(_imported(*origin)):
                references.add((".".join(origin), each.attr))
    return words, references


def _imported(module: str, name: str) -> object:
    return getattr(__import__(module, fromlist=[name]), name)


def words_read_by(command: Command) -> set[str]:
    handler = command.run or command.run_standalone
    passed = [each for each in getattr(handler, "args", ()) if inspect.isfunction(each)]
    handler = getattr(handler, "func", handler)
    if command.name.startswith("compose "):
        # One function imports the code of every subcommand, each as `run`.
        wanted = f"run_{command.name.split()[1]}"
        imports = (each for each in ast.walk(_tree(handler.__module__)) if isinstance(each, ast.ImportFrom))
        pending = {(str(each.module), wanted) for each in imports if each.names[0].name == wanted}
    else:
        # A lambda names the function that does the work.
        names = (handler.__qualname__.partition(".")[0], *handler.__code__.co_names)
        pending = {(handler.__module__, name) for name in names}
    pending |= {(each.__module__, each.__name__) for each in passed}
    seen = set()
    words = set()
    while pending:
        seen.add(definition := pending.pop())
        found, references = _uses(*definition)
        words |= found
        pending |= references - seen
    return words
