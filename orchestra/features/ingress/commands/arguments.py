"""Recognizes the kinds of routes in the arguments of `top` and `logs`, without asking a master."""

from collections.abc import Awaitable, Callable
from functools import partial

from orchestra.cli.session import Session
from orchestra.features.ingress.model.annotations.access_logs import ROUTE_KINDS


def _route_kind(word: str) -> str:
    """Returns the kind of route that a resource type such as `ing` or `httproutes` stands for, or ""."""
    name, _, qualifier = word.lower().partition(".")
    for kind, (group, plural) in ROUTE_KINDS.items():
        names = (kind.lower(), plural, "ing") if kind == "Ingress" else (kind.lower(), plural)
        if name in names and qualifier in ("", group, f"v1.{group}"):
            return kind
    return ""


def route_log(word: str) -> Callable[[Session, str, int | None, float], Awaitable[int]] | None:
    """Returns the function that prints the access log, if a resource type stands for a kind of route."""
    if not (kind := _route_kind(word)):
        return None
    from orchestra.features.ingress.commands.access_log import print_access_log

    return partial(print_access_log, kind)


def route_top(word: str) -> Callable[[Session, str], Awaitable[int]] | None:
    """Returns the function that prints the traffic, if a resource type stands for a kind of route."""
    if not (kind := _route_kind(word)):
        return None
    from orchestra.features.ingress.commands.traffic import top_routes

    return partial(top_routes, kind)
