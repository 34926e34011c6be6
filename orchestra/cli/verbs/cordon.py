"""Implements `orchestra cordon` and `uncordon`, which mark nodes as unschedulable or schedulable again.

They work like kubectl's.
"""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, cast

from orchestra.base.errors import UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, SELECTOR
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.resources.finding import FoundObjects, find
from orchestra.cli.session import Session
from orchestra.objects.kinds import NODE

if TYPE_CHECKING:
    from orchestra.pb import core


async def find_nodes(session: Session, verb: str) -> "FoundObjects[core.Node]":
    """Fetches the nodes that the arguments or --selector name. `verb` is only for the error message.

    Raises: UsageError if neither is given.
    """
    if not session.arguments and not session.options.selector:
        raise UsageError(f"one or more nodes must be specified: {verb} NODE")
    names = [name.removeprefix("node/").removeprefix("nodes/") for name in session.arguments]
    session.arguments = ["nodes", *names]
    return cast("FoundObjects[core.Node]", await find(session))


async def set_unschedulable(
    session: Session, changes: ChangePrinter, node: "core.Node", *, unschedulable: bool
) -> None:
    """Sets or clears a node's `spec.unschedulable`, unless --dry-run is given. Prints the result."""
    outcome = "cordoned" if unschedulable else "uncordoned"
    if node.spec.unschedulable == unschedulable:
        changes.report(node, f"already {outcome}")
        return
    updated = node
    if not changes.is_client_dry_run:
        patch = {"spec": {"unschedulable": True if unschedulable else None}}
        updated = await session.client.patch(
            NODE, namespace="", name=node.metadata.name, patch=patch, dry_run=changes.is_server_dry_run
        )
    changes.report(updated, outcome)


def _make_handler(verb_name: str, unschedulable: bool) -> Callable[[Session], Coroutine[Any, Any, int]]:
    async def run(session: Session) -> int:
        changes = ChangePrinter(session)
        found = await find_nodes(session, verb_name)
        for node in found.objects:
            await set_unschedulable(session, changes, node, unschedulable=unschedulable)
        # Nodes that could not be read are reported only now, after the others have been changed.
        found.raise_failures()
        return 0

    return run


def _make_command(verb_name: str, unschedulable: bool) -> Command:
    return Command(
        name=verb_name,
        summary="Mark nodes as unschedulable. Pods that already run on them stay."
        if unschedulable
        else "Mark nodes as schedulable again.",
        usage="NODE... [options]",
        flags=(DRY_RUN, SELECTOR),
        examples=f"orchestra {verb_name} n1",
        run=_make_handler(verb_name, unschedulable),
    )


COMMANDS = (_make_command("cordon", unschedulable=True), _make_command("uncordon", unschedulable=False))
