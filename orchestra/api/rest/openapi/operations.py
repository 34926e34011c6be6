"""Describes the routes of one version of an API group as OpenAPI's paths and operations. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.api.rest.calls import ANY_VERB, Route
from orchestra.api.rest.formats import JSON, PROTOBUF, STATUS, YAML, Type
from orchestra.api.rest.openapi.custom import Json
from orchestra.api.rest.openapi.definitions import PATCH, TYPE_KEY, Definitions, type_key
from orchestra.pb import meta

_MEDIA: Final = (JSON, YAML, PROTOBUF)
_PATCHES: Final = tuple(
    f"application/{name}"
    for name in ("json-patch+json", "merge-patch+json", "strategic-merge-patch+json", "apply-patch+yaml")
)
# kubectl chooses the type of its patches by these.
_CUSTOM_PATCHES: Final = tuple(each for each in _PATCHES if "strategic" not in each)
_CUSTOM_MEDIA: Final = (JSON, YAML)
_DELETE_OPTIONS: Final = Type("v1", "DeleteOptions", meta.DeleteOptions)

# The type and the meaning of each parameter.
_PARAMETERS: Final[Mapping[str, tuple[str, str]]] = {
    "name": ("string", "The object's name."),
    "namespace": ("string", "The namespace."),
    "path": ("string", "The path at the target."),
    "pretty": ("string", "true indents the response."),
    "allowWatchBookmarks": (
        "boolean",
        "Whether a watch also tells how far it has come when nothing changes.",
    ),
    "continue": ("string", "The token that the page before ended with."),
    "dryRun": ("string", "All checks the request and stores nothing."),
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
_SELECTING: Final = ("fieldSelector", "labelSelector")
_LISTING: Final = (
    *_SELECTING, "allowWatchBookmarks", "continue", "limit", "resourceVersion", "resourceVersionMatch",
    "sendInitialEvents", "timeoutSeconds", "watch",
)  # fmt: skip
_WRITING: Final = ("dryRun", "fieldManager", "fieldValidation")
_DELETING: Final = ("dryRun", "gracePeriodSeconds", "orphanDependents", "propagationPolicy")


class _Verb(NamedTuple):
    method: str
    # Kubernetes' words for it in x-kubernetes-action and in an operation's ID.
    action: str
    word: str
    description: str
    parameters: tuple[str, ...] = ()
    codes: tuple[str, ...] = ("200",)


_VERBS: Final = {
    "get": _Verb("get", "get", "read", "Reads {}."),
    "list": _Verb("get", "list", "list", "Lists or watches {}.", _LISTING),
    "create": _Verb("post", "post", "create", "Creates {}.", _WRITING, ("200", "201")),
    "update": _Verb("put", "put", "replace", "Replaces {}.", _WRITING, ("200", "201")),
    "patch": _Verb("patch", "patch", "patch", "Patches {}.", (*_WRITING, "force"), ("200", "201")),
    "delete": _Verb("delete", "delete", "delete", "Deletes {}.", _DELETING, ("200", "202")),
    "deletecollection": _Verb(
        "delete", "deletecollection", "delete", "Deletes {}.", (*_DELETING, *_SELECTING)
    ),
}
_PROXY_VERBS: Final = ("get", "create", "update", "patch", "delete")


def root_of(api_version: str) -> str:
    """Returns the path of a version of a group, without the first slash."""
    return f"apis/{api_version}" if "/" in api_version else f"api/{api_version}"


def paths(routes: Sequence[Route], definitions: Definitions) -> Iterator[tuple[str, Json]]:
    """Yields each path of one version's routes with its operations. `definitions` gathers their types."""
    kinds = {route.name: route.kind for route in routes}
    for route in routes:
        plural, _, subresource = route.name.partition("/")
        subject = f"{'Namespaced' * route.namespaced}{kinds.get(plural, route.kind)}{subresource.title()}"
        verbs = [verb for verb in _VERBS if verb in route.handlers]
        for path, served, name in _places(
            route, _PROXY_VERBS if ANY_VERB in route.handlers else verbs, subject
        ):
            if served:
                named = [each for each in ("name", "namespace", "path") if f"{{{each}}}" in path]
                item = {_VERBS[verb].method: _operation(route, verb, name, definitions) for verb in served}
                shared = [_parameter(each, each in named, definitions.major) for each in (*named, "pretty")]
                yield f"/{root_of(route.api_version)}{path}", {**item, "parameters": shared}


