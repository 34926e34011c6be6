"""Compiles a source file so that it records which of its statements run.

Each statement is preceded by a probe, which sets one byte of a file that all processes map into memory.
coverage.py's own tracer cannot collect this. It saves its data when a process exits, but our tests end masters and
agents with SIGKILL. It needs a hook in `site`, which the spawner never loads. And on Python 3.11 it doubles the CPU
time, at which tests miss their deadlines.
"""

import ast
import zlib
from pathlib import Path
from types import CodeType

# This runs at the top of each module. It leaves no module imported and no file open, because tests check both.
# A process that cannot open the file, such as one in a container, records nothing.
_PRELUDE = """
def __open_hits__():
    import builtins, posix, sys
    if hasattr(builtins, {name!r}):
        return
    imported = "mmap" in sys.modules
    try:
        import mmap
        with open({path!r}, "r+b") as file:
            # mmap keeps a duplicate of the descriptor, which gets the lowest free number.
            duplicate = posix.dup(file.fileno())
            posix.close(duplicate)
            # The second name keeps it from ever being freed, when it would close that number again.
            builtins.{name} = builtins.{name}first__ = mmap.mmap(file.fileno(), 0)
            posix.close(duplicate)
    except (ImportError, OSError):
        builtins.{name} = dict()
    if not imported:
        sys.modules.pop("mmap", None)
__open_hits__()
del __open_hits__
"""
_WITH_DOCSTRING = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


def instrument(source: Path, hits_file: Path, first_offset: int) -> tuple[CodeType, list[list[int]]]:
    """Returns a module's code with probes, and the lines that each probe stands for.

    The n-th probe sets the byte at `first_offset + n`. Line numbers stay as they are.
    """
    # The name depends on the path, because the test of this module may itself be measured.
    variable = f"__hits_{zlib.crc32(bytes(hits_file)):x}__"
    module = ast.parse(source.read_bytes())
    lines: list[list[int]] = []

    def with_probe(statement: ast.stmt, owner: ast.AST) -> list[ast.stmt]:
        probe = f"{variable}[{first_offset + len(lines)}] = 1"
        lines.append(_lines_of(statement, owner))
        return [*_parsed_at(probe, statement.lineno), statement]

    for node in list(ast.walk(module)):
        for field in ("body", "orelse", "finalbody"):
            block = getattr(node, field, None)
            if not isinstance(block, list):
                continue
            header = _header_length(node) if field == "body" else 0
            probed = [each for statement in block[header:] for each in with_probe(statement, node)]
            if node is module and probed:
                probed = _parsed_at(_PRELUDE.format(name=variable, path=str(hits_file)), 1) + probed
                lines[0] += [statement.lineno for statement in block[:header]]
            block[header:] = probed
    return compile(module, source, "exec", dont_inherit=True), lines


def _header_length(node: ast.AST) -> int:
    """Counts the statements that must stay first in a body: the docstring, and imports from `__future__`."""
    if not isinstance(node, _WITH_DOCSTRING):
        return 0
    futures = sum(isinstance(each, ast.ImportFrom) and each.module == "__future__" for each in node.body)
    return futures + (ast.get_docstring(node, clean=False) is not None)


def _lines_of(statement: ast.stmt, owner: ast.AST) -> list[int]:
    """Returns the lines that have run when a statement starts: its own, its decorators', and an `except` or `case`."""
    decorators: list[ast.expr] = getattr(statement, "decorator_list", [])
    lines = [statement.lineno, *(decorator.lineno for decorator in decorators)]
    if isinstance(owner, ast.ExceptHandler):
        lines.append(owner.lineno)
    elif isinstance(owner, ast.match_case):
        lines.append(owner.pattern.lineno)
    return lines


def _parsed_at(code: str, line: int) -> list[ast.stmt]:
    """Parses statements, and places all their parts on one line."""
    module = ast.parse(code)
    for node in ast.walk(module):
        if hasattr(node, "lineno"):
            node.lineno = node.end_lineno = line
            node.col_offset = node.end_col_offset = 0
    return module.body
