"""The limits of traffic probes on nodes, and the checks of a request for one."""

from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.objects.probe_traffic import OUTAGE_SECONDS_MIN
from orchestra.pb import core
from orchestra.pb import faults_v1_pb2 as pb

TARGETS_MAX: Final = 256
DURATION_MS_MAX: Final = 3_600_000
# How long a node keeps the results of a probe that has ended.
KEPT_SECONDS: Final = 600
_PATH_CHARS_MAX: Final = 2048
# A node's probes together aim at this many requests a second.
_REQUEST_RATE: Final = 200
_INTERVAL_SECONDS_MIN: Final = 0.05
# The pause between two requests must not look like an outage.
_INTERVAL_SECONDS_MAX: Final = OUTAGE_SECONDS_MIN / 2


def interval_for(targets: int) -> float:
    """Returns the seconds between two requests to one target, on a node that probes this many."""
    return min(_INTERVAL_SECONDS_MAX, max(_INTERVAL_SECONDS_MIN, targets / _REQUEST_RATE))


def validate(request: pb.StartProbeRequest) -> None:
    """Checks a request without reading any object. Raises: BadRequest."""
    if not request.node:
        raise BadRequest("a probe needs a node that sends its requests")
    if not 0 < len(request.targets) <= TARGETS_MAX:
        raise BadRequest(f"a probe must have from 1 to {TARGETS_MAX} targets, not {len(request.targets)}")
    if not 0 < request.duration_ms <= DURATION_MS_MAX:
        raise BadRequest(f"a probe must last from 1 ms to an hour, not {request.duration_ms / 1000:g} s")
    for target in request.targets:
        if not (target.namespace and target.service):
            raise BadRequest("a probe's target needs the namespace and the name of a Service")
        if len(target.path) > _PATH_CHARS_MAX:
            raise BadRequest(f"a probe's path may have at most {_PATH_CHARS_MAX} characters")


def tcp_ports(service: core.Service) -> dict[int, core.ServicePort]:
    """Returns a Service's TCP ports by their numbers."""
    return {each.port: each for each in service.spec.ports if each.protocol in ("", "TCP")}


def probed_port(service: core.Service, number: int) -> core.ServicePort:
    """Returns the port that a target names. Raises: BadRequest."""
    name = f"{service.metadata.namespace}/{service.metadata.name}"
    if service.spec.type == "ExternalName":
        raise BadRequest(f"the Service {name} cannot be probed, because it is only a DNS name (ExternalName)")
    ports = tcp_ports(service)
    if not ports:
        raise BadRequest(f"the Service {name} cannot be probed, because it has no TCP port")
    if number not in ports:
        raise BadRequest(f"the Service {name} has no TCP port {number}: it has {', '.join(map(str, ports))}")
    return ports[number]
