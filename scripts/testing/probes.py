"""Rewrites a source file so that it records which of its statements run. `record.py` applies it to a copy of the product.

Each statement is preceded by a probe, which sets one byte of a file that all processes of a test map into memory.
coverage.py cannot do this job. It saves its data when a process exits, but our tests end masters and agents with
SIGKILL. It needs a hook in `site`, but the spawner and the releases that `fleet` installs never load ours. And on
Python 3.11 it doubles the CPU time, at which tests miss their deadlines.
"""

import ast
from pathlib import Path

from scripts.testing.statements import Statement

# The name of the mapped file in `builtins`, where `tests/runner/recording.py` replaces it for each file of tests.
HITS = "__hits__"
# Within the copy: the file that probes write to, and the folder with one such file for each file of tests.
HITS_FILE = "build/probes/hits"
HITS_OF_TESTS = "build/probes/tests"

# This runs at the top of each module. It needs nothing of ours, because some modules also run as scripts on other
# hosts, and it leaves no module imported, because tests check what the spawner imports. A process that cannot open
# the file, such as one in a container, records nothing.
_PRELUDE = """
def __open_hits__():
    import builtins, sys
    if hasattr(builtins, {name!r}):
        return
    imported = "mmap" in sys.modules
    try:
        import mmap
        with open({path!r}, "r+b") as file:
            builtins.{name} = mmap.mmap(file.fileno(), 0)
    except (ImportError, OSError):
        builtins.{name} = dict()
    if not imported:
        sys.modules.pop("mmap", None)
__open_hits__()
del __open_hits__
"""


def instrument(tree: ast.Module, statements: list[Statement], first_offset: int, hits_file: Path) -> str:
    """Returns the source of a module with probes. The n-th statement sets the byte at `first_offset + n`.

    The statements must be those of `tree`, which is changed.
    """
    if not statements:
        return ast.unparse(tree)
    # The docstring and imports from `__future__` have to stay in front.
    start = min(tree.body.index(statement.node) for statement in statements if statement.block is tree.body)
    for offset, statement in enumerate(statements, first_offset):
        (probe,) = ast.parse(f"{HITS}[{offset}] = 1").body
        statement.block.insert(statement.block.index(statement.node), probe)
    tree.body[start:start] = ast.parse(_PRELUDE.format(name=HITS, path=str(hits_file))).body
    return ast.unparse(tree)
