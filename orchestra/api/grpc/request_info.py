"""Finds the kind that a request of the Objects gRPC service is about, and the rights that the request needs.

Each request passes this module twice:

1. Before the handler runs, access control checks the rights that the method's access rule returns.
2. The handler calls `representation_for`.

A custom kind may be so new that this master does not know it in the first step. Its rights are then checked
in the second step.
"""

from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from functools import cache
from typing import Any, Final

from orchestra.api.grpc.representation import ObjectRepresentation
from orchestra.api.requests.rights import object_attributes, selection_attributes
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.verbs.writer import namespaced_name
from orchestra.base.errors import BadRequest, NotFound
from orchestra.objects.generic.lifecycle import NAMESPACE_DEFAULT
from orchestra.objects.kinds import Kind, kind_named, kind_numbered, kind_of, unwrap
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.kinds.served import served_named
from orchestra.pb import api_v1_pb2 as api
from orchestra.security.access.calls import CALLER, AccessRule
from orchestra.security.auth.model import Attributes

# Names from a request are cut to this length before they are looked up or quoted in an error.
_NAME_CHARS_MAX: Final = 400
# These requests contain an object, which determines the kind. All others set either `kind`, an enum of the
# built-in kinds, or `resource`, a string such as "pods", "po" or "widgets.example.com".
_REQUESTS_WITH_OBJECT: Final = (api.CreateRequest, api.UpdateRequest, api.ApplyRequest)

# Returns the rights that a request (the second argument) needs for a kind.
RightsFunction = Callable[[Kind, Any], Sequence[Attributes]]

_built_in_representation = cache(ObjectRepresentation)
# Passed from the first step to the second within one gRPC call: a request about a custom kind, and the
# version of that kind for which access control has checked the rights.
_CHECKED: Final[ContextVar[tuple[object, Resource] | None]] = ContextVar("checked", default=None)


async def representation_for(objects: ObjectStore, method: str, request: Any) -> ObjectRepresentation:
    """Returns the representation of a request's kind, and checks the caller's rights if that is still to do.

    Raises: BadRequest, NotFound, Denied (the caller lacks a right).
    """
    kind = _built_in_kind(request)
    if kind is not None:
        return _built_in_representation(kind)
    from orchestra.api.grpc.custom import CustomRepresentation

    checked = _CHECKED.get()
    if checked is not None:
        checked_request, checked_version = checked
        if checked_request is request:
            return CustomRepresentation(objects, checked_version, request)
    # The CustomResourceDefinition may have just been created through another master.
    await objects.crd_cache.catch_up()
    version = _custom_version(objects.kinds, request)
    if version is None:
        raise _no_such_kind(objects.kinds, request)
    for right in RIGHTS[method](version.stored, request):
        await CALLER.get().require(right)
    return CustomRepresentation(objects, version, request)


def access_rule_for(kinds: Registry, method: str) -> AccessRule:
    """Returns a method's access rule. For an unknown kind, it leaves the check to `representation_for`."""
    rights = RIGHTS[method]

    def required_rights(request: Any) -> Sequence[Attributes]:
        if (kind := _built_in_kind(request)) is not None:
            return rights(kind, request)
        if (version := _custom_version(kinds, request)) is None:
            return ()
        _CHECKED.set((request, version))
        return rights(version.stored, request)

    return required_rights


def _built_in_kind(request: Any) -> Kind | None:
    """Returns the request's built-in kind, or None for any other kind. Raises: BadRequest, NotFound."""
    if type(request) in _REQUESTS_WITH_OBJECT:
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


def find_custom_version(kinds: Registry, name: str) -> Resource | None:
    """Returns the served version of a custom kind for any name that kubectl accepts, or None."""
    # First try the fully qualified forms, PLURAL.VERSION.GROUP and KIND.VERSION.GROUP.
    plural_or_kind, _, rest = name[:_NAME_CHARS_MAX].partition(".")
    version_name, _, group = rest.partition(".")
    found = kinds.find(group, version_name, plural=plural_or_kind) or kinds.named(
        f"{group}/{version_name}", kind=plural_or_kind
    )
    if found is not None and not found.stored.is_built_in:
        return found
    # Then try the other forms, such as short names and names without a version.
    return served_named(
        (each for each in kinds.resources() if not each.stored.is_built_in), name[:_NAME_CHARS_MAX]
    )


