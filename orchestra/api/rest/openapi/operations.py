"""Describes the REST routes of one version of an API group as OpenAPI paths and operations.

Operation IDs follow Kubernetes' scheme, such as `readAppsV1NamespacedDeploymentStatus`: a verb, the group,
the version, and the rest, called the *subject*. `major` is the version of OpenAPI, 2 or 3. The module does no
I/O.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.api.rest.calls import ANY_VERB, RestRoute
from orchestra.api.rest.formats import JSON, PROTOBUF, STATUS, YAML, BodyType
from orchestra.api.rest.openapi.custom import Json
from orchestra.api.rest.openapi.definitions import (
    GVK_EXTENSION,
    PATCH_DEFINITION,
    Definitions,
    group_version_kind,
)
from orchestra.pb import meta

_MEDIA_TYPES: Final = (JSON, YAML, PROTOBUF)
_PATCHES: Final = tuple(
    f"application/{name}"
    for name in ("json-patch+json", "merge-patch+json", "strategic-merge-patch+json", "apply-patch+yaml")
)
# Custom kinds support no strategic merge patch. kubectl chooses the type of its patches from this list.
_CUSTOM_PATCHES: Final = tuple(each for each in _PATCHES if "strategic" not in each)
_CUSTOM_MEDIA_TYPES: Final = (JSON, YAML)
_DELETE_OPTIONS: Final = BodyType("v1", "DeleteOptions", meta.DeleteOptions)

# The type and the description of each parameter.
_PARAMETERS: Final[Mapping[str, tuple[str, str]]] = {
    "name": ("string", "The object's name."),
    "namespace": ("string", "The namespace."),
    "path": ("string", "The path at the target."),
    "pretty": ("string", "true indents the response."),
    "allowWatchBookmarks": (
        "boolean",
        "Whether a watch also reports its progress with BOOKMARK events.",
    ),
    "continue": ("string", "The continue token of the previous page."),
    "dryRun": ("string", "With the value All, the request is checked and nothing is stored."),
    "fieldManager": ("string", "The client's name in managedFields. An apply needs one."),
    "fieldSelector": ("string", "Selects objects by their fields."),
    "fieldValidation": (
        "string",
        "What unknown and repeated fields cause: Ignore, Warn (default) or Strict.",
    ),
    "force": ("boolean", "Whether an apply takes over the fields that other managers own."),
    "gracePeriodSeconds": ("integer", "How long the object may take to stop. 0 removes it at once."),
    "labelSelector": ("string", "Selects objects by their labels."),
    "limit": ("integer", "The most objects that one page may have."),
    "orphanDependents": ("boolean", "Deprecated: use propagationPolicy."),
    "propagationPolicy": ("string", "What happens to owned objects: Background, Foreground or Orphan."),
    "resourceVersion": ("string", "The revision to read at, or to watch from."),
    "resourceVersionMatch": ("string", "Exact or NotOlderThan."),
    "sendInitialEvents": ("boolean", "Whether a watch begins with the present objects and a bookmark."),
    "timeoutSeconds": ("integer", "How long a watch lasts."),
    "watch": ("boolean", "Whether to send changes instead of a list."),
}
_SELECTOR_PARAMETERS: Final = ("fieldSelector", "labelSelector")
_LIST_PARAMETERS: Final = (
    *_SELECTOR_PARAMETERS, "allowWatchBookmarks", "continue", "limit", "resourceVersion",
    "resourceVersionMatch", "sendInitialEvents", "timeoutSeconds", "watch",
)  # fmt: skip
_WRITE_PARAMETERS: Final = ("dryRun", "fieldManager", "fieldValidation")
_DELETE_PARAMETERS: Final = ("dryRun", "gracePeriodSeconds", "orphanDependents", "propagationPolicy")


class _Verb(NamedTuple):
    """How a Kubernetes verb appears in OpenAPI."""

    # The HTTP method, in lower case.
    method: str
    # The value of x-kubernetes-action.
    action: str
    # The first word of the operation's ID.
    id_prefix: str
    # The operation's description, with `{}` in place of the route's name.
    description: str
    # The names of its query parameters.
    parameters: tuple[str, ...] = ()
    # The HTTP statuses of a success.
    codes: tuple[str, ...] = ("200",)


_VERBS: Final = {
    "get": _Verb("get", "get", "read", "Reads {}."),
    "list": _Verb("get", "list", "list", "Lists or watches {}.", _LIST_PARAMETERS),
    "create": _Verb("post", "post", "create", "Creates {}.", _WRITE_PARAMETERS, ("200", "201")),
    "update": _Verb("put", "put", "replace", "Replaces {}.", _WRITE_PARAMETERS, ("200", "201")),
    "patch": _Verb("patch", "patch", "patch", "Patches {}.", (*_WRITE_PARAMETERS, "force"), ("200", "201")),
    "delete": _Verb("delete", "delete", "delete", "Deletes {}.", _DELETE_PARAMETERS, ("200", "202")),
    "deletecollection": _Verb(
        "delete", "deletecollection", "delete", "Deletes {}.", (*_DELETE_PARAMETERS, *_SELECTOR_PARAMETERS)
    ),
}
# The verbs that are listed for a route that handles ANY_VERB, such as `pods/proxy`.
_PROXY_VERBS: Final = ("get", "create", "update", "patch", "delete")


def root_of(api_version: str) -> str:
    """Returns the URL path of an API version, such as `apis/apps/v1`, without the leading slash."""
    return f"apis/{api_version}" if "/" in api_version else f"api/{api_version}"


def generate_paths(routes: Sequence[RestRoute], definitions: Definitions) -> Iterator[tuple[str, Json]]:
    """Yields each path of one version's routes with its operations. `definitions` collects their types."""
    kinds = {route.name: route.kind for route in routes}
    for route in routes:
        plural, _, subresource = route.name.partition("/")
        scope = "Namespaced" if route.namespaced else ""
        subject = f"{scope}{kinds.get(plural, route.kind)}{subresource.title()}"
        verbs = (
            _PROXY_VERBS
            if ANY_VERB in route.handlers
            else [verb for verb in _VERBS if verb in route.handlers]
        )
        for path, path_verbs, path_subject in _url_paths(route, verbs, subject):
            if path_verbs:
                in_path = [each for each in ("name", "namespace", "path") if f"{{{each}}}" in path]
                item = {
                    _VERBS[verb].method: _operation(route, verb, path_subject, definitions)
                    for verb in path_verbs
                }
                common_parameters = [
                    _parameter(each, is_in_path=each in in_path, major=definitions.major)
                    for each in (*in_path, "pretty")
                ]
                yield f"/{root_of(route.api_version)}{path}", {**item, "parameters": common_parameters}


