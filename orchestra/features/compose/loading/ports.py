"""Parses the short syntax of a port, `[[ADDRESS:]HOST_PORT:]PORT[/PROTOCOL]`."""

import re

from orchestra.features.compose.loading.scalars import is_ip_address

PORT_MAX = 65535
_RANGE = re.compile(r"\+?([0-9]{1,10})(?:-([0-9]{1,10}))?")


def parse_port(text: str) -> list[dict[str, str | int]]:
    """Returns the long syntax, with one entry for each container port of a range. Raises ValueError."""
    before, _, container = text.rpartition(":")
    address, _, host = before.rpartition(":")
    container, _, protocol = container.partition("/")
    protocol = protocol.lower() or "tcp"
    if protocol not in ("tcp", "udp", "sctp"):
        raise ValueError(f'the protocol in "{text}" must be tcp, udp or sctp')
    if address.startswith("[") and address.endswith("]"):
        address = address[1:-1]
    if address and not is_ip_address(address):
        raise ValueError(f'"{address}" in "{text}" is not an IP address')
    targets = _parse_range(container, text)
    host_ports = _parse_range(host, text) if host else range(0)
    if host_ports and len(targets) not in (1, len(host_ports)):
        raise ValueError(f'the two port ranges in "{text}" must have the same length')

    ports = []
    # Docker Compose sorts the ports as text.
    for target in sorted(targets, key=str):
        port: dict[str, str | int] = {"mode": "ingress", "target": target, "protocol": protocol}
        if address:
            port["host_ip"] = address
        if len(host_ports) == len(targets):
            port["published"] = str(host_ports[target - targets.start])
        elif host_ports:
            port["published"] = f"{host_ports[0]}-{host_ports[-1]}"
        ports.append(port)
    return ports


def _parse_range(ports: str, whole: str) -> range:
    if not ports:
        raise ValueError(f'"{whole}" lacks the container\'s port')
    match = _RANGE.fullmatch(ports)
    if match is not None:
        first = int(match[1])
        last = int(match[2] or first)
        if first <= last <= PORT_MAX:
            return range(first, last + 1)
    raise ValueError(f'"{ports}" in "{whole}" is not a port up to {PORT_MAX}, or a range such as 8000-8010')
