"""Implements `orchestra node reboot`, which reboots machines one at a time, and `orchestra node status`.

`node reboot` only writes a `Reboot` record into an annotation of each Node, and then watches it. A controller
in the leader does the work, so a reboot continues after the command has ended. The record passes through the
stages Waiting (for its turn), Draining, Rebooting and Returning (until the node's workloads are ready again).
It ends as Done, Failed or Cancelled.
"""

import asyncio
import secrets
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from orchestra.base.errors import (
    Conflict,
    DeadlineExceeded,
    Expired,
    OrchestraError,
    Reported,
    Unavailable,
    UsageError,
)
from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.command import Command
from orchestra.cli.flags import NO_HEADERS, Flag
from orchestra.cli.printing.tables import plain_table
from orchestra.cli.session import Session
from orchestra.cli.verbs.cordon import find_nodes
from orchestra.objects.kinds import NODE, name_of
from orchestra.objects.nodes import reboots as stages
from orchestra.objects.nodes.reboot_conditions import needs_reboot, why_cannot_reboot
from orchestra.objects.nodes.reboots import Reboot, reboot_of, write_reboot
from orchestra.objects.printers.ages import time_since_ns
from orchestra.pb import core

_UPDATE_ATTEMPTS_MAX: Final = 10
_RETRY_DELAY_SECONDS: Final = 1.0


async def _select_nodes(session: Session) -> Sequence[core.Node]:
    if session.options.all:
        if session.arguments or session.options.selector:
            raise UsageError("--all cannot be used with names or --selector")
        nodes = list((await session.client.list(NODE, "")).items)
    else:
        found = await find_nodes(session, verb="node reboot")
        found.raise_failures()
        nodes = list(found.objects)
    if not nodes:
        raise OrchestraError("no nodes found")
    return nodes


async def _update_reboot(
    session: Session, name: str, change: Callable[[Reboot | None], Reboot | None]
) -> bool:
    """Replaces a node's reboot record with the result of `change`, and retries after a conflict.

    Returns False, and stores nothing, if `change` returns None.
    """
    for _ in range(_UPDATE_ATTEMPTS_MAX):
        node = await session.client.get(NODE, "", name)
        if (reboot := change(reboot_of(node))) is None:
            return False
        write_reboot(node, reboot)
        try:
            await session.client.update(node)
        except Conflict:
            continue
        return True
    raise OrchestraError(f'node "{name}" keeps changing: try again')


def _is_at_stage(node: core.Node, stage: str) -> bool:
    reboot = reboot_of(node)
    return reboot is not None and reboot.stage == stage


