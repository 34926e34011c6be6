"""Validates port numbers and references to ports."""

from orchestra.objects import intstr, names
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta

PROTOCOLS = ("TCP", "UDP", "SCTP")


def validate_port_number(errors: FieldErrors, path: str, number: int) -> None:
    """Checks for a port from 1 to 65535."""
    problem = names.port_number(number)
    if problem is not None:
        errors.invalid(path, number, problem)


def validate_port_reference(errors: FieldErrors, port: meta.IntOrString, path: str) -> None:
    """Checks a reference to a container's port, by number or by name."""
    number_or_name = intstr.value_of(port)
    if isinstance(number_or_name, str):
        errors.check(path, number_or_name, names.port_name)
    else:
        validate_port_number(errors, path, number_or_name)