def _url_paths(
    route: RestRoute, verbs: Sequence[str], subject: str
) -> Iterator[tuple[str, Sequence[str], str]]:
    """Yields the URL paths of a route, each with its verbs and the subject of its operation IDs."""
    plural, _, subresource = route.name.partition("/")
    collection = f"/namespaces/{{namespace}}/{plural}" if route.namespaced else f"/{plural}"
    if subresource:
        yield f"{collection}/{{name}}/{subresource}", verbs, subject
        if route.allows_path_suffix:
            yield f"{collection}/{{name}}/{subresource}/{{path}}", verbs, f"{subject}WithPath"
        return
    collection_verbs = [verb for verb in verbs if verb in ("list", "create", "deletecollection")]
    yield collection, collection_verbs, subject
    yield f"{collection}/{{name}}", [verb for verb in verbs if verb not in collection_verbs], subject
    if route.namespaced and "list" in verbs:
        yield f"/{plural}", ["list"], f"{route.kind}ForAllNamespaces"


def _operation(route: RestRoute, verb_name: str, subject: str, definitions: Definitions) -> Json:
    verb = _VERBS[verb_name]
    major = definitions.major
    group, _, version = route.api_version.rpartition("/")
    group = (group or "core").removesuffix(".k8s.io").title().replace(".", "").replace("-", "")
    # Routes such as `pods/exec` and `pods/proxy` carry no object, and have a kind such as PodExecOptions.
    # Kubernetes calls their action "connect".
    is_connection = route.message is None and route.kind.endswith("Options")
    id_prefix = "connect" if is_connection else verb.id_prefix
    subject = f"{verb.method.title()}{subject}" if is_connection else subject
    subject = f"Collection{subject}" if verb_name == "deletecollection" else subject
    operation: Json = {
        "description": f"Connects to {route.name}." if is_connection else verb.description.format(route.name),
        "tags": [f"{group[0].lower()}{group[1:]}_{version}"],
        "operationId": f"{id_prefix}{group}{version.capitalize()}{subject}",
        "x-kubernetes-action": "connect" if is_connection else verb.action,
        GVK_EXTENSION: group_version_kind(route.kind_api_version or route.api_version, route.kind),
    }
    if route.message is None or route.is_stream:
        return {**operation, **_responses(("200",), {"type": "string"}, ("*/*",), major)}
    media_types = _CUSTOM_MEDIA_TYPES if route.is_custom else _MEDIA_TYPES
    patch_types = _CUSTOM_PATCHES if route.is_custom else _PATCHES
    parameters = [_parameter(each, is_in_path=False, major=major) for each in verb.parameters]
    if verb.method != "get":
        is_required = verb.method != "delete"
        body_types = patch_types if verb_name == "patch" else media_types
        body = _request_schema(route, verb_name, definitions)
        if major == 3:
            content = {each: {"schema": body} for each in body_types}
            operation["requestBody"] = {"content": content, **({"required": True} if is_required else {})}
        else:
            operation["consumes"] = list(body_types)
            parameters.insert(0, {"name": "body", "in": "body", "required": is_required, "schema": body})
    if parameters:
        operation["parameters"] = parameters
    return {
        **operation,
        **_responses(verb.codes, _response_schema(route, verb_name, definitions), media_types, major),
    }


