"""Rewrites a source file so that it records which of its statements run. `record.py` applies it to a copy of the product.

Each statement is preceded by a probe, which sets one byte of a file that all processes of a test map into memory.
coverage.py cannot do this job. It saves its data when a process exits, but our tests end masters and agents with
SIGKILL. It needs a hook in `site`, but the spawner and the releases that `fleet` installs never load ours. And on
Python 3.11 it doubles the CPU time, at which tests miss their deadlines.
"""

import ast
import zlib
from pathlib import Path

from scripts.testing.statements import Statement

# Within the copy: the file that probes write to, and the folder with one such file for each file of tests.
HITS_FILE = "build/probes/hits"
HITS_OF_TESTS = "build/probes/tests"

# This runs at the top of each module. It needs nothing of ours, because some modules also run as scripts on other
# hosts, and it leaves no module imported and no file open, because tests check both. A process that cannot open
# the file, such as one in a container, records nothing.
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


def variable_for(hits_file: Path) -> str:
    """Returns the name of the mapped file in `builtins`, where `tests/runner/recording.py` replaces it.

    It depends on the path, because the tests of this module record a small project while they are being recorded.
    """
    return f"__hits_{zlib.crc32(bytes(hits_file)):x}__"


def instrument(source: str, statements: list[Statement], first_offset: int, hits_file: Path) -> str:
    """Returns the source of a module with probes. The n-th of its statements sets the byte at `first_offset + n`.

    The rest of the text stays as it is, because some tests read or edit the product's source. The source must be
    formatted by ruff, which starts each statement on a line of its own.
    """
    if not statements:
        return source
    variable = variable_for(hits_file)
    # Python counts columns in bytes.
    lines = source.encode().splitlines(keepends=True)
    # What to insert at each line and column.
    insertions: list[tuple[int, int, str]] = []
    for offset, statement in enumerate(statements, first_offset):
        node = statement.node
        line = _first_line(node)
        if isinstance(node, ast.If) and lines[line - 1].startswith(b"elif", node.col_offset):
            # No statement can stand before an `elif`, so the probe becomes a part of its condition.
            test = node.test
            insertions.append((test.lineno, test.col_offset, f"{variable}.__setitem__({offset}, 1) or ("))
            insertions.append((test.end_lineno or 0, test.end_col_offset or 0, ")"))
        else:
            # The docstring and imports from `__future__`, which have to stay in front, are no statements.
            prelude = _PRELUDE.format(name=variable, path=str(hits_file)) if offset == first_offset else ""
            insertions.append((line, 0, f"{prelude}{' ' * node.col_offset}{variable}[{offset}] = 1\n"))
    for line, column, text in sorted(insertions, reverse=True):
        lines[line - 1] = lines[line - 1][:column] + text.encode() + lines[line - 1][column:]
    return b"".join(lines).decode()


def _first_line(node: ast.stmt) -> int:
    """Returns the line on which a statement starts, which may be that of a decorator."""
    decorators: list[ast.expr] = getattr(node, "decorator_list", [])
    return decorators[0].lineno if decorators else node.lineno
