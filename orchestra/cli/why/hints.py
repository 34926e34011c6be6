"""The short form of `orchestra why`, which `describe`, `rollout status` and `wait` print on standard error.

It loads the scheduler's code only once a pod is known to have no node.
"""

from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.objects.kinds import EVENT, POD, ApiObject, kind_of
from orchestra.objects.pods.placement import NEAREST_NODE, unscheduled_message
from orchestra.objects.printers.ages import time_ns
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import core

log = get_logger("cli")

# A hint is not worth listing more objects of a kind than this. The scheduler's event takes its place then.
_LISTED_MAX: Final = 3000
# While a rollout goes on, its pods are looked at this often.
_LOOK_SECONDS: Final = 1.0


def named_namespace(session: Session) -> str:
    """Returns the namespace that a suggested command need not name, because it is the user's default."""
    return "" if session.settings.namespace_given else session.settings.namespace


async def unplaced_pods(session: Session, obj: ApiObject) -> Sequence[core.Pod]:
    """Returns the pod itself or some pods of a workload, if they are reported to wait for a node."""
    kind = kind_of(obj)
    if isinstance(obj, core.Pod):
        pods = [obj]
    else:
        strategy = strategy_of(kind) if kind.is_built_in else None
        if strategy is None or not strategy.pod_template(obj) or not (labels := strategy.pod_selector(obj)):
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


async def nearest_event(session: Session, pod: core.Pod) -> str:
    """Returns the scheduler's latest word on the node that is nearest to fitting a pod, or ""."""
    fields = f"reason={NEAREST_NODE},involvedObject.uid={pod.metadata.uid}"
    try:
        events = (await session.client.list(EVENT, pod.metadata.namespace, fields=fields)).items
    except ApiError as error:
        log.debug("cannot list the events of a pod", error=error)
        return ""
    latest = max(events, key=lambda event: time_ns(event.lastTimestamp), default=core.Event())
    return latest.message.partition(" See: ")[0]


async def short_form(session: Session, obj: ApiObject) -> list[str]:
    """Returns why a pod, or a pod of a workload, gets no node. It returns nothing if all have one.

    It raises no ApiError, because the lines only add to another answer.
    """
    try:
        obj = await session.client.get(kind_of(obj), obj.metadata.namespace, obj.metadata.name)
        if not (pods := await unplaced_pods(session, obj)):
            return []
        from orchestra.cli.why.printing import short_lines
        from orchestra.control.why.cluster_reader import Reading, TooLarge
        from orchestra.control.why.query import ask

        try:
            (result,) = await ask(Reading(session, limit=_LISTED_MAX), [obj], {}, may_write=False)
        except TooLarge:
            result = None
    except ApiError as error:
        log.debug("cannot explain why a pod has no node", error=error)
        return []
    if result is not None and not result.hidden:
        return [printable(line) for line in short_lines(result, named_namespace(session))]
    why = await nearest_event(session, pods[0]) or unscheduled_message(pods[0])
    return [printable(f"pod/{pods[0].metadata.name} gets no node: {why}")]


async def follow(session: Session, obj: ApiObject, told: set[str]) -> None:
    """Prints the short form whenever pods of a workload keep waiting for a new reason, until cancelled.

    It adds the scheduler's messages that it has explained to `told`.
    """
    import asyncio

    before: set[str] = set()
    while True:
        await asyncio.sleep(_LOOK_SECONDS)
        pods = await unplaced_pods(session, obj)
        # A pod often waits for a moment until an old one has ended, and that needs no words.
        messages = {unscheduled_message(pod) for pod in pods if pod.metadata.uid in before}
        before = {pod.metadata.uid for pod in pods}
        if messages - told:
            session.warn_all(await short_form(session, obj))
            told |= messages
