"""`orchestra cordon` and `uncordon` mark nodes as unschedulable and schedulable."""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, cast

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, SELECTOR
from orchestra.cli.resources.changes import Changes
from orchestra.cli.resources.finding import Found, find
from orchestra.cli.session import Session
from orchestra.objects.kinds import NODE

if TYPE_CHECKING:
    from orchestra.pb import core


async def nodes_named(session: Session, verb: str) -> "Found[core.Node]":
    """Gets the nodes that the line names. Raises: UsageError if it names none."""
    if not session.words and not session.options.selector:
        raise UsageError(f"one or more nodes must be specified: {verb} NODE")
    names = [name.removeprefix("node/").removeprefix("nodes/") for name in session.words]
    session.words = ["nodes", *names]
    return cast("Found[core.Node]", await find(session))


async def mark(session: Session, changes: Changes, node: "core.Node", *, unschedulable: bool) -> None:
    """Marks one node, and prints the change."""
    done = "cordoned" if unschedulable else "uncordoned"
    if node.spec.unschedulable == unschedulable:
        changes.report(node, f"already {done}")
        return
    answer = node
    if not changes.client_only:
        patch = {"spec": {"unschedulable": True if unschedulable else None}}
        answer = await session.client.patch(NODE, "", node.metadata.name, patch, dry_run=changes.server_only)
    changes.report(answer, done)


def _verb(word: str, unschedulable: bool) -> Callable[[Session], Coroutine[Any, Any, int]]:
    async def run(session: Session) -> int:
        changes = Changes(session)
        found = await nodes_named(session, word)
        for node in found.objects:
            await mark(session, changes, node, unschedulable=unschedulable)
        found.raise_failures()
        return 0

    return run


def _command(word: str, unschedulable: bool) -> Command:
    return Command(
        word,
        f"Mark nodes as {'un' if unschedulable else ''}schedulable. Pods that run there stay.",
        "NODE... [options]",
        (DRY_RUN, SELECTOR),
        f"orchestra {word} n1",
        _verb(word, unschedulable),
    )


COMMANDS = (_command("cordon", True), _command("uncordon", False))
