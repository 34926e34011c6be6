"""Recognizes the kinds of routes in the arguments of `top` and `logs`, without asking a master."""

from orchestra.features.ingress.model.annotations.access_logs import ROUTE_KINDS


def route_kind(word: str) -> str:
    """Returns the kind of route that a resource type such as `ing` or `httproutes` stands for, or ""."""
    name, _, qualifier = word.lower().partition(".")
    for kind, (group, plural) in ROUTE_KINDS.items():
        names = (kind.lower(), plural, "ing") if kind == "Ingress" else (kind.lower(), plural)
        if name in names and qualifier in ("", group, f"v1.{group}"):
            return kind
    return ""


def silence_warning(node: str) -> str:
    """Returns the warning about a node whose proxy has not been heard."""
    return f"warning: the requests of node {node} are missing: its agent does not answer"
