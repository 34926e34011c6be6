"""`orchestra node` reboots nodes, and shows how far their reboots are.

The command only writes a request into each Node and watches it. The leading master does the work, so a reboot
goes on when the command ends.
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
from orchestra.cli.verbs.cordon import nodes_named
from orchestra.objects.kinds import NODE, name_of
from orchestra.objects.nodes import reboots as stages
from orchestra.objects.nodes.reboot_conditions import needs_reboot, why_unable
from orchestra.objects.nodes.reboots import Reboot, reboot_of, write_reboot
from orchestra.objects.printers.ages import since_ns
from orchestra.pb import core

_TRIES: Final = 10
_REDIAL_SECONDS: Final = 1.0


async def _chosen(session: Session) -> Sequence[core.Node]:
    if session.options.all:
        if session.words or session.options.selector:
            raise UsageError("--all cannot be used with names or --selector")
        nodes = list((await session.client.list(NODE, "")).items)
    else:
        found = await nodes_named(session, "node reboot")
        found.raise_failures()
        nodes = list(found.objects)
    if not nodes:
        raise OrchestraError("no nodes found")
    return nodes


async def _change(session: Session, name: str, change: Callable[[Reboot | None], Reboot | None]) -> bool:
    """Replaces a node's reboot record by what `change` makes of it, and tries again after a conflict.

    Returns False, and stores nothing, if `change` returns None.
    """
    for _ in range(_TRIES):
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


def _is_at(node: core.Node, stage: str) -> bool:
    reboot = reboot_of(node)
    return reboot is not None and reboot.stage == stage


async def _cancel(session: Session, nodes: Sequence[core.Node]) -> None:
    def change(reboot: Reboot | None) -> Reboot | None:
        if reboot is None or reboot.stage in (stages.DONE, stages.CANCELLED):
            return None
        if reboot.stage == stages.REBOOTING and not session.options.force:
            # Once this reboot counts as ended, the next node would go down while this one is still away.
            raise OrchestraError(
                f'too late: node "{name}" reboots already (use --force to stop waiting for it)'
            )
        return reboot.at(stages.CANCELLED, session.now_ns() // NS_PER_SECOND)

    # Waiting reboots are cancelled first. Otherwise one would begin when the running one is cancelled.
    for name in map(name_of, sorted(nodes, key=lambda node: not _is_at(node, stages.WAITING))):
        is_cancelled = await _change(session, name, change)
        session.say(f"node/{name} {'reboot cancelled' if is_cancelled else 'has no reboot to cancel'}")


async def _ask(session: Session, nodes: Sequence[core.Node]) -> None:
    def change(reboot: Reboot | None) -> Reboot:
        if reboot is None or reboot.stage in stages.ENDED:
            reboot = Reboot(secrets.token_hex(4), since=session.now_ns() // NS_PER_SECOND)
        return replace(reboot, force=reboot.force or session.options.force, automatic=False)

    if unable := [node for node in nodes if why_unable(node)]:
        raise Reported([f'error: cannot reboot node "{name_of(n)}": {why_unable(n)}' for n in unable])
    for name in map(name_of, nodes):
        await _change(session, name, change)
        session.say(f"node/{name} reboot requested")


class _Progress:
    """Watches nodes, and prints each stage that their reboots reach."""

    def __init__(self, session: Session, nodes: Sequence[core.Node]) -> None:
        self._session = session
        # The line that was printed last about each node whose reboot is not done.
        self._said = dict.fromkeys(map(name_of, nodes), stages.WAITING.lower())
        self._has_master = True

    async def follow(self) -> None:
        """Returns when all reboots are done. It outlasts an outage, since the only master may reboot too."""
        while self._said:
            try:
                await self._watch()
            except Expired:
                continue
            except (Unavailable, DeadlineExceeded):
                if self._has_master:
                    self._session.warn("waiting for a master to answer")
                self._has_master = False
                await asyncio.sleep(_REDIAL_SECONDS)

    async def _watch(self) -> None:
        answer = await self._session.client.list(NODE, "")
        self._has_master = True
        found = {name_of(node): node for node in answer.items}
        for name in list(self._said):
            self._see(name, found.get(name))
        if not self._said:
            return
        async with self._session.client.watch(NODE, "", revision=answer.revision) as watch:
            async for event in watch:
                if event.obj is not None and name_of(event.obj) in self._said:
                    self._see(name_of(event.obj), None if event.type == "DELETED" else event.obj)
                if not self._said:
                    return

    def _see(self, name: str, node: core.Node | None) -> None:
        reboot = None if node is None else reboot_of(node)
        if reboot is None:
            raise OrchestraError(f'node "{name}" or the record of its reboot was deleted')
        line = ": ".join(filter(None, (reboot.stage.lower(), reboot.message)))
        if reboot.stage == stages.DONE:
            del self._said[name]
            self._session.say(f"node/{name} rebooted")
        elif reboot.stage in stages.ENDED:
            raise OrchestraError(f'reboot of node "{name}" {line}')
        elif line != self._said[name]:
            self._said[name] = line
            self._session.say(f"node/{name} {line}")


async def _reboot(session: Session) -> int:
    nodes = await _chosen(session)
    if session.options.cancel:
        await _cancel(session, nodes)
        return 0
    await _ask(session, nodes)
    if session.options.wait:
        try:
            async with asyncio.timeout(session.options.timeout or None):
                await _Progress(session, nodes).follow()
        except TimeoutError:
            raise OrchestraError("timed out, and the reboots go on: see orchestra node status") from None
    return 0


def _row(node: core.Node, now_ns: int) -> list[str]:
    required = "<unknown>" if why_unable(node) else "yes" if needs_reboot(node) else "no"
    if (reboot := reboot_of(node)) is None:
        return [name_of(node), required, "<none>", "<none>", why_unable(node)]
    return [
        name_of(node),
        required,
        reboot.stage,
        since_ns(reboot.since * NS_PER_SECOND, now_ns),
        reboot.message,
    ]


async def _status(session: Session) -> int:
    if session.words:
        raise UsageError(f"node status takes no arguments, got {session.words[0]!r}")
    rows = [_row(node, session.now_ns()) for node in (await session.client.list(NODE, "")).items]
    columns = ["NAME", "NEEDS-REBOOT", "REBOOT", "SINCE", "MESSAGE"]
    session.write(plain_table(columns, rows, headers=not session.options.no_headers))
    return 0


_EXAMPLES: Final = """
    # Every machine, one after the other
    orchestra node reboot --all
    # Leave it to the masters, and look later
    orchestra node reboot -l place=attic --wait=false
    orchestra node status
    """

COMMANDS = (
    Command(
        "node",
        "Reboot the machines of nodes while their work goes on elsewhere.",
        "SUBCOMMAND [options]",
        examples=_EXAMPLES,
        commands=(
            Command(
                "node reboot",
                "Drain a node, reboot its machine, uncordon it, and wait until its work is back. The masters "
                "do that for one node at a time, also after this command has ended. Data in emptyDir "
                "volumes is deleted.",
                "(NODE... | --all | -l SELECTOR) [options]",
                (
                    Flag("all", "All nodes.", shape="bool"),
                    Flag("cancel", "Take reboots back, or dismiss failed ones.", shape="bool"),
                    Flag(
                        "force",
                        "Also delete pods without a controller, which are not replaced. With --cancel: also "
                        "give up a machine that is not back yet.",
                        shape="bool",
                    ),
                    Flag("selector", "The nodes whose labels match.", "l"),
                    Flag(
                        "timeout",
                        "How long to wait; 0: without a limit. The reboots go on.",
                        shape="duration",
                    ),
                    Flag("wait", "Wait until all are done.", shape="bool", default=True),
                ),
                _EXAMPLES,
                _reboot,
            ),
            Command(
                "node status",
                "List the nodes, whether they need a reboot, and how far their latest one is.",
                "[options]",
                (NO_HEADERS,),
                "orchestra node status",
                _status,
            ),
        ),
    ),
)
