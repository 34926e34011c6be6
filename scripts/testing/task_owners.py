"""Keeps the product from starting a task whose failure nobody would notice.

`./scripts/check` runs this program. A bare `create_task` or `ensure_future` must be in a function that also reads
the task's outcome. It follows no values, so any `await` of the task's name or any `result()` there counts.
"""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CHECKED_FOLDERS = ("orchestra", "agents")
EXEMPT_FOLDER = "orchestra/aio/"

# The functions whose tasks are awaited or watched elsewhere, by file and name, each with that owner.
ALLOWED = {
    ("agents/orchestra_agent/runtime/client.py", "__init__"): "_mark_lost",
    ("orchestra/apiserver/node_leases/watch.py", "start_reading"): "the caller",
    ("orchestra/cli/verbs/delete.py", "_delete"): "a gather that returns the errors",
    ("orchestra/client/connection.py", "probe_liveness"): "_on_probe_done",
    ("orchestra/features/backups/control/restic/gateway.py", "handle"): "the next request",
    ("orchestra/features/compose/commands/log_streams.py", "_observe"): "_forget",
    ("orchestra/features/compose/commands/running/pod.py", "__aenter__"): "each wait for the pod",
    ("orchestra/features/compose/commands/up.py", "run"): "_start_and_follow",
    ("orchestra/features/node_autoscaler/controller.py", "_start_provider"): "the next round",
    ("orchestra/features/node_autoscaler/provider.py", "run_program"): "_wait_until_started",
    ("orchestra/master/tree/election.py", "run"): "_run_plane",
    ("orchestra/store/replication/leader/election.py", "won"): "MemberTasks",
    ("orchestra/store/replication/leader/housekeeping.py", "__init__"): "MemberTasks",
    ("orchestra/store/replication/raft_loop/driver.py", "_begin_interim"): "MemberTasks",
    ("orchestra/store/replication/tasks.py", "start"): "MemberTasks",
    ("orchestra/testing/cluster.py", "client"): "the event loop's shutdown",
    ("orchestra/testing/probes.py", "start"): "the probe's stop",
}

_STARTERS = ("create_task", "ensure_future")
# Any other receiver of `create_task` is a TaskGroup.
_BARE_RECEIVER = re.compile(r"asyncio|.*loop(\(\))?")
_Function = ast.FunctionDef | ast.AsyncFunctionDef


def _own_nodes(node: ast.AST) -> Iterator[ast.AST]:
    """Yields the nodes below a node, without those of nested functions."""
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, _Function):
            yield child
            yield from _own_nodes(child)


def _is_bare_start(node: ast.AST) -> bool:
    match node:
        case ast.Call(ast.Attribute(receiver, name)) if name in _STARTERS:
            return bool(_BARE_RECEIVER.fullmatch(ast.unparse(receiver)))
        case ast.Call(ast.Name(name)):
            return name in _STARTERS
    return False


def _awaited_by(node: ast.expr) -> Iterator[str]:
    """Yields the expressions whose failure `await node` raises."""
    match node:
        case ast.Call(ast.Attribute(_, "shield" | "gather"), arguments, []):
            for argument in arguments:
                yield from _awaited_by(argument)
        case ast.Starred(value):
            yield ast.unparse(value)
        case _:
            yield ast.unparse(node)


def _unowned_lines(scope: ast.AST) -> Iterator[int]:
    nodes = list(_own_nodes(scope))
    awaited = set()
    reads_outcomes = False
    for node in nodes:
        match node:
            case ast.Await(value):
                awaited.update(_awaited_by(value))
            case ast.Call(ast.Attribute(_, "result" | "exception" | "as_completed")):
                reads_outcomes = True
    owned = set()
    for node in nodes:
        match node:
            case ast.Assign(targets, value) if awaited.intersection(map(ast.unparse, targets)):
                owned.update(ast.walk(value))
            case ast.Expr(ast.Call(ast.Name("spawn" | "spawn_restarting"), _, keywords)):
                if not any(each.arg == "group" for each in keywords):
                    yield node.lineno
    dropped = {node.value for node in nodes if isinstance(node, ast.Expr)}
    for node in filter(_is_bare_start, nodes):
        if node in dropped or not (reads_outcomes or node in owned):
            yield node.lineno


def findings_in(source: str) -> list[tuple[int, str]]:
    """Returns the line and the function of each task that has no owner."""
    tree = ast.parse(source)
    scopes = [tree, *(node for node in ast.walk(tree) if isinstance(node, _Function))]
    return sorted((line, getattr(scope, "name", "")) for scope in scopes for line in _unowned_lines(scope))


def main() -> int:
    problems = []
    unused = set(ALLOWED)
    for path in sorted(path for folder in CHECKED_FOLDERS for path in (ROOT / folder).rglob("*.py")):
        file = path.relative_to(ROOT).as_posix()
        source = path.read_text()
        if file.startswith(EXEMPT_FOLDER) or not any(
            word in source for word in (*_STARTERS, "spawn(", "spawn_")
        ):
            continue
        for line, function in findings_in(source):
            unused.discard((file, function))
            if (file, function) not in ALLOWED:
                problems.append(
                    f'{file}:{line}: a task of {function} has no owner: see "Actors" in architecture.md'
                )
    problems += [
        f"{name} in {file} starts no such task: remove it from ALLOWED" for file, name in sorted(unused)
    ]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
