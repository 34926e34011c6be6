"""`orchestra rebalance` evicts pods that the scheduler would place better, one after the other."""

import asyncio
from collections.abc import Collection, Iterator
from contextlib import suppress

from orchestra.base.errors import (
    BadRequest,
    Forbidden,
    NotFound,
    OrchestraError,
    PreconditionFailed,
    TooManyRequests,
    UsageError,
)
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, Flag
from orchestra.cli.resources.changes import Changes
from orchestra.cli.session import Session
from orchestra.client.waiting.replacements import WorkloadReader
from orchestra.client.waiting.watches import gone
from orchestra.control.scheduling.algorithm.rebalancing import OWNER_KINDS, Move, moves, rebooting
from orchestra.objects.kinds import (
    NAMESPACE,
    NETWORK_POLICY,
    NODE,
    POD,
    POD_DISRUPTION_BUDGET,
    kind_of,
    name_of,
)
from orchestra.objects.pods.label_keys import affinity_terms
from orchestra.objects.workloads.replacements import owner_of


async def _plan(session: Session, left_alone: Collection[str], *, heeds_budgets: bool) -> Iterator[Move]:
    client = session.client
    nodes = (await client.list(NODE, "")).items
    if node := rebooting(nodes):
        raise OrchestraError(f'node "{node}" is being rebooted: rebalance after that')
    namespace = session.namespace if "namespace" in session.given else ""
    owners = [each for kind in OWNER_KINDS for each in (await client.list(kind, namespace)).items]
    owners = [each for each in owners if each.metadata.uid not in left_alone]
    budgets = (await client.list(POD_DISRUPTION_BUDGET, namespace)).items if heeds_budgets else []
    policies = []
    # Masters of 0.4.0 do not know the kind, and roles that were written for them do not name it.
    with suppress(BadRequest, Forbidden):
        policies = (await client.list(NETWORK_POLICY, namespace)).items
    pods = (await client.list(POD, "")).items
    # Only a namespaceSelector needs them, and with it the right to list them.
    needs_labels = any(
        term.HasField("namespaceSelector") for pod in pods for term in affinity_terms(pod.spec)
    )
    namespaces = (await client.list(NAMESPACE, "")).items if needs_labels else []
    return filter(None, moves(nodes, pods, owners, budgets, policies=policies, namespaces=namespaces))


def _line(move: Move) -> str:
    others = " or an equal node" if len(move.targets) > 1 else ""
    return f"moving pod {name_of(move.pod)} to {move.targets[0]}{others}: {move.reason}"


async def _evict(session: Session, move: Move, reader: WorkloadReader) -> str:
    """Evicts the pod of a move. Returns "" if it is evicted, and otherwise the reason why it stays."""
    its = move.pod.metadata
    why = ""
    # It tries three times, because a budget's status may not count the previous replacement yet.
    for seconds in (0, 0.2, 2):
        await asyncio.sleep(seconds)
        workload = await reader.read()
        if workload is None or not workload.can_spare_one:
            return "its pods have changed"
        try:
            await session.client.evict(its.namespace, its.name, uid=its.uid)
        except (TooManyRequests, NotFound, PreconditionFailed) as error:
            why = error.message
        else:
            return ""
    return why


async def _move(session: Session, move: Move) -> str:
    """Evicts a pod and waits for its replacement. Returns "" if that has helped, and otherwise why not."""
    owner = owner_of(move.pod)
    assert owner is not None
    reader = WorkloadReader(session.client, kind_of(move.owner), owner)
    if why := await _evict(session, move, reader):
        return why
    session.say(_line(move))
    try:
        async with asyncio.timeout(session.options.timeout or None):
            await gone(session.client, move.pod)
            workload = await reader.until(lambda workload: workload.is_settled)
    except TimeoutError:
        raise OrchestraError(f"timed out waiting for the replacement of pod {name_of(move.pod)}") from None
    return "" if workload and move.has_helped(workload) else "the scheduler has chosen another node"


async def _rebalance(session: Session) -> int:
    if session.words:
        raise UsageError(f"rebalance takes no arguments, got {session.words[0]!r}")
    changes = Changes(session)
    moved = 0
    left_alone: set[str] = set()
    if changes.client_only or changes.server_only:
        for planned in await _plan(session, left_alone, heeds_budgets=True):
            changes.line(_line(planned))
            moved += 1
    else:
        # The plan can ignore budgets here, because the master checks them at each eviction.
        while move := next(await _plan(session, left_alone, heeds_budgets=False), None):
            if why := await _move(session, move):
                session.warn(f"Warning: leaving {name_of(move.owner)} as it is: {why}")
                left_alone.add(move.owner.metadata.uid)
            else:
                moved += 1
    changes.line(f"{moved} pod{'s' * (moved > 1)} moved" if moved else "no pod moved")
    return 0


COMMANDS = (
    Command(
        "rebalance",
        "Spread pods over the nodes again, as after a machine has been away. It evicts one pod at a time "
        "within its budgets, and waits for the replacement. Last ready pods and pods with data on their "
        "node stay. It covers all namespaces, unless --namespace names one.",
        "[options]",
        (
            DRY_RUN,
            Flag(
                "timeout",
                "How long to wait for each pod; 0: without a limit.",
                shape="duration",
                default=300.0,
            ),
        ),
        """
        # What would move, and why
        orchestra rebalance --dry-run
        """,
        _rebalance,
    ),
)
