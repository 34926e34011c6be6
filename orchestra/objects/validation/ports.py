"""Validates port numbers and references to ports, for pods, Services, endpoints and network policies."""

from orchestra.objects import intstr, names
from orchestra.objects.validation.violations import Findings
from orchestra.pb import meta

PROTOCOLS = ("TCP", "UDP", "SCTP")


def validate_port_number(found: Findings, path: str, number: int) -> None:
    """Checks for a port from 1 to 65535."""
    problem = names.port_number(number)
    if problem is not None:
        found.invalid(path, number, problem)


def validate_port_reference(found: Findings, port: meta.IntOrString, path: str) -> None:
    """Checks a reference to a container's port, by number or by name."""
    value = intstr.value_of(port)
    if isinstance(value, str):
        found.check(path, value, names.port_name)
    else:
        validate_port_number(found, path, value)
