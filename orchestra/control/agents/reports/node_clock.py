"""Translates times between a node's clock and the master's.

A Raspberry Pi without a battery-backed clock may be hours off until it reaches a time server, but controllers
compare the times in statuses with the master's. So times are translated in what a node reports, and back in
what it is sent. Ages stay right whichever clock is wrong.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import ns_of
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, meta

# A smaller difference may be the message's time on the network, and counts as none.
TOLERANCE_NS: Final = 250_000_000


class NodeClock:
    """How far one node's wall clock is ahead of the master's.

    ahead_ns changes only when the difference moves by more than TOLERANCE_NS, so that a time is translated to
    the same value in every report.
    """

    __slots__ = ("ahead_ns",)

    def __init__(self) -> None:
        self.ahead_ns = 0

    def translate_received(self, message: agent.AgentMessage, now_ns: int) -> None:
        """Translates the times in a message from the node, in place, after it has updated `ahead_ns`.

        now_ns: the master's wall time.
        """
        ahead_ns = message.said_ns - now_ns if message.said_ns else _ahead_by_conditions(message, now_ns)
        if ahead_ns is not None and abs(ahead_ns - self.ahead_ns) > TOLERANCE_NS:
            self.ahead_ns = ahead_ns if abs(ahead_ns) > TOLERANCE_NS else 0
        if not self.ahead_ns:
            return
        kind = message.WhichOneof("message")
        if kind == "register":
            parts: Iterable[Message] = (*message.register.conditions, *_statuses(message.register.pods))
        elif kind == "status_report":
            parts = _statuses(message.status_report.pods)
        elif kind == "node_report":
            parts = message.node_report.conditions
        else:
            return
        for part in parts:
            # Times are cut to the second; one second more makes sure that nothing looks older than it is.
            _shift(part, NS_PER_SECOND - self.ahead_ns, now_ns)

    def pod_for_node(self, pod: core.Pod) -> core.Pod:
        """The pod with the times of its status by the node's clock; a copy if they differ."""
        if not self.ahead_ns:
            return pod
        made = core.Pod()
        made.CopyFrom(pod)
        self.translate_to_send(made.status)
        return made

    def translate_to_send(self, request: Message) -> None:
        """Translates the times in a message to the node, in place."""
        if self.ahead_ns:
            _shift(request, self.ahead_ns, None)


def _statuses(reports: Iterable[agent.PodReport]) -> list[core.PodStatus]:
    return [report.status for report in reports]


def _ahead_by_conditions(message: agent.AgentMessage, now_ns: int) -> int | None:
    """The least by which the clock of a version 0.3 agent is ahead; None if the message does not tell.

    Such an agent sends its time only in the node's conditions, cut to the second.
    """
    part = message.WhichOneof("message")
    if part not in ("register", "node_report"):
        return None
    latest_ns = max((ns_of(c.lastHeartbeatTime) for c in getattr(message, part).conditions), default=0)
    if not latest_ns:
        return None
    return max(latest_ns - now_ns, 0) or min(latest_ns + NS_PER_SECOND - now_ns, 0)


@lru_cache(maxsize=1024)
def _has_times(type_: Descriptor) -> bool:
    """Whether a message of the type can hold a Time at any depth."""
    seen = {type_.full_name}
    pending = [type_]
    while pending:
        current = pending.pop()
        if current is meta.Time.DESCRIPTOR:
            return True
        for field in current.fields:
            if field.message_type is not None and field.message_type.full_name not in seen:
                seen.add(field.message_type.full_name)
                pending.append(field.message_type)
    return False


def _shift(message: Message, by_ns: int, latest_ns: int | None) -> None:
    """Moves every Time in the message, in place, to latest_ns at most."""
    for field, value in message.ListFields():
        type_ = field.message_type
        if type_ is None or not _has_times(type_):
            continue
        if type_.GetOptions().map_entry:
            continue
        for each in value if field.is_repeated else (value,):
            if not isinstance(each, meta.Time):
                _shift(each, by_ns, latest_ns)
            elif each.seconds > 0:
                moved = ns_of(each) + by_ns
                each.seconds = (moved if latest_ns is None else min(moved, latest_ns)) // NS_PER_SECOND
