"""Records the Kubernetes Events that agents send."""

from collections.abc import Callable
from typing import Final

from orchestra.apiserver.recorder import Recorder
from orchestra.base.log import get_logger
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME_CLAIM, POD, SERVICE, ApiObject, kind_for
from orchestra.objects.traffic.drops import POLICY_DROPPED_REASON, with_peer_name
from orchestra.objects.traffic.peers import TrafficEndpoint
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, storage

log = get_logger("agents")

# The most events that are recorded from one report. The rest are dropped.
EVENTS_MAX: Final = 200
_FIELD_PATH_CHARS_MAX: Final = 128


def record_events(
    recorder: Recorder,
    node: str,
    node_uid: str,
    report: agent.EventReport,
    is_own_pod: Callable[[str, str], bool],
    is_own_claim: Callable[[str, str], bool],
    owner_of_address: Callable[[str], TrafficEndpoint | None],
) -> None:
    """Records an agent's events about its pods, their claims, its node or any Service; others are ignored.

    `is_own_pod` and `is_own_claim` take a namespace and a name. `owner_of_address` looks up which pod or node
    has an IP address. An event about packets that a NetworkPolicy has dropped mentions only the remote IP
    address, so `with_peer_name` adds the name of that pod or node to the message.
    """
    for event in report.events[:EVENTS_MAX]:
        involved = event.involvedObject
        kind = kind_for(involved.apiVersion or "v1", involved.kind)
        # `subject` is an otherwise empty object that only names the event's object for the recorder.
        if kind is POD and is_own_pod(involved.namespace, involved.name):
            subject: ApiObject = core.Pod()
            subject.metadata.namespace = involved.namespace
        elif kind is PERSISTENT_VOLUME_CLAIM and is_own_claim(involved.namespace, involved.name):
            subject = storage.PersistentVolumeClaim()
            subject.metadata.namespace = involved.namespace
        elif kind is NODE and involved.name == node:
            subject = core.Node()
        elif kind is SERVICE:
            subject = core.Service()
            subject.metadata.namespace = involved.namespace
        else:
            log.debug(
                "event ignored: not the agent's object", node=node, kind=involved.kind, name=involved.name
            )
            continue
        subject.metadata.name = involved.name
        # An agent does not know its Node's uid, which `describe` and the dashboard use to find events.
        subject.metadata.uid = node_uid if kind is NODE else involved.uid
        is_warning = event.type == "Warning"
        message = (
            with_peer_name(event.message, owner_of_address)
            if event.reason == POLICY_DROPPED_REASON
            else event.message
        )
        # The agent uses `series.count` to report several occurrences at once.
        times = max(1, event.series.count)
        recorder.record(
            subject,
            "Warning" if is_warning else "Normal",
            event.reason,
            message,
            host=node,
            times=times,
            field_path=involved.fieldPath[:_FIELD_PATH_CHARS_MAX],
        )
    if len(report.events) > EVENTS_MAX:
        log.warning("too many events in one report", node=node, dropped=len(report.events) - EVENTS_MAX)
