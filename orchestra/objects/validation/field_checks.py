"""Small checks that the kinds which configure the API and its extensions share."""

import re
from collections.abc import Iterable, Sequence
from typing import Any

from orchestra.objects import names
from orchestra.objects.validation.violations import Findings


def each(path: str, items: Iterable[Any]) -> Iterable[tuple[str, Any]]:
    """The items of a list, each with its path."""
    return ((f"{path}[{index}]", item) for index, item in enumerate(items))


def choice(found: Findings, path: str, value: str, supported: Sequence[str]) -> bool:
    """Checks that a value is supported. An empty one is reported as unsupported, and not as missing."""
    if value not in supported:
        found.not_supported(path, value, supported)
    return value in supported


def present(found: Findings, path: str, value: object, detail: str = "") -> bool:
    """Checks that a text or a list is not empty."""
    if not value:
        found.required(path, detail)
    return bool(value)


def wildcard_alone(found: Findings, path: str, values: Sequence[str], what: str, detail: str = "") -> bool:
    """Checks that a list has items, and that `*` has no neighbours. Returns whether it has only names."""
    if present(found, path, values, detail) and "*" in values and len(values) > 1:
        found.invalid(path, list(values), f"if '*' is present, must not specify other {what}")
    return bool(values) and "*" not in values


def kind_name(text: str) -> str | None:
    """The name of a kind: `Deployment`."""
    problem = names.dns_1035_label(text.lower())
    return problem and f"may have mixed case, but should otherwise match: {problem}"


def domain_path(text: str) -> str | None:
    """A name below a domain: `example.com/ingress`."""
    domain, _, path = text.partition("/")
    if not domain or not path:
        return 'must be a domain-prefixed path (such as "acme.io/foo")'
    if not re.fullmatch(r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+", path):
        return "the path after the domain has a character that a URL's path cannot have"
    return names.dns_subdomain(domain)


def validate_condition_types(found: Findings, conditions: Iterable[Any]) -> None:
    """Checks that each condition of a status has a type of its own."""
    seen: set[str] = set()
    for path, condition in each("status.conditions", conditions):
        found.unique(f"{path}.type", condition.type, seen)
        present(found, f"{path}.type", condition.type)
