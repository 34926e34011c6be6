"""Puts the conflicts about protection into words, for the events of Ingresses."""

import re
from typing import Final

from orchestra.features.ingress.control.route_table.sources import Overlap, RouteConflict, namespace_of
from orchestra.features.ingress.model.annotations.trusted_namespaces import TRUSTED_NAMESPACES_ANNOTATION
from orchestra.pb import routes_v1_pb2 as routes

# The syntax that is put around the regular expression of an Ingress. One of the groups is the user's text.
_WRAPPED_PATTERN: Final = re.compile(r"\(\?i\)(?:\(\?:(.*)\)|(.*))\(\?s:\.\*\)", re.DOTALL)


def path_for_message(match: bytes) -> str:
    """Returns the path of an encoded Rule as its author has written it, shortened for a message."""
    path = routes.Rule.FromString(match).path.value
    wrapped = _WRAPPED_PATTERN.fullmatch(path)
    return ((wrapped[1] or wrapped[2]) if wrapped else path)[:128] or "/"


def explain_overlap(source: str, conflict: RouteConflict) -> str:
    """Returns the message for a conflict of `source` that has an `overlap`."""
    subject = f"The path {path_for_message(conflict.match or b'')} of {conflict.host.name or 'all hosts'}"
    kind, _, name = conflict.winner.partition("/")
    if conflict.overlap is Overlap.PRECEDES_PROTECTION:
        return (
            f"{subject} is not protected by this Ingress: the {kind} {name} keeps its requests, because its "
            f"namespace was there first. If that is intended, add {namespace_of(conflict.winner)} to the "
            f"annotation {TRUSTED_NAMESPACES_ANNOTATION}"
        )
    if conflict.overlap is Overlap.UNTRUSTED_SIGN_IN_SERVICE:
        return (
            f"{subject} would serve this Ingress's sign-in URL, but its {kind} {name} came later and is not "
            f"trusted. If it is your sign-in service, add {namespace_of(conflict.winner)} to the annotation "
            f"{TRUSTED_NAMESPACES_ANNOTATION}"
        )
    if conflict.overlap is Overlap.RESERVED_SIGN_IN_PATH:
        return (
            f"{subject} gets no requests for the sign-in URL of the {kind} {name}, because that was there "
            f"first. To serve that URL, add {namespace_of(source)} to its annotation "
            f"{TRUSTED_NAMESPACES_ANNOTATION}"
        )
    loss = f"{subject} gets none of the requests that the {kind} {name} matches, because that was there first"
    if conflict.overlap is Overlap.YIELDS_TO_SIGN_IN:
        return f"{loss} and serves the sign-in service of a protected Ingress"
    return (
        f"{loss} and restricts access. To share them, add {namespace_of(source)} to its annotation "
        f"{TRUSTED_NAMESPACES_ANNOTATION}"
    )
