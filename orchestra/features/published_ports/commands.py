"""Says where the published ports of a Service answer."""

from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.base.addresses import host_port
from orchestra.objects.network import published_ports
from orchestra.objects.pods.start_order import SERVICE_LABEL
from orchestra.pb import core

_ADDRESSES_MAX: Final = 3
_PORTS_MAX: Final = 8
# The containers' ports that usually serve HTTP. Only these get a URL, which a terminal makes clickable.
_HTTP_PORTS: Final = (80, 3000, 5000, 8000, 8080, 8081, 8096, 8123, 8888, 9000, 9090)


def port_lines(service: core.Service, *, is_local: bool) -> Iterator[str]:
    """Yields where each published port of a Service answers. `is_local`: this machine is one of the nodes."""
    if not published_ports.publishes_ports(service) or published_ports.is_suspended(service):
        return
    name = service.metadata.labels.get(SERVICE_LABEL, service.metadata.name)
    hosts, remark = _hosts_of(service, is_local=is_local)
    for port in service.spec.ports[:_PORTS_MAX]:
        scheme = _scheme_of(port)
        suffix = "/udp" if port.protocol == "UDP" else ""
        addresses = "  ".join(f"{scheme}{host_port(host, port.port)}{suffix}" for host in hosts)
        yield f"{name} answers at  {addresses}{remark}"
    if len(service.spec.ports) > _PORTS_MAX:
        yield f"{name} has {len(service.spec.ports) - _PORTS_MAX} more ports"


def _hosts_of(service: core.Service, *, is_local: bool) -> tuple[Sequence[str], str]:
    host_ip = published_ports.host_ip_of(service)
    if host_ip not in ("", "0.0.0.0", "::"):
        is_loopback = host_ip == "::1" or host_ip.startswith("127.")
        return [host_ip], "  (on the nodes themselves)" if is_loopback and not is_local else ""
    # The nodes of `orchestra up` have loopback addresses, which say no more than localhost.
    nodes = [
        each.ip for each in service.status.loadBalancer.ingress if each.ip and not each.ip.startswith("127.")
    ]
    hosts = ["localhost", *nodes] if is_local or not nodes else nodes
    return hosts[:_ADDRESSES_MAX], "  (and on every other node)" if len(hosts) > _ADDRESSES_MAX else ""


def _scheme_of(port: core.ServicePort) -> str:
    numbers = (port.targetPort.intVal, port.port)
    if port.protocol == "UDP":
        return ""
    if port.appProtocol == "https" or numbers[0] in (443, 8443):
        return "https://"
    return "http://" if port.appProtocol == "http" or any(each in _HTTP_PORTS for each in numbers) else ""