def _places(route: Route, verbs: Sequence[str], subject: str) -> Iterator[tuple[str, Sequence[str], str]]:
    """Yields the paths of a route, each with its verbs and the end of its operations' IDs."""
    plural, _, subresource = route.name.partition("/")
    collection = f"{'/namespaces/{namespace}' * route.namespaced}/{plural}"
    if subresource:
        yield f"{collection}/{{name}}/{subresource}", verbs, subject
        if route.takes_rest:
            yield f"{collection}/{{name}}/{subresource}/{{path}}", verbs, f"{subject}WithPath"
        return
    of_many = [verb for verb in verbs if verb in ("list", "create", "deletecollection")]
    yield collection, of_many, subject
    yield f"{collection}/{{name}}", [verb for verb in verbs if verb not in of_many], subject
    if route.namespaced and "list" in verbs:
        yield f"/{plural}", ["list"], f"{route.kind}ForAllNamespaces"


def _operation(route: Route, name: str, subject: str, definitions: Definitions) -> Json:
    verb = _VERBS[name]
    major = definitions.major
    group, _, version = route.api_version.rpartition("/")
    group = (group or "core").removesuffix(".k8s.io").title().replace(".", "").replace("-", "")
    is_connection = route.message is None and route.kind.endswith("Options")
    word = "connect" if is_connection else verb.word
    subject = f"{verb.method.title()}{subject}" if is_connection else subject
    subject = f"Collection{subject}" if name == "deletecollection" else subject
    operation: Json = {
        "description": f"Connects to {route.name}." if is_connection else verb.description.format(route.name),
        "tags": [f"{group[0].lower()}{group[1:]}_{version}"],
        "operationId": f"{word}{group}{version.capitalize()}{subject}",
        "x-kubernetes-action": "connect" if is_connection else verb.action,
        TYPE_KEY: type_key(route.kind_version or route.api_version, route.kind),
    }
    if route.message is None or route.is_stream:
        return {**operation, **_responses(("200",), {"type": "string"}, ("*/*",), major)}
    forms, patches = (_CUSTOM_MEDIA, _CUSTOM_PATCHES) if route.is_custom else (_MEDIA, _PATCHES)
    parameters = [_parameter(each, False, major) for each in verb.parameters]
    if verb.method != "get":
        is_required = verb.method != "delete"
        media = patches if name == "patch" else forms
        body = _body(route, name, definitions)
        if major == 3:
            content = {each: {"schema": body} for each in media}
            operation["requestBody"] = {"content": content, **({"required": True} if is_required else {})}
        else:
            operation["consumes"] = list(media)
            parameters.insert(0, {"name": "body", "in": "body", "required": is_required, "schema": body})
    if parameters:
        operation["parameters"] = parameters
    return {**operation, **_responses(verb.codes, _result(route, name, definitions), forms, major)}


def _body(route: Route, verb: str, definitions: Definitions) -> Json:
    if verb == "patch":
        return definitions.of_value(PATCH)
    if verb in ("delete", "deletecollection"):
        return definitions.of_type(_DELETE_OPTIONS, None)
    return definitions.of_type(route.type, route.resource)


def _result(route: Route, verb: str, definitions: Definitions) -> Json:
    if verb in ("delete", "deletecollection"):
        return definitions.of_type(STATUS, None)
    return (definitions.of_list if verb == "list" else definitions.of_type)(route.type, route.resource)


def _responses(codes: Sequence[str], schema: Json, media: Sequence[str], major: int) -> Json:
    content = {"content": {each: {"schema": schema} for each in media}} if major == 3 else {"schema": schema}
    phrases = {"200": "OK", "201": "Created", "202": "Accepted"}
    responses = {code: {"description": phrases[code], **content} for code in codes}
    answers = {"responses": {**responses, "401": {"description": "Unauthorized"}}}
    return answers if major == 3 else {"produces": list(media), **answers}


def _parameter(name: str, is_in_path: bool, major: int) -> Json:
    type_, description = _PARAMETERS[name]
    return {
        "name": name,
        "description": description,
        **({"in": "path", "required": True} if is_in_path else {"in": "query"}),
        **({"schema": {"type": type_}} if major == 3 else {"type": type_}),
    }
