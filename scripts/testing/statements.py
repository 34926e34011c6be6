"""Lists the statements of a Python source file, grouped by the function that they belong to.

`probes.py` counts coverage in these units, and `changes.py` expresses a diff in them. A statement is identified by
its function's name and its position within that function, so an edit elsewhere in the file does not affect it.
"""

import ast
import zlib
from collections.abc import Iterator
from dataclasses import dataclass

# The scope of the statements that run when a module is imported: those at the top level and in class bodies.
IMPORT_TIME = ""

Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Statement:
    """One executable statement. The statements inside a compound one, such as `if`, are listed separately."""

    node: ast.stmt
    # The dotted name of its function, such as `Agent.run`, or IMPORT_TIME.
    scope: str
    # The dotted name of the function or class that directly contains it; empty at the top level.
    owner: str
    # How many blocks of its scope enclose it.
    depth: int
    # Whether it is the first of its block. This tells the end of an `if` from the start of its `else`.
    opens_block: bool

    @property
    def code(self) -> str:
        """Returns a normal form of its code, without comments, layout and the statements inside it."""
        return _own_code(self.node)

    @property
    def text(self) -> str:
        """Returns its code together with its place in the structure of its scope."""
        return f"{self.depth} {self.opens_block} {self.code}"

    def names_used(self) -> set[str]:
        """Returns the variables, attributes and imported names in its own code, except those in annotations."""
        return set(_names_in(self.node))


Scopes = dict[str, list[Statement]]


def by_scope(source: str, path: str = "<source>") -> Scopes:
    """Returns the statements of each scope in source order. Functions with the same name share a scope."""
    scopes: Scopes = {}
    for statement in _walk(ast.parse(source, path).body, IMPORT_TIME, "", 0):
        scopes.setdefault(statement.scope, []).append(statement)
    return scopes


def fingerprint(statements: list[Statement]) -> int:
    """Returns a number that changes when a statement of the scope does."""
    return zlib.crc32("\n".join(statement.text for statement in statements).encode())


def _walk(block: list[ast.stmt], scope: str, owner: str, depth: int) -> Iterator[Statement]:
    for position, node in enumerate(filter(_is_executable, block)):
        yield Statement(node, scope, owner, depth, position == 0)
        if isinstance(node, Function | ast.ClassDef):
            name = f"{owner}.{node.name}" if owner else node.name
            if isinstance(node, ast.ClassDef):
                yield from _walk(node.body, scope, name, depth + 1)
            else:
                yield from _walk(node.body, name, name, 0)
        else:
            for inner in _blocks_of(node):
                yield from _walk(inner, scope, owner, depth + 1)


def _is_executable(node: ast.stmt) -> bool:
    """Docstrings, `...`, declarations and imports from `__future__` do nothing at run time."""
    if isinstance(node, ast.Expr):
        return not isinstance(node.value, ast.Constant)
    if isinstance(node, ast.ImportFrom):
        return node.module != "__future__"
    return not isinstance(node, ast.Global | ast.Nonlocal)


def _blocks_of(node: ast.stmt) -> Iterator[list[ast.stmt]]:
    yield getattr(node, "body", [])
    for clause in (*getattr(node, "handlers", ()), *getattr(node, "cases", ())):
        yield clause.body
    yield getattr(node, "orelse", [])
    yield getattr(node, "finalbody", [])


def _own_code(value: object) -> str:
    """Works like `ast.dump`, but leaves out nested blocks, and is the same in each Python."""
    if isinstance(value, ast.Constant):
        return repr(value.value)
    if isinstance(value, ast.AST):
        # Later versions of Python add fields, which are empty unless the code uses new syntax.
        fields = (f"{name}={_own_code(field)}" for name, field in ast.iter_fields(value) if field)
        return f"{type(value).__name__}({','.join(fields)})"
    if isinstance(value, list):
        if isinstance(value[0], ast.stmt):
            return "block"
        return f"[{','.join(map(_own_code, value))}]"
    return str(value)


def _names_in(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.Name):
        yield node.id
    elif isinstance(node, ast.Attribute):
        yield node.attr
    elif isinstance(node, ast.alias):
        yield node.name
    annotations = (getattr(node, "annotation", None), getattr(node, "returns", None))
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.stmt) and child not in annotations:
            yield from _names_in(child)
