"""Compares two versions of a source file, and says which statements and which top-level names the edit touches.

Comments, docstrings and layout count for nothing. `selection.py` looks the result up in the recorded coverage.
"""

import ast
from collections.abc import Iterator
from dataclasses import dataclass, field
from difflib import SequenceMatcher

from scripts.testing.statements import IMPORT_TIME, Function, Scopes, Statement

# In place of a name: a statement that runs on import and binds no name, so that it may affect the whole module.
WHOLE_MODULE = "*"


@dataclass
class Change:
    """The edit of one source file."""

    # For each edited function, positions among its old statements. A test meets the edit only if it runs one of them.
    positions: dict[str, set[int]] = field(default_factory=dict)
    # The top-level names whose definitions are different or gone: constants, imports, and classes with other fields.
    redefined: set[str] = field(default_factory=set)
    # The functions, classes and constants that are new, by their dotted names.
    added: set[str] = field(default_factory=set)
    # The names that the new and edited statements use.
    used: set[str] = field(default_factory=set)


def compare(old: Scopes, new: Scopes) -> Change:
    change = Change()
    for name, statements in new.items():
        if name == IMPORT_TIME:
            continue
        before = old.get(name, [])
        if positions := _edited_positions(before, statements):
            if before:
                change.positions[name] = positions
            unchanged = {statement.code for statement in before}
            for statement in statements:
                if statement.code not in unchanged:
                    change.used |= statement.names_used() - {name.rpartition(".")[2]}
    for name in old.keys() - new.keys() - {IMPORT_TIME}:
        change.positions[name] = {0}
    _compare_definitions(old, new, change)
    return change


def _edited_positions(old: list[Statement], new: list[Statement]) -> set[int]:
    positions: set[int] = set()
    matcher = SequenceMatcher(None, [each.text for each in old], [each.text for each in new], autojunk=False)
    for operation, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        if operation == "equal":
            continue
        positions.update(range(old_start, old_end))
        if new_start == new_end:
            continue
        depth = min(statement.depth for statement in new[new_start:new_end])
        if not any(statement.depth <= depth for statement in old[old_start:old_end]):
            # The new code replaces nothing at its level, so it runs only after the statement in front of it.
            earlier = [position for position in range(old_start) if old[position].depth <= depth]
            positions.add(earlier[-1] if earlier else 0)
    return positions


def _compare_definitions(old: Scopes, new: Scopes, change: Change) -> None:
    """Adds to `change` what differs among the statements that run on import."""
    before = _definitions(old)
    after = _definitions(new)
    imports_differ = False
    for name in before.keys() | after.keys():
        was = before.get(name, [])
        now = after.get(name, [])
        if [code for code, _ in was] == [code for code, _ in now]:
            continue
        nodes = [statement.node for _, statement in was + now]
        if not any(isinstance(node, ast.Import | ast.ImportFrom) for node in nodes):
            for _, statement in now:
                change.used |= statement.names_used() - {name.rpartition(".")[2]}
        elif not was or not now:
            imports_differ = True
            continue
        is_function = all(isinstance(node, Function) for node in nodes)
        if is_function and name in old:
            # Its parameters or its decorators are different, or it is gone.
            change.positions.setdefault(name, set()).add(0)
        elif not was and name != WHOLE_MODULE and (is_function or "." not in name):
            change.added.add(name)
        else:
            change.redefined.add(name.partition(".")[0])
    # The fields of a new class are a part of that class.
    change.redefined -= change.added
    # An import that is added or removed usually serves other edits, whose tests also import the module.
    if imports_differ and change == Change():
        change.redefined.add(WHOLE_MODULE)


def _definitions(scopes: Scopes) -> dict[str, list[tuple[str, Statement]]]:
    """Returns the statements that define each dotted name on import, each with the code that matters for the name.

    Fields count as a part of their class, because their order matters.
    """
    definitions: dict[str, list[tuple[str, Statement]]] = {}
    for statement in scopes.get(IMPORT_TIME, []):
        node = statement.node
        if isinstance(node, ast.Import | ast.ImportFrom):
            origin = getattr(node, "module", "")
            for alias, name in zip(node.names, names_bound(statement), strict=True):
                definitions.setdefault(name, []).append((f"{origin} {alias.name}", statement))
        elif statement.owner and isinstance(node, Function):
            definitions.setdefault(f"{statement.owner}.{node.name}", []).append((statement.code, statement))
        else:
            for name in names_bound(statement):
                definitions.setdefault(name, []).append((statement.code, statement))
    return definitions


def names_bound(statement: Statement) -> list[str]:
    """Returns the top-level names that a statement which runs on import defines, or contributes to."""
    node = statement.node
    if isinstance(node, ast.Import | ast.ImportFrom):
        return [alias.asname or alias.name.partition(".")[0] for alias in node.names]
    if statement.owner:
        return [statement.owner.partition(".")[0]]
    if isinstance(node, Function | ast.ClassDef):
        return [node.name]
    return list(_assigned_names(node)) or [WHOLE_MODULE]


def _assigned_names(node: ast.stmt) -> Iterator[str]:
    if isinstance(node, ast.Assign | ast.AnnAssign | ast.AugAssign):
        for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
            yield from (name.id for name in ast.walk(target) if isinstance(name, ast.Name))
