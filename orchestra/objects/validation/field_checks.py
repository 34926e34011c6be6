"""Small validation helpers for webhooks, autoscalers, FlowSchemas, CustomResourceDefinitions and the like.

The functions `*_problem` return an error message, or None for a valid text.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Protocol, TypeVar

from orchestra.objects import names
from orchestra.objects.validation.violations import FieldErrors

T = TypeVar("T")


class _Condition(Protocol):
    @property
    def type(self) -> str: ...


def with_paths(path: str, items: Iterable[T]) -> Iterable[tuple[str, T]]:
    """Yields the path and the value of each item in the list at `path`."""
    return ((f"{path}[{index}]", item) for index, item in enumerate(items))


def check_supported(errors: FieldErrors, path: str, value: str, supported: Sequence[str]) -> bool:
    """Reports an "Unsupported value" error unless `value` is in `supported`. Returns whether it is."""
    if value not in supported:
        errors.not_supported(path, value, supported)
    return value in supported


def check_not_empty(errors: FieldErrors, path: str, value: object, detail: str = "") -> bool:
    """Checks that a required value is not empty, and returns whether it is set."""
    if not value:
        errors.required(path, detail)
    return bool(value)


def check_wildcard_list(
    errors: FieldErrors, path: str, values: Sequence[str], what: str, detail: str = ""
) -> bool:
    """Checks that a list is not empty, and that it has no other items if it has the wildcard `*`.

    `what` is the error's word for the items, such as "verbs". `detail` is added to the error for an empty
    list. Returns whether the list has items, none of which is the wildcard.
    """
    if check_not_empty(errors, path, values, detail) and "*" in values and len(values) > 1:
        errors.invalid(path, list(values), f"if '*' is present, must not specify other {what}")
    return bool(values) and "*" not in values


def kind_name_problem(text: str) -> str | None:
    """Checks the name of a kind, such as `Deployment`."""
    problem = names.dns_1035_label(text.lower())
    return None if problem is None else f"may have mixed case, but should otherwise match: {problem}"


def domain_path_problem(text: str) -> str | None:
    """Checks for a domain followed by a path, such as `example.com/ingress`."""
    domain, _, path = text.partition("/")
    if not domain or not path:
        return 'must be a domain-prefixed path (such as "acme.io/foo")'
    if not re.fullmatch(r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+", path):
        return "the path after the domain has a character that a URL's path cannot have"
    return names.dns_subdomain(domain)


def validate_condition_types(errors: FieldErrors, conditions: Iterable[_Condition]) -> None:
    """Checks that each condition in `status.conditions` has a type, and that the types are unique."""
    seen: set[str] = set()
    for path, condition in with_paths("status.conditions", conditions):
        errors.unique(f"{path}.type", condition.type, seen)
        check_not_empty(errors, f"{path}.type", condition.type)
