"""What a node tells of its proxy: the ProxyReport for the masters, and events for users. Pure."""

from collections.abc import Iterator, Mapping

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.ports import Choice
from orchestra_agent.pod_model.lifecycle.instructions import RecordEvent


def report_of(choice: Choice, refused: Mapping[str, str], problem: str = "") -> routes.ProxyReport:
    """Returns the report of a proxy that listens as `choice` says."""
    ports = {front: addresses[0][1] for front, addresses in choice.listening.items()}
    return routes.ProxyReport(problem=problem, ports=ports, unserved_fronts=choice.unserved, refused=refused)


def port_events(node: str, before: Choice, now: Choice) -> Iterator[RecordEvent]:
    """Yields an event for each front that has lost its own port, or has got it back."""
    for front, why in now.unserved.items():
        if why != before.unserved.get(front):
            yield RecordEvent("Warning", "ProxyPortTaken", f"the proxy of node {node} {why}", "")
    for front, ((_, port), *_) in now.listening.items():
        why = now.moved.get(front, "")
        if why and (why != before.moved.get(front) or port != before.listening[front][0][1]):
            message = f"the proxy of node {node} {why}. It serves port {port} instead"
            yield RecordEvent("Normal", "ProxyPortMoved", message, "")
        elif not why and (front in before.unserved or front in before.moved):
            yield RecordEvent("Normal", "ProxyPortServed", f"the proxy of node {node} serves port {port}", "")


def problem_event(node: str, problem: str) -> RecordEvent:
    """Returns the event that a node's proxy has a problem, or with "" that it has none any more."""
    if problem:
        return RecordEvent("Warning", "ProxyFailed", f"node {node} cannot serve routes: {problem}", "")
    return RecordEvent("Normal", "ProxyWorks", f"node {node} serves routes", "")
