"""The strategy for EndpointSlice."""

from collections.abc import Iterator, Mapping, Sequence

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.defaults import set_if_empty
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.addresses import (
    endpoint_problem,
    ip_warnings,
    ipv4_problem,
    ipv6_problem,
    is_plain_ipv4_endpoint,
)
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number
from orchestra.objects.validation.violations import Check, FieldErrors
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
PORTS_MAX = 20_000
_ADDRESSES_MAX = 100
_HINTS_MAX = 8
# How many items a table cell shows before `+ N more...`.
_SHOWN_MAX = 3
_ADDRESS_CHECKS: Mapping[str, Check] = {
    "IPv4": ipv4_problem,
    "IPv6": ipv6_problem,
    "FQDN": lambda name: names.dns_subdomain(name.removesuffix(".")),
}


class EndpointSliceStrategy(Strategy[discovery.EndpointSlice]):
    """EndpointSlices have a generation, although they have no spec."""

    has_generation = True
    columns = ("NAME", "ADDRESSTYPE", "PORTS", "ENDPOINTS", "AGE")
    docs = DOCS

    def set_defaults(self, obj: discovery.EndpointSlice) -> None:
        for port in obj.ports:
            set_if_empty(port, "protocol", "TCP")
            if not port.HasField("name"):
                port.name = ""

    def is_new_generation(self, new: discovery.EndpointSlice, old: discovery.EndpointSlice) -> bool:
        """Whether the generation is incremented although only metadata changed: yes, if the labels did."""
        return new.metadata.labels != old.metadata.labels

    def validate_before_defaults(
        self, errors: FieldErrors, obj: discovery.EndpointSlice, old: discovery.EndpointSlice | None
    ) -> None:
        for index, port in enumerate(obj.ports):
            errors.not_empty_if_set(f"ports[{index}]", port, "protocol")

    def validate(self, errors: FieldErrors, obj: discovery.EndpointSlice) -> None:
        errors.one_of("addressType", obj.addressType, _ADDRESS_CHECKS, optional=False)
        if len(obj.endpoints) > _ENDPOINTS_MAX:
            errors.too_many("endpoints", len(obj.endpoints), _ENDPOINTS_MAX)
        else:
            is_ipv4 = obj.addressType == "IPv4"
            # `[:]` makes a list, which is faster to iterate than a repeated protobuf field.
            for index, endpoint in enumerate(obj.endpoints[:]):
                if is_ipv4 and _is_trivially_valid(endpoint):
                    continue
                _validate_endpoint(errors, endpoint, f"endpoints[{index}]", obj.addressType)
        if len(obj.ports) > PORTS_MAX:
            errors.too_many("ports", len(obj.ports), PORTS_MAX)
            return
        seen = set[str]()
        for index, port in enumerate(obj.ports):
            path = f"ports[{index}]"
            if port.name:
                errors.check(f"{path}.name", port.name, names.dns_label)
            errors.unique(f"{path}.name", port.name, seen)
            errors.one_of(f"{path}.protocol", port.protocol, PROTOCOLS, optional=False)
            errors.check_if_set(path, port, "appProtocol", names.qualified_name)
            if port.port:
                validate_port_number(errors, f"{path}.port", port.port)

    def validate_update(
        self, errors: FieldErrors, new: discovery.EndpointSlice, old: discovery.EndpointSlice
    ) -> None:
        if new.addressType != old.addressType:
            errors.immutable("addressType", new.addressType)

    def warnings(self, obj: discovery.EndpointSlice) -> Iterator[Violation]:
        if obj.addressType == "FQDN":
            yield Violation("spec.addressType", "FQDN endpoints are deprecated")
        # `update_warnings` ignores its argument `old`, so it can check a new object too.
        yield from self.update_warnings(obj, obj)

    def update_warnings(
        self, new: discovery.EndpointSlice, old: discovery.EndpointSlice
    ) -> Iterator[Violation]:
        """Warns of each valid IP address that is not written in its canonical form."""
        for index, endpoint in enumerate(new.endpoints):
            for number, address in enumerate(endpoint.addresses):
                yield from ip_warnings(address, f"endpoints[{index}].addresses[{number}]")

    def table_row(self, obj: discovery.EndpointSlice, now_ns: int) -> list[str]:
        ports = [_port_cell(port) for port in obj.ports]
        addresses = [address for endpoint in obj.endpoints for address in endpoint.addresses]
        return [
            obj.metadata.name,
            obj.addressType,
            truncated_list_text(ports) or "<unset>",
            truncated_list_text(addresses) or "<unset>",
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


def _port_cell(port: discovery.EndpointPort) -> str:
    if port.HasField("port"):
        return str(port.port)
    return port.name if port.HasField("name") else "*"


def _is_trivially_valid(endpoint: discovery.Endpoint) -> bool:
    """Whether an IPv4 endpoint is so simple that it needs no full validation.

    Such an endpoint has one valid address outside special ranges such as loopback, and no hostname or hints.
    This is a fast path: the controller's slices have up to 100 endpoints, and each write checks all of them.
    """
    addresses = endpoint.addresses
    return (
        len(addresses) == 1
        and is_plain_ipv4_endpoint(addresses[0])
        and not (endpoint.HasField("hostname") or endpoint.HasField("hints"))
        and names.dns_subdomain(endpoint.nodeName) is None
    )


def _validate_endpoint(
    errors: FieldErrors, endpoint: discovery.Endpoint, path: str, address_type: str
) -> None:
    if not endpoint.addresses:
        errors.required(f"{path}.addresses", "must contain at least 1 address")
    elif len(endpoint.addresses) > _ADDRESSES_MAX:
        errors.too_many(f"{path}.addresses", len(endpoint.addresses), _ADDRESSES_MAX)
    elif address_type in _ADDRESS_CHECKS:
        for index, address in enumerate(endpoint.addresses):
            address_path = f"{path}.addresses[{index}]"
            if errors.check(address_path, address, _ADDRESS_CHECKS[address_type]):
                errors.check(
                    address_path,
                    address,
                    _single_label_problem if address_type == "FQDN" else endpoint_problem,
                )
    errors.check_if_set(path, endpoint, "hostname", names.dns_label)
    errors.check_if_set(path, endpoint, "nodeName", names.dns_subdomain)
    if endpoint.HasField("hints"):
        _validate_hints(errors, endpoint.hints, f"{path}.hints")


def _single_label_problem(name: str) -> str | None:
    return None if "." in name.removesuffix(".") else "should be a domain with at least two segments"


def _validate_hints(errors: FieldErrors, hints: discovery.EndpointHints, path: str) -> None:
    for field, check in (("forZones", names.label_value), ("forNodes", names.dns_subdomain)):
        items = getattr(hints, field)
        seen = set[str]()
        errors.max_items(f"{path}.{field}", len(items), _HINTS_MAX)
        for index, item in enumerate(items):
            errors.check(f"{path}.{field}[{index}].name", item.name, check)
            errors.unique(f"{path}.{field}[{index}].name", item.name, seen)


def truncated_list_text(values: Sequence[str]) -> str:
    """Formats a list for a table cell: its first items, and the number of remaining ones."""
    shown = ",".join(values[:_SHOWN_MAX])
    return f"{shown} + {len(values) - _SHOWN_MAX} more..." if len(values) > _SHOWN_MAX else shown


def _describe_endpoint(out: Description, endpoint: discovery.Endpoint) -> None:
    """Writes one endpoint for `describe`."""
    conditions = endpoint.conditions
    out.line(f"- Addresses:\t{', '.join(endpoint.addresses) or '<none>'}", level=1)
    out.line("Conditions:", level=2)
    out.field("Ready", str(conditions.ready).lower() if conditions.HasField("ready") else "<unset>", level=3)
    if conditions.terminating:
        out.field("Terminating", "true", level=3)
    out.field("Hostname", endpoint.hostname or "<unset>", level=2)
    if endpoint.HasField("targetRef"):
        out.field("TargetRef", f"{endpoint.targetRef.kind}/{endpoint.targetRef.name}", level=2)
    out.field("NodeName", endpoint.nodeName or "<unset>", level=2)
    out.field("Zone", endpoint.zone or "<unset>", level=2)


STRATEGY = EndpointSliceStrategy()
