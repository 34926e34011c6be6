"""The kinds of objects that have an exposure, and the keys of each object (see `exposure/scopes.py`)."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from orchestra.objects import kinds
from orchestra.objects.codec.content import content_of
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.verdicts import Exposure, ObjectExposure
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.network.gateways import GROUP as GATEWAY_GROUP
from orchestra.pb import core, custom, meta, networking

WORKLOADS: Final = {
    (each.api_version, each.kind): each
    for each in (
        kinds.DEPLOYMENT,
        kinds.REPLICA_SET,
        kinds.REPLICATION_CONTROLLER,
        kinds.STATEFUL_SET,
        kinds.DAEMON_SET,
        kinds.JOB,
        kinds.CRON_JOB,
    )
}
_BUILT_IN: Final = (kinds.SERVICE, kinds.INGRESS, kinds.POD, *WORKLOADS.values())
# A UDPRoute is served by its Gateway's Service.
_ROUTES: Final = ("HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute")
_GATEWAY: Final = "Gateway"


def can_expose(kind: Kind) -> bool:
    return kind in _BUILT_IN or (kind.group == GATEWAY_GROUP and kind.kind in (_GATEWAY, *_ROUTES))


def workload_owner(metadata: meta.ObjectMeta) -> meta.OwnerReference | None:
    controllers = (each for each in metadata.ownerReferences if each.controller)
    return next((each for each in controllers if (each.apiVersion, each.kind) in WORKLOADS), None)


def pod_spec(obj: ApiObject) -> core.PodSpec:
    template = obj if isinstance(obj, core.Pod) else template_of(obj)
    assert template is not None
    return template.spec


def has_hosts(obj: ApiObject) -> bool:
    return isinstance(obj, networking.Ingress | custom.CustomObject)


def keys_of(obj: ApiObject) -> set[str]:
    if isinstance(obj, core.Service):
        return defaults.keys_of_service(obj)
    if isinstance(obj, networking.Ingress):
        hosts = [rule.host for rule in obj.spec.rules]
        return defaults.keys_of_hosts([*hosts, ""] if obj.spec.HasField("defaultBackend") else hosts)
    if isinstance(obj, custom.CustomObject):
        if obj.kind == _GATEWAY:
            return set()
        # The object has not been validated yet.
        spec = content_of(obj).get("spec")
        names = spec.get("hostnames") if isinstance(spec, dict) else None
        return defaults.keys_of_hosts(map(str, names if isinstance(names, list) else ()))
    return {defaults.HOST_PORTS} if any(defaults.host_ports(pod_spec(obj))) else set()


def has_unknown_ports(obj: ApiObject) -> bool:
    """Whether a pod or a workload uses its node's network, and declares no port."""
    if isinstance(obj, core.Service) or has_hosts(obj):
        return False
    return pod_spec(obj).hostNetwork and not keys_of(obj)


class Route(NamedTuple):
    """A host name that leads to a Service."""

    service: str
    host: str
    exposure: Exposure
    # The Secrets with the host's TLS key.
    secrets: tuple[str, ...] = ()


def routes_of(ingress: networking.Ingress) -> Iterator[Route]:
    """Yields the routes of an Ingress of any class."""
    exposure = ObjectExposure(ingress.metadata.annotations)
    backends = [("", ingress.spec.defaultBackend)] if ingress.spec.HasField("defaultBackend") else []
    for rule in ingress.spec.rules:
        backends += ((rule.host, path.backend) for path in rule.ingressRuleValue.http.paths)
    for host, backend in backends:
        secrets = tuple(tls.secretName for tls in ingress.spec.tls if host in tls.hosts)
        yield Route(backend.service.name, host, exposure.of(host or defaults.ANY_HOST), secrets)
