"""Prints a short explanation of why a pod is not scheduled, for `describe`, `rollout status` and `wait`.

It is the short form of `orchestra why`, which lists the cluster's objects and simulates scheduling on them
locally. If the cluster is too large for that, or the user may not list enough objects, this module falls
back on the scheduler's Event about the "nearest" node, the one that comes closest to fitting the pod. The
scheduler's code is imported only once a pod is known to be unschedulable.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.objects.kinds import EVENT, POD, ApiObject, kind_of
from orchestra.objects.pods.placement import NEAREST_NODE_EVENT_REASON, unscheduled_message
from orchestra.objects.pods.start_order import has_start_order_gate
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.times import ns_of
from orchestra.pb import core

log = get_logger("cli")

# The simulation is skipped if it would have to list more objects of one kind than this.
_LISTED_MAX: Final = 3000
# During a rollout, the pods are polled at this interval.
_POLL_SECONDS: Final = 1.0


def implicit_namespace(session: Session) -> str:
    """Returns the namespace that a suggested command need not name, because it is the user's default."""
    return "" if session.settings.is_namespace_explicit else session.settings.namespace


async def unschedulable_pods(session: Session, obj: ApiObject) -> Sequence[core.Pod]:
    """Returns the pod itself, or the pods of a workload, if the scheduler reports them as unschedulable."""
    kind = kind_of(obj)
    if isinstance(obj, core.Pod):
        pods = [obj]
    else:
        if not kind.is_built_in:
            return []
        strategy = strategy_of(kind)
        if not strategy.pod_template(obj):
            return []
        labels = strategy.pod_selector(obj)
        if not labels:
            return []
        try:
            page = await session.client.list(
                POD, obj.metadata.namespace, labels=labels, fields="spec.nodeName="
            )
        except ApiError as error:
            log.debug("cannot list the pods of a workload", error=error)
            return []
        pods = page.items
    return [pod for pod in pods if unscheduled_message(pod)]


async def nearest_node_message(session: Session, pod: core.Pod) -> str:
    """Returns the message of the scheduler's latest Event about a pod's nearest node, or ""."""
    fields = f"reason={NEAREST_NODE_EVENT_REASON},involvedObject.uid={pod.metadata.uid}"
    try:
        events = (await session.client.list(EVENT, pod.metadata.namespace, fields=fields)).items
    except ApiError as error:
        log.debug("cannot list the events of a pod", error=error)
        return ""
    latest = max(events, key=lambda event: ns_of(event.lastTimestamp), default=core.Event())
    # The message ends with " See: " and a suggested command, which is cut off.
    return latest.message.partition(" See: ")[0]


async def scheduling_hint(session: Session, obj: ApiObject) -> list[str]:
    """Returns why a pod, or a pod of a workload, cannot be scheduled. It returns no lines if all can.

    It raises no ApiError, because the lines only add to the output of a command, which must not fail for it.
    """
    try:
        obj = await session.client.get(kind_of(obj), obj.metadata.namespace, obj.metadata.name)
        if not (pods := await unschedulable_pods(session, obj)):
            return []
        if has_start_order_gate(pods[0]):
            return [printable(f"pod/{pods[0].metadata.name}: {unscheduled_message(pods[0])}")]
        from orchestra.features.diagnosis.commands.explanations.printing import short_lines
        from orchestra.features.diagnosis.control.placement.cluster_reader import (
            ClusterReader,
            TooManyObjects,
        )
        from orchestra.features.diagnosis.control.placement.query import explain_scheduling

        try:
            # `may_write=False` forbids dry-run creates, so only read requests are sent.
            (result,) = await explain_scheduling(
                ClusterReader(session, limit=_LISTED_MAX), [obj], files={}, may_write=False
            )
        except TooManyObjects:
            result = None
    except ApiError as error:
        log.debug("cannot explain why a pod has no node", error=error)
        return []
    if result is not None and not result.hidden:
        return [printable(line) for line in short_lines(result, implicit_namespace(session))]
    why = await nearest_node_message(session, pods[0]) or unscheduled_message(pods[0])
    return [printable(f"pod/{pods[0].metadata.name} gets no node: {why}")]


async def description_hint(session: Session, obj: ApiObject) -> list[str]:
    """Returns the `scheduling_hint` for `describe`, and lets a short read go on if there is none."""
    if not await unschedulable_pods(session, obj):
        return []
    # The hint needs asyncio. During a short read, this call raises, and the command is run again.
    session.require_event_loop()
    return await scheduling_hint(session, obj)


async def print_scheduling_hints(session: Session, obj: ApiObject, explained: set[str]) -> None:
    """Polls a workload's pods until cancelled, and prints a hint on stderr when some stay unschedulable.

    `explained` has the scheduler's messages for which a hint has been printed, so that none is repeated.
    """
    import asyncio

    previous_uids: set[str] = set()
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        pods = await unschedulable_pods(session, obj)
        # Report only pods that were unschedulable at the previous poll too. A pod often waits briefly until
        # an old one has ended.
        messages = {unscheduled_message(pod) for pod in pods if pod.metadata.uid in previous_uids}
        previous_uids = {pod.metadata.uid for pod in pods}
        if messages - explained:
            session.warn_all(await scheduling_hint(session, obj))
            explained |= messages
