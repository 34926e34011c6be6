"""Translates timestamps between the wall clocks of a node and of the master.

A Raspberry Pi without a battery-backed clock may be hours off until it reaches a time server, but controllers
compare the timestamps in statuses with the master's clock. So the master has a `NodeClock` for each connected
agent. It translates the timestamps in the agent's reports, and translates them back in the pods that the
agent is sent. A container that started a minute ago then looks a minute old on both machines, whichever clock
is wrong.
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

# A smaller difference between the clocks may be just network latency, and is ignored.
TOLERANCE_NS: Final = 250_000_000


class NodeClock:
    """How far one node's wall clock is ahead of the master's.

    `ahead_ns` changes only when the measured difference moves by more than TOLERANCE_NS, so that a timestamp
    is translated to the same value in every report.
    """

    __slots__ = ("ahead_ns",)

    def __init__(self) -> None:
        self.ahead_ns = 0

    def translate_received(self, message: agent.AgentMessage, now_ns: int) -> None:
        """Updates `ahead_ns` from a message of the node, and then translates its timestamps in place.

        `now_ns` is the master's wall time.
        """
        # `said_ns` is the node's wall time when it sent the message.
        ahead_ns = message.said_ns - now_ns
        if message.said_ns and abs(ahead_ns - self.ahead_ns) > TOLERANCE_NS:
            self.ahead_ns = ahead_ns if abs(ahead_ns) > TOLERANCE_NS else 0
        if not self.ahead_ns:
            return
        kind = message.WhichOneof("message")
        if kind == "register":
            # This is the first message of a connection. It has the node's conditions and its pods' statuses.
            parts: Iterable[Message] = (*message.register.conditions, *_statuses(message.register.pods))
        elif kind == "status_report":
            parts = _statuses(message.status_report.pods)
        elif kind == "node_report":
            parts = message.node_report.conditions
        else:
            return
        for part in parts:
            # A timestamp is truncated to seconds, so its event may have happened up to a second later. The
            # added second keeps the event from looking older than it is.
            _shift(part, by_ns=NS_PER_SECOND - self.ahead_ns, latest_ns=now_ns)

    def pod_for_node(self, pod: core.Pod) -> core.Pod:
        """Returns the pod with its status timestamps by the node's clock: a copy, if the clocks differ."""
        if not self.ahead_ns:
            return pod
        copy = core.Pod()
        copy.CopyFrom(pod)
        self.translate_to_send(copy.status)
        return copy

    def translate_to_send(self, message: Message) -> None:
        """Translates a message's timestamps from the master's clock to the node's, in place."""
        if self.ahead_ns:
            _shift(message, by_ns=self.ahead_ns, latest_ns=None)


def _statuses(reports: Iterable[agent.PodReport]) -> list[core.PodStatus]:
    return [report.status for report in reports]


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
    """Adds `by_ns` to every Time in the message, except in maps. `latest_ns`, if given, caps the results."""
    for field, value in message.ListFields():
        type_ = field.message_type
        if type_ is None or not _has_times(type_):
            continue
        if type_.GetOptions().map_entry:
            continue
        items = value if field.is_repeated else (value,)
        for each in items:
            if not isinstance(each, meta.Time):
                _shift(each, by_ns, latest_ns)
            elif each.seconds > 0:
                moved = ns_of(each) + by_ns
                each.seconds = (moved if latest_ns is None else min(moved, latest_ns)) // NS_PER_SECOND