def _request_schema(route: RestRoute, verb: str, definitions: Definitions) -> Json:
    if verb == "patch":
        return definitions.fixed_ref(PATCH_DEFINITION)
    if verb in ("delete", "deletecollection"):
        return definitions.kind_ref(_DELETE_OPTIONS, resource=None)
    return definitions.kind_ref(route.type, route.resource)


def _response_schema(route: RestRoute, verb: str, definitions: Definitions) -> Json:
    if verb in ("delete", "deletecollection"):
        return definitions.kind_ref(STATUS, resource=None)
    if verb == "list":
        return definitions.list_ref(route.type, route.resource)
    return definitions.kind_ref(route.type, route.resource)


def _responses(codes: Sequence[str], schema: Json, media_types: Sequence[str], major: int) -> Json:
    """Returns the fields of an operation that describe its responses."""
    content = (
        {"content": {each: {"schema": schema} for each in media_types}} if major == 3 else {"schema": schema}
    )
    phrases = {"200": "OK", "201": "Created", "202": "Accepted"}
    responses = {code: {"description": phrases[code], **content} for code in codes}
    fields = {"responses": {**responses, "401": {"description": "Unauthorized"}}}
    return fields if major == 3 else {"produces": list(media_types), **fields}


def _parameter(name: str, is_in_path: bool, major: int) -> Json:
    type_, description = _PARAMETERS[name]
    return {
        "name": name,
        "description": description,
        **({"in": "path", "required": True} if is_in_path else {"in": "query"}),
        **({"schema": {"type": type_}} if major == 3 else {"type": type_}),
    }
