"""Computes the authorization attributes of requests for API objects, for the gRPC and REST APIs."""

from orchestra.base.errors import BadRequest
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import NAMESPACE, Kind
from orchestra.security.auth.model import Attributes


def object_attributes(verb: str, kind: Kind, namespace: str, name: str, subresource: str = "") -> Attributes:
    """Returns the attributes of a request for one object, or for a collection if `name` is empty."""
    if not kind.namespaced:
        # As in Kubernetes, a RoleBinding in the namespace "x" can grant access to the Namespace object "x".
        namespace = name if kind is NAMESPACE and verb not in ("list", "watch") else ""
    return Attributes(verb, kind.group, kind.plural, namespace, name, subresource)


def selection_attributes(verb: str, kind: Kind, namespace: str, field_selector: str) -> Attributes:
    """Returns the attributes of a request for a collection, including what its field selector requires.

    If the selector requires a metadata.name or a spec.nodeName, these become the attributes `name` and
    `node`. A caller may be allowed to list one name, or one node's pods, but not everything.

    Raises: BadRequest for a malformed selector.
    """
    if not field_selector:
        return object_attributes(verb, kind, namespace, "")
    fields = parse_field_selector(field_selector)
    name = None if verb == "deletecollection" else fields.exact("metadata.name")
    attributes = object_attributes(verb, kind, namespace, name or "")
    return attributes._replace(node=fields.exact("spec.nodeName") or "")


def selected_name(field_selector: str) -> str:
    """Returns the metadata.name that a field selector requires, or "" if there is none or it is malformed."""
    try:
        return parse_field_selector(field_selector).exact("metadata.name") or ""
    except BadRequest:
        return ""
