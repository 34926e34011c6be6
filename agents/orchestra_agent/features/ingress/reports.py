"""Builds a node's reports about its proxy: a ProxyReport for the leader, and Events for users."""

from collections.abc import Iterator, Mapping

from orchestra.features.ingress.model.route_revisions import ROUTES_REVISION
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.ports import PortAssignment
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent


def report_of(assignment: PortAssignment, refused: Mapping[str, str]) -> routes.ProxyReport:
    """Returns a working proxy's report.

    `refused` has the reason for each routing rule or TLS certificate that the proxy has left out. It is keyed
    by the rule's API object, such as "Ingress/default/shop", or by the certificate's name.
    """
    ports = {front: addresses[0][1] for front, addresses in assignment.listening.items()}
    return routes.ProxyReport(
        ports=ports, unserved_fronts=assignment.unserved, refused=refused, routes_revision=ROUTES_REVISION
    )


def _node_event(event_type: str, reason: str, message: str) -> RecordEvent:
    """Returns an Event that concerns no container."""
    return RecordEvent(event_type, reason, message, container="")


def port_events(node: str, before: PortAssignment, now: PortAssignment) -> Iterator[RecordEvent]:
    """Yields an Event for each front that has lost its preferred port, or has regained it."""
    for front, why in now.unserved.items():
        if why != before.unserved.get(front):
            yield _node_event("Warning", "ProxyPortTaken", f"the proxy of node {node} {why}")
    for front, addresses in now.listening.items():
        _, port = addresses[0]
        why = now.moved.get(front, "")
        if why and (why != before.moved.get(front) or port != before.listening[front][0][1]):
            message = f"the proxy of node {node} {why}. It serves port {port} instead"
            yield _node_event("Normal", "ProxyPortMoved", message)
        elif not why and (front in before.unserved or front in before.moved):
            yield _node_event("Normal", "ProxyPortServed", f"the proxy of node {node} serves port {port}")


def problem_event(node: str, problem: str) -> RecordEvent:
    """Returns the Event that the node's proxy has a problem, or, if `problem` is "", that it works again."""
    if problem:
        return _node_event("Warning", "ProxyFailed", f"node {node} cannot serve routes: {problem}")
    return _node_event("Normal", "ProxyWorks", f"node {node} serves routes")