async def _cancel_reboots(session: Session, nodes: Sequence[core.Node]) -> None:
    def change(reboot: Reboot | None) -> Reboot | None:
        if reboot is None or reboot.stage in (stages.DONE, stages.CANCELLED):
            return None
        if reboot.stage == stages.REBOOTING and not session.options.force:
            # If this reboot counted as ended, the next node would go down while this one is still offline.
            raise OrchestraError(
                f'too late: node "{name}" reboots already (use --force to stop waiting for it)'
            )
        return reboot.at(stages.CANCELLED, session.now_ns() // NS_PER_SECOND)

    # Waiting reboots are cancelled first. Otherwise one would begin when the running one is cancelled.
    for name in map(name_of, sorted(nodes, key=lambda node: not _is_at_stage(node, stages.WAITING))):
        is_cancelled = await _update_reboot(session, name, change)
        session.print_line(f"node/{name} {'reboot cancelled' if is_cancelled else 'has no reboot to cancel'}")


async def _request_reboots(session: Session, nodes: Sequence[core.Node]) -> None:
    """Requests a reboot of each node. An unfinished reboot is kept, and now counts as requested by a user."""

    def change(reboot: Reboot | None) -> Reboot:
        if reboot is None or reboot.stage in stages.ENDED:
            reboot = Reboot(id=secrets.token_hex(4), since=session.now_ns() // NS_PER_SECOND)
        # Orchestra can also request reboots by itself. `automatic=False` records that a user wants this one.
        return replace(reboot, force=reboot.force or session.options.force, automatic=False, external=False)

    # A node can be rebooted only if its agent runs under systemd or was given a reboot command.
    if unable := [node for node in nodes if why_cannot_reboot(node)]:
        raise Reported(
            [f'error: cannot reboot node "{name_of(node)}": {why_cannot_reboot(node)}' for node in unable]
        )
    for name in map(name_of, nodes):
        await _update_reboot(session, name, change)
        session.print_line(f"node/{name} reboot requested")


class _RebootProgress:
    """Watches nodes, and prints each stage that their reboots reach."""

    def __init__(self, session: Session, nodes: Sequence[core.Node]) -> None:
        self._session = session
        # The line that was printed last about each node whose reboot is not done.
        self._last_line_by_node = dict.fromkeys(map(name_of, nodes), stages.WAITING.lower())
        # Whether the user has been warned about the current outage of the API.
        self._has_warned = False

    async def follow(self) -> None:
        """Returns when all reboots are done.

        It retries while the API is unreachable, because the machine that reboots may run the only master.
        """
        while self._last_line_by_node:
            try:
                await self._watch()
            except Expired:
                # The watch's revision has been compacted, so list the nodes again.
                continue
            except (Unavailable, DeadlineExceeded):
                if not self._has_warned:
                    self._session.warn("waiting for a master to answer")
                self._has_warned = True
                await asyncio.sleep(_RETRY_DELAY_SECONDS)

    async def _watch(self) -> None:
        listed = await self._session.client.list(NODE, "")
        self._has_warned = False
        found = {name_of(node): node for node in listed.items}
        for name in list(self._last_line_by_node):
            self._report_node(name, found.get(name))
        if not self._last_line_by_node:
            return
        async with self._session.client.watch(NODE, "", revision=listed.revision) as watch:
            async for event in watch:
                if event.obj is not None and name_of(event.obj) in self._last_line_by_node:
                    self._report_node(name_of(event.obj), None if event.type == "DELETED" else event.obj)
                if not self._last_line_by_node:
                    return

    def _report_node(self, name: str, node: core.Node | None) -> None:
        """Prints a node's stage if it has changed. Raises OrchestraError if its reboot cannot finish."""
        reboot = None if node is None else reboot_of(node)
        if reboot is None:
            raise OrchestraError(f'node "{name}" or the record of its reboot was deleted')
        line = ": ".join(filter(None, (reboot.stage.lower(), reboot.message)))
        if reboot.stage == stages.DONE:
            del self._last_line_by_node[name]
            self._session.print_line(f"node/{name} rebooted")
        elif reboot.stage in stages.ENDED:
            raise OrchestraError(f'reboot of node "{name}" {line}')
        elif line != self._last_line_by_node[name]:
            self._last_line_by_node[name] = line
            self._session.print_line(f"node/{name} {line}")


async def _reboot(session: Session) -> int:
    nodes = await _select_nodes(session)
    if session.options.cancel:
        await _cancel_reboots(session, nodes)
        return 0
    await _request_reboots(session, nodes)
    if session.options.wait:
        try:
            async with asyncio.timeout(session.options.timeout or None):
                await _RebootProgress(session, nodes).follow()
        except TimeoutError:
            raise OrchestraError("timed out, and the reboots go on: see orchestra node status") from None
    return 0


def _status_row(node: core.Node, now_ns: int) -> list[str]:
    if why_cannot_reboot(node):
        # An agent that may not reboot its machine does not report whether a reboot is needed.
        required = "<unknown>"
    else:
        # A node needs a reboot when its package manager asks for one.
        required = "yes" if needs_reboot(node) else "no"
    if (reboot := reboot_of(node)) is None:
        return [name_of(node), required, "<none>", "<none>", why_cannot_reboot(node)]
    return [
        name_of(node),
        required,
        reboot.stage,
        time_since_ns(reboot.since * NS_PER_SECOND, now_ns),
        reboot.message,
    ]


async def _status(session: Session) -> int:
    if session.arguments:
        raise UsageError(f"node status takes no arguments, got {session.arguments[0]!r}")
    rows = [_status_row(node, session.now_ns()) for node in (await session.client.list(NODE, "")).items]
    columns = ["NAME", "NEEDS-REBOOT", "REBOOT", "SINCE", "MESSAGE"]
    session.write(plain_table(columns, rows, headers=not session.options.no_headers))
    return 0


_EXAMPLES: Final = """
    # Every machine, one after the other
    orchestra node reboot --all
    # Do not wait, and check the progress later
    orchestra node reboot -l place=attic --wait=false
    orchestra node status
    """

COMMANDS = (
    Command(
        "node",
        "Reboot the machines of nodes, after moving their pods to other nodes.",
        "SUBCOMMAND [options]",
        examples=_EXAMPLES,
        commands=(
            Command(
                "node reboot",
                "Drain a node, reboot its machine, uncordon it, and wait until its workloads are back. The "
                "masters do that for one node at a time, and continue even if you interrupt this command. "
                "Pods that cannot move or would lose files stay, and start again after the boot.",
                "(NODE... | --all | -l SELECTOR) [options]",
                (
                    Flag("all", "Reboot all nodes.", type="bool"),
                    Flag(
                        "cancel",
                        "Cancel the nodes' reboots. This also clears a failed reboot, which blocks those of "
                        "other nodes.",
                        type="bool",
                    ),
                    Flag(
                        "force",
                        "Also end pods without a controller that would not start again, and do not wait for "
                        "the missing second node of a mirrored volume. With --cancel: also "
                        "stop waiting for a machine that has not come back yet.",
                        type="bool",
                    ),
                    Flag("selector", "Reboot the nodes whose labels match.", "l"),
                    Flag(
                        "timeout",
                        "How long to wait. 0 means no limit. The reboots continue after a timeout.",
                        type="duration",
                    ),
                    Flag("wait", "Wait until all reboots are done.", type="bool", default=True),
                ),
                _EXAMPLES,
                _reboot,
            ),
            Command(
                "node status",
                "List the nodes, whether they need a reboot, and the stage of their latest reboot.",
                "[options]",
                (NO_HEADERS,),
                "orchestra node status",
                _status,
            ),
        ),
    ),
)
