"""Tells the user of `orchestra up` where applications answer."""

from collections.abc import Iterator, Sequence

from orchestra.base.addresses import host_port
from orchestra.pb import core


def address_lines(service: core.Service, nodes: Sequence[str], *, has_cluster_ips: bool) -> Iterator[str]:
    """A line for each port that this machine reaches. nodes: the addresses that serve its node ports."""
    name, spec = service.metadata.name, service.spec
    if (service.metadata.namespace, name) == ("default", "kubernetes"):
        return
    for port in spec.ports:
        places = [(node, port.nodePort) for node in nodes if port.nodePort]
        if has_cluster_ips:
            places += [(each.ip, port.port) for each in service.status.loadBalancer.ingress if each.ip]
            if not places and spec.clusterIP not in ("", "None"):
                places = [(spec.clusterIP, port.port)]
        if places:
            yield f"{name} answers at  " + "  ".join(
                f"{_scheme(port)}://{host_port(*each)}" for each in places
            )


def _scheme(port: core.ServicePort) -> str:
    """A guess: most node ports are for browsers."""
    if port.protocol not in ("", "TCP"):
        return port.protocol.lower()
    said = port.appProtocol or port.name.partition("-")[0]
    if said == "https" or port.port == 443:
        return "https"
    return "http" if said == "http" or port.port in (80, 8080) or port.nodePort else "tcp"
