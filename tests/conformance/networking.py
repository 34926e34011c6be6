"""Manifests of pods that run netexec.py, and of their Services."""

import sys
from pathlib import Path

from tests.conformance.place import container, pod
from tests.waiting import until_blocking

_PROGRAM = Path(__file__).with_name("netexec.py").read_text()
BOTH = [{"name": each.lower(), "port": 80, "targetPort": 8080, "protocol": each} for each in ("TCP", "UDP")]


def netexec(name, node, *, app="web", ports=(), listens=(8080, 8081), **spec):
    ready = {
        "tcpSocket": {"port": listens[0]},
        "periodSeconds": 1,
        "failureThreshold": 60,
        "timeoutSeconds": 60,
    }
    program = container(
        sys.executable, "-ISEc", _PROGRAM, *map(str, listens), readinessProbe=ready, ports=list(ports)
    )
    return pod(name, program, labels={"app": app}, nodeName=node, **spec)


def service(name="web", app="web", ports=BOTH, **spec):
    body = {"ports": ports, **({"selector": {"app": app}} if app else {}), **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": body}


def becomes(look, wanted):
    """Polls, because nothing tells when a change has reached a node's kernel."""
    __tracebackhide__ = True
    until_blocking(look, lambda found: found == wanted)
