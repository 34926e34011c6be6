"""Implements `orchestra rebalance`, which evicts pods that the scheduler would now place on a better node.

It resembles Kubernetes' descheduler, and is useful after a node has been offline. A node is better if it
spreads a workload's pods more evenly, or is clearly less loaded. The command carries out one move at a time,
and plans again from the new state after each.
"""

import asyncio
from collections.abc import Collection, Iterator
from contextlib import suppress

from orchestra.base.errors import (
    Forbidden,
    NotFound,
    OrchestraError,
    PreconditionFailed,
    TooManyRequests,
    UsageError,
)
from orchestra.cli.command import Command
from orchestra.cli.flags import DRY_RUN, Flag
from orchestra.cli.resources.changes import ChangePrinter
from orchestra.cli.session import Session
from orchestra.client.waiting.watches import wait_until_deleted
from orchestra.features.maintenance.commands.replacements import WorkloadReader
from orchestra.features.maintenance.control.plans.rebalancing import (
    OWNER_KINDS,
    Move,
    plan_moves,
    rebooting_node,
)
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


async def _plan_moves(
    session: Session, skipped_owner_uids: Collection[str], *, honors_budgets: bool
) -> Iterator[Move]:
    """Reads the cluster, and returns the moves that would improve the placement of its pods."""
    client = session.client
    nodes = (await client.list(NODE, "")).items
    # Orchestra can drain and reboot nodes itself, which moves pods too.
    if node := rebooting_node(nodes):
        raise OrchestraError(f'node "{node}" is being rebooted: rebalance after that')
    # Unless --namespace is on the command line, use all namespaces ("") and not the kubeconfig's default.
    namespace = session.namespace if "namespace" in session.given_flags else ""
    owners = [each for kind in OWNER_KINDS for each in (await client.list(kind, namespace)).items]
    owners = [each for each in owners if each.metadata.uid not in skipped_owner_uids]
    budgets = (await client.list(POD_DISRUPTION_BUDGET, namespace)).items if honors_budgets else []
    policies = []
    # A pod that a NetworkPolicy selects needs a node that can enforce it. Not every role may list them.
    with suppress(Forbidden):
        policies = (await client.list(NETWORK_POLICY, namespace)).items
    pods = (await client.list(POD, "")).items
    # List namespaces only if a namespaceSelector needs their labels, since RBAC may forbid the user that.
    needs_labels = any(
        term.HasField("namespaceSelector") for pod in pods for term in affinity_terms(pod.spec)
    )
    namespaces = (await client.list(NAMESPACE, "")).items if needs_labels else []
    # Drop the None items, which `plan_moves` yields only so that a caller can pause the computation.
    return filter(None, plan_moves(nodes, pods, owners, budgets, policies=policies, namespaces=namespaces))


def _describe_move(move: Move) -> str:
    suffix = " or an equal node" if len(move.targets) > 1 else ""
    return f"moving pod {name_of(move.pod)} to {move.targets[0]}{suffix}: {move.reason}"


async def _evict(session: Session, move: Move, reader: WorkloadReader) -> str:
    """Evicts the pod of a move. Returns "" if it is evicted, and otherwise the reason why it stays."""
    metadata = move.pod.metadata
    reason = ""
    # Retry, because a disruption budget refuses the eviction until its status shows that the replacement of
    # the previously evicted pod is ready.
    for delay_seconds in (0, 0.2, 2):
        await asyncio.sleep(delay_seconds)
        workload = await reader.read()
        if workload is None or not workload.can_spare_one:
            return "its pods have changed"
        try:
            await session.client.evict(metadata.namespace, metadata.name, uid=metadata.uid)
        except (TooManyRequests, NotFound, PreconditionFailed) as error:
            reason = error.message
        else:
            return ""
    return reason


async def _carry_out(session: Session, move: Move) -> str:
    """Evicts a pod, and waits for its replacement.

    Returns "" if the replacement is on one of the expected nodes, and otherwise the reason why the move
    failed.
    """
    owner_reference = owner_of(move.pod)
    assert owner_reference is not None
    reader = WorkloadReader(session.client, kind_of(move.owner), owner_reference)
    if reason := await _evict(session, move, reader):
        return reason
    session.print_line(_describe_move(move))
    try:
        async with asyncio.timeout(session.options.timeout or None):
            await wait_until_deleted(session.client, move.pod)
            workload = await reader.until(lambda workload: workload.is_settled)
    except TimeoutError:
        raise OrchestraError(f"timed out waiting for the replacement of pod {name_of(move.pod)}") from None
    return "" if workload and move.has_helped(workload) else "the scheduler has chosen another node"


async def _rebalance(session: Session) -> int:
    if session.arguments:
        raise UsageError(f"rebalance takes no arguments, got {session.arguments[0]!r}")
    changes = ChangePrinter(session)
    moved = 0
    # Owners for which a move has failed. Their pods are not moved again, or the loop might never end.
    skipped_owner_uids: set[str] = set()
    if changes.is_client_dry_run or changes.is_server_dry_run:
        for planned in await _plan_moves(session, skipped_owner_uids, honors_budgets=True):
            changes.line(_describe_move(planned))
            moved += 1
    else:
        # The plan can ignore budgets here, because the API server checks them at each eviction.
        while move := next(await _plan_moves(session, skipped_owner_uids, honors_budgets=False), None):
            if reason := await _carry_out(session, move):
                session.warn(f"Warning: leaving {name_of(move.owner)} as it is: {reason}")
                skipped_owner_uids.add(move.owner.metadata.uid)
            else:
                moved += 1
    noun = "pods" if moved > 1 else "pod"
    changes.line(f"{moved} {noun} moved" if moved else "no pod moved")
    return 0


COMMANDS = (
    Command(
        "rebalance",
        "Spread pods over the nodes again, for example after a machine has been offline. It evicts one pod "
        "at a time, within the disruption budgets, and waits for its replacement. It never moves a "
        "workload's last ready pod, or a pod with data on its node. It covers all namespaces, unless "
        "--namespace names one.",
        "[options]",
        (
            DRY_RUN,
            Flag(
                "timeout",
                "How long to wait for each pod. 0 means no limit.",
                type="duration",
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