def _custom_version(kinds: Registry, request: Any) -> Resource | None:
    if type(request) not in _REQUESTS_WITH_OBJECT:
        return find_custom_version(kinds, request.resource)
    found = kinds.named(request.object.custom.api_version, request.object.custom.kind)
    if found is not None and found.stored.is_built_in:
        raise BadRequest(f"a {found.kind} is not a custom object: send it in the field {found.stored.oneof}")
    return found


def no_such_resource(name: str) -> NotFound:
    """Returns kubectl's error for a name that matches no served kind."""
    name = name[:_NAME_CHARS_MAX]
    return NotFound(f'the server doesn\'t have a resource type "{name}"', kind=name)


def _no_such_kind(kinds: Registry, request: Any) -> NotFound:
    if type(request) not in _REQUESTS_WITH_OBJECT:
        return no_such_resource(request.resource)
    sent = request.object.custom
    api_version = sent.api_version[:_NAME_CHARS_MAX]
    name = sent.kind[:_NAME_CHARS_MAX]
    served = [
        each.api_version for each in kinds.resources(api_version.partition("/")[0]) if each.kind == name
    ]
    remedy = f"it is in {' or '.join(served)}" if served else "create its CustomResourceDefinition first"
    return NotFound(f'the server has no kind "{name}" in "{api_version}": {remedy}', kind=name)


def _rights_by_name(verb: str, subresource: str | None = None) -> RightsFunction:
    """Returns the rights function for a method whose request names one object.

    If `subresource` is None, `request.subresource` is used. "" stands for the object itself.
    """

    def rights(kind: Kind, request: Any) -> Sequence[Attributes]:
        target_subresource = request.subresource if subresource is None else subresource
        right = object_attributes(verb, kind, request.namespace, request.name, target_subresource)
        if (verb, target_subresource) == ("patch", "scale"):
            # The response contains the whole object, so the caller must also be allowed to read that.
            return right, right._replace(verb="get", subresource="")
        return (right,)

    return rights


def _rights_by_object(verb: str, subresource: str | None = None) -> RightsFunction:
    """Like `_rights_by_name`, for a method whose request contains the object."""

    def rights(kind: Kind, request: Any) -> Sequence[Attributes]:
        target_subresource = request.subresource if subresource is None else subresource
        return (
            object_attributes(verb, kind, *namespaced_name(kind, unwrap(request.object)), target_subresource),
        )

    return rights


def _rights_by_selector(verb: str) -> RightsFunction:
    """Returns the rights function for a method that acts on all objects that match selectors."""
    return lambda kind, request: (
        selection_attributes(verb, kind, request.namespace, request.field_selector),
    )


def _update_scale_rights(kind: Kind, request: api.UpdateScaleRequest) -> Sequence[Attributes]:
    metadata = request.scale.metadata
    return (
        object_attributes("update", kind, metadata.namespace or NAMESPACE_DEFAULT, metadata.name, "scale"),
    )


# By the name of the method in the Objects service.
RIGHTS: Final[Mapping[str, RightsFunction]] = {
    "Get": _rights_by_name("get"),
    "List": _rights_by_selector("list"),
    "Watch": _rights_by_selector("watch"),
    "Create": _rights_by_object("create", subresource=""),
    "Update": _rights_by_object("update"),
    "UpdateStatus": _rights_by_object("update", subresource="status"),
    "Patch": _rights_by_name("patch"),
    "Apply": _rights_by_object("patch", subresource=""),
    "Delete": _rights_by_name("delete", subresource=""),
    "DeleteCollection": _rights_by_selector("deletecollection"),
    "GetScale": _rights_by_name("get", subresource="scale"),
    "UpdateScale": _update_scale_rights,
}
