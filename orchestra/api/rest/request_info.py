"""Parses the path and the query of a REST request, like kube-apiserver's RequestInfoFactory.

It does no I/O.
"""

from functools import lru_cache
from typing import Final, NamedTuple
from urllib.parse import unquote

from orchestra.base.errors import BadRequest
from orchestra.objects.query_parameters import Query

_CACHED_QUERY_CHARS_MAX: Final = 512
# In /namespaces/NAME/X, these values of X are subresources of the Namespace, not resources within it.
_NAMESPACE_SUBRESOURCES: Final = ("status", "finalize")
_VERBS: Final = {
    "GET": "get",
    "HEAD": "get",
    "POST": "create",
    "PUT": "update",
    "PATCH": "patch",
    "DELETE": "delete",
}


_cached_query = lru_cache(256)(Query)


class RequestTarget(NamedTuple):
    """What a request is about. If `plural` is empty, it is a non-resource request, such as for /version."""

    # Kubernetes' verb: get, list, watch, create and so on. For a non-resource request, the HTTP method in
    # lower case.
    verb: str
    # Percent-decoded for a non-resource request, and otherwise as the client sent it.
    path: str
    query: Query
    group: str = ""
    version: str = ""
    namespace: str = ""
    # The resource, such as `pods`.
    plural: str = ""
    name: str = ""
    subresource: str = ""
    # What follows the subresource, still percent-encoded and with its leading slash. For the subresource
    # `proxy`, this is the path to request from the pod, Service or node.
    path_suffix: str = ""


def parse_target(method: str, target: str) -> RequestTarget:
    """Parses an HTTP method and a request target (the path with its query). Raises: BadRequest."""
    path, _, raw_query = target.partition("?")
    query = _cached_query(raw_query) if len(raw_query) <= _CACHED_QUERY_CHARS_MAX else Query(raw_query)
    parts = path.split("/")
    # `index` advances through the segments of /api/VERSION/... or /apis/GROUP/VERSION/..., to the resource.
    root = parts[1] if len(parts) > 3 and not parts[0] else ""
    if root == "api":
        group = ""
        index = 3
    elif root == "apis" and parts[2]:
        group = parts[2]
        index = 4
    else:
        group = ""
        index = len(parts)
    if index >= len(parts) or not parts[index]:
        return RequestTarget("get" if method == "HEAD" else method.lower(), unquote(path), query)
    version = parts[index - 1]
    verb = _VERBS.get(method) or method.lower()
    # Kubernetes' deprecated form of a watch has a path such as /api/v1/watch/pods.
    is_legacy_watch = parts[index] == "watch" and verb == "get" and len(parts) > index + 1
    if is_legacy_watch:
        index += 1
    namespace = ""
    if (
        parts[index] == "namespaces"
        and len(parts) > index + 2
        and parts[index + 2] not in ("", *_NAMESPACE_SUBRESOURCES)
    ):
        namespace = _decode_name(parts[index + 1])
        index += 2
    plural, name, subresource = (*parts[index : index + 3], "", "")[:3]
    path_suffix = "/" + "/".join(parts[index + 3 :]) if len(parts) > index + 3 else ""
    if name or subresource:
        name = _decode_name(name)
    elif verb == "get":
        verb = "watch" if query.flag("watch") else "list"
    elif verb == "delete":
        verb = "deletecollection"
    verb = "watch" if is_legacy_watch else verb
    return RequestTarget(verb, path, query, group, version, namespace, plural, name, subresource, path_suffix)


def _decode_name(segment: str) -> str:
    """Decodes the path segment that names an object or a namespace. Raises: BadRequest."""
    name = unquote(segment)
    if name in ("", ".", "..") or "/" in name or "%" in name:
        raise BadRequest(
            f'"{name[:253]}" is not a valid name: it may not be empty, "." or "..", or contain "/" or "%"'
        )
    return name
