"""EndpointSlice: the pods that answer for a service now. The endpoints controller writes them."""

from collections.abc import Sequence

from orchestra.objects import names
from orchestra.objects.defaults import default_text
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.addresses import ipv4_problem, ipv6_problem
from orchestra.objects.validation.findings import Findings
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number
from orchestra.pb import discovery

DOCS = {
    "EndpointSlice": {
        "": "The endpoints of a service. The endpoints controller writes it.",
        "addressType": "IPv4, IPv6 or FQDN.",
        "endpoints": "The pods and their conditions.",
        "ports": "The ports of all endpoints in this slice.",
    },
    "Endpoint": {
        "": "A pod that serves a service.",
        "addresses": "The endpoint's addresses.",
        "conditions": "Whether the endpoint is ready, serving or terminating.",
        "nodeName": "The node of the endpoint.",
        "targetRef": "The pod.",
    },
}
_ENDPOINTS_MAX = 1_000
PORTS_MAX = 100
_ADDRESSES_MAX = 100
_SHOWN_MAX = 3
_ADDRESS_CHECKS = {"IPv4": ipv4_problem, "IPv6": ipv6_problem, "FQDN": names.dns_subdomain}


class EndpointSliceStrategy(Strategy[discovery.EndpointSlice]):
    """Has a generation, though its content is not in a spec."""

    has_generation = True
    columns = ("NAME", "ADDRESSTYPE", "PORTS", "ENDPOINTS", "AGE")
    docs = DOCS

    def set_defaults(self, obj: discovery.EndpointSlice) -> None:
        for port in obj.ports:
            default_text(port, "protocol", "TCP")
            if not port.HasField("name"):
                port.name = ""

    def validate(self, found: Findings, obj: discovery.EndpointSlice) -> None:
        found.one_of("addressType", obj.addressType, _ADDRESS_CHECKS, optional=False)
        if len(obj.endpoints) > _ENDPOINTS_MAX:
            found.too_many("endpoints", len(obj.endpoints), _ENDPOINTS_MAX)
        else:
            for index, endpoint in enumerate(obj.endpoints):
                _validate_endpoint(found, endpoint, f"endpoints[{index}]", obj.addressType)
        if len(obj.ports) > PORTS_MAX:
            found.too_many("ports", len(obj.ports), PORTS_MAX)
            return
        seen = set[str]()
        for index, port in enumerate(obj.ports):
            path = f"ports[{index}]"
            if port.name:
                found.check(f"{path}.name", port.name, names.dns_label)
            found.unique(f"{path}.name", port.name, seen)
            found.one_of(f"{path}.protocol", port.protocol, PROTOCOLS, optional=False)
            if port.HasField("port"):
                validate_port_number(found, f"{path}.port", port.port)

    def validate_update(
        self, found: Findings, new: discovery.EndpointSlice, old: discovery.EndpointSlice
    ) -> None:
        if new.addressType != old.addressType:
            found.immutable("addressType", new.addressType)

    def row(self, obj: discovery.EndpointSlice, now_ns: int) -> list[str]:
        ports = [str(port.port) if port.HasField("port") else "*" for port in obj.ports]
        addresses = [address for endpoint in obj.endpoints for address in endpoint.addresses]
        return [
            obj.metadata.name,
            obj.addressType,
            first_few(ports) or "<unset>",
            first_few(addresses) or "<unset>",
            age(obj.metadata, now_ns),
        ]

    def describe(self, out: Description, obj: discovery.EndpointSlice, related: Sequence[ApiObject]) -> None:
        out.metadata(obj.metadata)
        out.field("AddressType", obj.addressType)
        if obj.ports:
            out.line("Ports:")
            out.table(
                ("Name", "Port", "Protocol"),
                (
                    (
                        port.name or "<unset>",
                        str(port.port) if port.HasField("port") else "<unset>",
                        port.protocol or "TCP",
                    )
                    for port in obj.ports
                ),
            )
        else:
            out.line("Ports: <unset>")
        out.line("Endpoints:" + ("" if obj.endpoints else " <none>"))
        for endpoint in obj.endpoints:
            _describe_endpoint(out, endpoint)


def _validate_endpoint(found: Findings, endpoint: discovery.Endpoint, path: str, address_type: str) -> None:
    if not endpoint.addresses:
        found.required(f"{path}.addresses", "must contain at least 1 address")
    elif len(endpoint.addresses) > _ADDRESSES_MAX:
        found.too_many(f"{path}.addresses", len(endpoint.addresses), _ADDRESSES_MAX)
    elif address_type in _ADDRESS_CHECKS:
        for index, address in enumerate(endpoint.addresses):
            found.check(f"{path}.addresses[{index}]", address, _ADDRESS_CHECKS[address_type])
    if endpoint.hostname:
        found.check(f"{path}.hostname", endpoint.hostname, names.dns_label)
    if endpoint.nodeName:
        found.check(f"{path}.nodeName", endpoint.nodeName, names.dns_subdomain)


def first_few(values: Sequence[str]) -> str:
    """The start of a list, and how many more it has."""
    shown = ",".join(values[:_SHOWN_MAX])
    return f"{shown} + {len(values) - _SHOWN_MAX} more..." if len(values) > _SHOWN_MAX else shown


def _describe_endpoint(out: Description, endpoint: discovery.Endpoint) -> None:
    conditions = endpoint.conditions
    out.line(f"- Addresses:\t{', '.join(endpoint.addresses) or '<none>'}", 1)
    out.line("Conditions:", 2)
    out.field("Ready", str(conditions.ready).lower() if conditions.HasField("ready") else "<unset>", 3)
    if conditions.terminating:
        out.field("Terminating", "true", 3)
    out.field("Hostname", endpoint.hostname or "<unset>", 2)
    if endpoint.HasField("targetRef"):
        out.field("TargetRef", f"{endpoint.targetRef.kind}/{endpoint.targetRef.name}", 2)
    out.field("NodeName", endpoint.nodeName or "<unset>", 2)
    out.field("Zone", endpoint.zone or "<unset>", 2)


STRATEGY = EndpointSliceStrategy()
