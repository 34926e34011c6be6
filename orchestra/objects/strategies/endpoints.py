"""The strategy for Endpoints."""

from collections.abc import Iterator, Sequence

from orchestra.base.addresses import host_port
from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.defaults import set_if_empty
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.endpoint_slice import PORTS_MAX, truncated_list_text
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.addresses import (
    endpoint_problem,
    ip_field_problem,
    ip_warnings,
    is_plain_ipv4_endpoint,
)
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

DOCS = {
    "Endpoints": {
        "": "The addresses behind the service of the same name. Write it by hand for a service without a "
        "selector: a controller copies it into EndpointSlices.",
        "subsets": "Groups of addresses that have the same ports.",
    },
    "EndpointAddress": {
        "": "One address behind a service.",
        "hostname": "The endpoint's hostname in the DNS records of a headless service.",
        "ip": "An IPv4 or IPv6 address.",
    },
    "EndpointPort": {
        "": "A port of the endpoints.",
        "name": "The name of the corresponding port of the service.",
        "port": "The port that the endpoints listen on.",
        "protocol": "TCP (the default), UDP or SCTP.",
    },
    "EndpointSubset": {
        "": "Addresses that have the same ports.",
        "addresses": "The addresses that are ready for connections.",
        "notReadyAddresses": "The addresses that are currently not ready for connections.",
        "ports": "The ports, named as in the service.",
    },
}


class EndpointsStrategy(Strategy[core.Endpoints]):
    allows_create_on_update = True
    columns = ("NAME", "ENDPOINTS", "AGE")
    docs = DOCS

    def set_defaults(self, obj: core.Endpoints) -> None:
        for subset in obj.subsets:
            for port in subset.ports:
                set_if_empty(port, "protocol", "TCP")

    def validate(self, errors: FieldErrors, obj: core.Endpoints) -> None:
        for index, subset in enumerate(obj.subsets):
            path = f"subsets[{index}]"
            if not subset.addresses and not subset.notReadyAddresses:
                errors.required(path, "must specify `addresses` or `notReadyAddresses`")
            for field in ("addresses", "notReadyAddresses"):
                # `[:]` copies the protobuf repeated field to a list, which is faster to iterate over.
                for number, address in enumerate(getattr(subset, field)[:]):
                    if not _is_trivially_valid(address):
                        _validate_address(errors, address, f"{path}.{field}[{number}]")
            _validate_ports(errors, subset.ports, f"{path}.ports")

    def warnings(self, obj: core.Endpoints) -> Iterator[Violation]:
        for index, subset in enumerate(obj.subsets):
            for field in ("addresses", "notReadyAddresses"):
                for number, address in enumerate(getattr(subset, field)):
                    yield from ip_warnings(address.ip, f"subsets[{index}].{field}[{number}].ip")

    def table_row(self, obj: core.Endpoints, now_ns: int) -> list[str]:
        ready = []
        for subset in obj.subsets:
            # A subset without ports lists its addresses without a port.
            for port in [each.port for each in subset.ports] or [0]:
                ready += [host_port(address.ip, port) if port else address.ip for address in subset.addresses]
        return [obj.metadata.name, truncated_list_text(ready) or "<none>", age(obj.metadata, now_ns)]

    def describe(self, out: Description, obj: core.Endpoints, related: Sequence[ApiObject]) -> None:
        out.metadata(obj.metadata)
        out.line("Subsets:")
        for subset in obj.subsets:
            ports = (f"{each.name} {each.port}/{each.protocol}".strip() for each in subset.ports)
            out.field("Addresses", ",".join(each.ip for each in subset.addresses) or "<none>", level=1)
            not_ready = ",".join(each.ip for each in subset.notReadyAddresses)
            out.field("NotReadyAddresses", not_ready or "<none>", level=1)
            out.field("Ports", ", ".join(ports) or "<none>", level=1)


def _is_trivially_valid(address: core.EndpointAddress) -> bool:
    """Whether an address is of the common form that needs no full validation.

    This is a fast path, because one object may list very many addresses. The common form has a valid node
    name, an IPv4 address outside special ranges such as loopback, and no hostname.
    """
    is_plain = is_plain_ipv4_endpoint(address.ip) and not address.HasField("hostname")
    return is_plain and names.dns_subdomain(address.nodeName) is None


def _validate_address(errors: FieldErrors, address: core.EndpointAddress, path: str) -> None:
    if errors.check(f"{path}.ip", address.ip, ip_field_problem):
        errors.check(f"{path}.ip", address.ip, endpoint_problem)
    if address.hostname:
        errors.check(f"{path}.hostname", address.hostname, names.dns_label)
    errors.check_if_set(path, address, "nodeName", names.dns_subdomain)


def _validate_ports(errors: FieldErrors, ports: Sequence[core.EndpointPort], path: str) -> None:
    if len(ports) > PORTS_MAX:
        errors.too_many(path, len(ports), PORTS_MAX)
    for index, port in enumerate(ports):
        port_path = f"{path}[{index}]"
        if port.name or len(ports) > 1:
            errors.check_required(f"{port_path}.name", port.name, names.dns_label)
        errors.check_if_set(port_path, port, "appProtocol", names.qualified_name)
        validate_port_number(errors, f"{port_path}.port", port.port)
        errors.one_of(f"{port_path}.protocol", port.protocol, PROTOCOLS, optional=False)


STRATEGY = EndpointsStrategy()
