"""Which kind a request of the Objects service is about, and the rights that it needs."""

from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from functools import cache
from typing import Any, Final

from orchestra.api.grpc.representation import Form
from orchestra.api.requests.rights import object_attributes, selection_attributes
from orchestra.base.errors import BadRequest, NotFound
from orchestra.objects.generic.lifecycle import NAMESPACE_DEFAULT
from orchestra.objects.kinds import Kind, kind_named, kind_numbered, kind_of, unwrap
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.kinds.served import served_named
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.access.calls import CALLER, AccessRule
from orchestra.security.auth.model import Attributes
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.verbs.writer import namespaced_name

_NAME_CHARS_MAX: Final = 400
_WITH_OBJECT: Final = (api.CreateRequest, api.UpdateRequest, api.ApplyRequest)

Rights = Callable[[Kind, Any], Sequence[Attributes]]

_built_in = cache(Form)
# A request about a custom kind, and the form whose rights the gate has checked for it.
_CHECKED: Final[ContextVar[tuple[object, Resource] | None]] = ContextVar("checked", default=None)


async def form_for(objects: ObjectStore, method: str, request: Any) -> Form:
    """The form of a request whose caller has the rights to it. Raises: BadRequest, NotFound, Denied."""
    kind = _built_in_kind(request)
    if kind is not None:
        return _built_in(kind)
    from orchestra.api.grpc.custom import CustomForm

    checked = _CHECKED.get()
    if checked is not None and checked[0] is request:
        return CustomForm(objects, checked[1], request)
    # This master may not have heard of the definition yet.
    await objects.defined.catch_up()
    version = _custom_version(objects.kinds, request)
    if version is None:
        raise _no_such_kind(objects.kinds, request)
    for asked in RIGHTS[method](version.stored, request):
        await CALLER.get().require(asked)
    return CustomForm(objects, version, request)


def rule_of(kinds: Registry, method: str) -> AccessRule:
    """The gate's rule for a method. `form_for` checks the rights to a kind that is not known yet."""
    rights = RIGHTS[method]

    def describe(request: Any) -> Sequence[Attributes]:
        if (kind := _built_in_kind(request)) is not None:
            return rights(kind, request)
        if (version := _custom_version(kinds, request)) is None:
            return ()
        _CHECKED.set((request, version))
        return rights(version.stored, request)

    return describe


def _built_in_kind(request: Any) -> Kind | None:
    """The kind of a request; None if it can only be a custom one. Raises: BadRequest, NotFound."""
    if type(request) in _WITH_OBJECT:
        obj = unwrap(request.object)
        if obj is None:
            raise BadRequest("the request has no object: set one of the fields of object")
        return None if type(obj) is api.CustomObject else kind_of(obj)
    if not request.resource:
        if request.kind == api.KIND_UNSPECIFIED:
            raise BadRequest(
                "the request names no kind: set kind to a value of orchestra.api.v1.Kind, or set resource"
            )
        return kind_numbered(request.kind)
    if request.kind != api.KIND_UNSPECIFIED:
        raise BadRequest("the request has both kind and resource: set only one")
    return kind_named(request.resource[:_NAME_CHARS_MAX])


def custom_named(kinds: Registry, name: str) -> Resource | None:
    """The served version of a custom kind that a name stands for, None if there is none."""
    first, _, rest = name[:_NAME_CHARS_MAX].partition(".")
    version, _, group = rest.partition(".")
    found = kinds.find(group, version, first) or kinds.named(f"{group}/{version}", first)
    if found is not None and not found.stored.is_built_in:
        return found
    return served_named(
        (one for one in kinds.resources() if not one.stored.is_built_in), name[:_NAME_CHARS_MAX]
    )


def _custom_version(kinds: Registry, request: Any) -> Resource | None:
    if type(request) not in _WITH_OBJECT:
        return custom_named(kinds, request.resource)
    found = kinds.named(request.object.custom.api_version, request.object.custom.kind)
    if found is not None and found.stored.is_built_in:
        raise BadRequest(f"a {found.kind} is no custom object: send it in the field {found.stored.oneof}")
    return found


def no_such_resource(name: str) -> NotFound:
    """The error for a name of no served kind."""
    name = name[:_NAME_CHARS_MAX]
    return NotFound(f'the server doesn\'t have a resource type "{name}"', kind=name)


def _no_such_kind(kinds: Registry, request: Any) -> NotFound:
    if type(request) not in _WITH_OBJECT:
        return no_such_resource(request.resource)
    sent = request.object.custom
    api_version = sent.api_version[:_NAME_CHARS_MAX]
    name = sent.kind[:_NAME_CHARS_MAX]
    served = [one.api_version for one in kinds.resources(api_version.partition("/")[0]) if one.kind == name]
    remedy = f"it is in {' or '.join(served)}" if served else "create its CustomResourceDefinition first"
    return NotFound(f'the server has no kind "{name}" in "{api_version}": {remedy}', kind=name)


def _named(verb: str, subresource: str | None = None) -> Rights:
    """Returns the rights of a method that acts on one named object.

    If `subresource` is None, it is the request's.
    """

    def rights(kind: Kind, request: Any) -> Sequence[Attributes]:
        part = request.subresource if subresource is None else subresource
        asked = object_attributes(verb, kind, request.namespace, request.name, part)
        if (verb, part) == ("patch", "scale"):
            # The response is the whole object.
            return asked, asked._replace(verb="get", subresource="")
        return (asked,)

    return rights


def _written(verb: str, subresource: str | None = None) -> Rights:
    def rights(kind: Kind, request: Any) -> Sequence[Attributes]:
        part = request.subresource if subresource is None else subresource
        return (object_attributes(verb, kind, *namespaced_name(kind, unwrap(request.object)), part),)

    return rights


def _selected(verb: str) -> Rights:
    return lambda kind, request: (
        selection_attributes(verb, kind, request.namespace, request.field_selector),
    )


def _update_scale(kind: Kind, request: Any) -> Sequence[Attributes]:
    metadata = request.scale.metadata
    return (
        object_attributes("update", kind, metadata.namespace or NAMESPACE_DEFAULT, metadata.name, "scale"),
    )


RIGHTS: Final[Mapping[str, Rights]] = {
    "Get": _named("get"),
    "List": _selected("list"),
    "Watch": _selected("watch"),
    "Create": _written("create", ""),
    "Update": _written("update"),
    "UpdateStatus": _written("update", "status"),
    "Patch": _named("patch"),
    "Apply": _written("patch", ""),
    "Delete": _named("delete", ""),
    "DeleteCollection": _selected("deletecollection"),
    "GetScale": _named("get", "scale"),
    "UpdateScale": _update_scale,
}
