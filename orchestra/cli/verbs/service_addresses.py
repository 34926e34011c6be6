"""Tells the user of `orchestra up` where applications answer."""

from collections.abc import Iterator, Sequence

from orchestra.base.addresses import host_port
from orchestra.objects.network.exposing import guessed_scheme
from orchestra.pb import core


def address_lines(service: core.Service, nodes: Sequence[str], *, has_cluster_ips: bool) -> Iterator[str]:
    """A line for each port that this machine reaches. nodes: the addresses that serve its node ports."""
    name = service.metadata.name
    spec = service.spec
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
                f"{guessed_scheme(port)}://{host_port(*each)}" for each in places
            )
