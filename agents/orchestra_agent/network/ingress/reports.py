"""Builds what a node reports about its ingress proxy: the ProxyReport for the master, and Events for users.

The proxy serves "routes": the routing rules of Ingresses and of the Gateway API. A "front" is a listener of
the proxy, such as port 80 for Ingresses. If its port is not available on the node, the front is either
unserved or moved to a substitute port, such as 8080. A `PortAssignment` has three dicts, keyed by the fronts'
names: `listening` has a tuple of (host, port) pairs for each front, and the first pair's port is the one
reported. `unserved` and `moved` have the reasons. This module does no I/O.

The last argument of `RecordEvent` names a container. It is "" here, because these Events are about the node.
"""

from collections.abc import Iterator, Mapping

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.ports import PortAssignment
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent


def report_of(assignment: PortAssignment, refused: Mapping[str, str]) -> routes.ProxyReport:
    """Returns a working proxy's report.

    `refused` says why the proxy has left out routing rules or TLS certificates. A key is the API object that
    a rule comes from, such as an Ingress, as KIND/NAMESPACE/NAME, or the name of a certificate.
    """
    ports = {front: addresses[0][1] for front, addresses in assignment.listening.items()}
    return routes.ProxyReport(ports=ports, unserved_fronts=assignment.unserved, refused=refused)


def port_events(node: str, before: PortAssignment, now: PortAssignment) -> Iterator[RecordEvent]:
    """Yields an Event for each front that has lost its preferred port, or has regained it."""
    for front, why in now.unserved.items():
        if why != before.unserved.get(front):
            yield RecordEvent("Warning", "ProxyPortTaken", f"the proxy of node {node} {why}", "")
    for front, addresses in now.listening.items():
        _, port = addresses[0]
        why = now.moved.get(front, "")
        if why and (why != before.moved.get(front) or port != before.listening[front][0][1]):
            message = f"the proxy of node {node} {why}. It serves port {port} instead"
            yield RecordEvent("Normal", "ProxyPortMoved", message, "")
        elif not why and (front in before.unserved or front in before.moved):
            yield RecordEvent("Normal", "ProxyPortServed", f"the proxy of node {node} serves port {port}", "")


def problem_event(node: str, problem: str) -> RecordEvent:
    """Returns the Event that the node's proxy has a problem, or, if `problem` is "", that it works again."""
    if problem:
        return RecordEvent("Warning", "ProxyFailed", f"node {node} cannot serve routes: {problem}", "")
    return RecordEvent("Normal", "ProxyWorks", f"node {node} serves routes", "")
