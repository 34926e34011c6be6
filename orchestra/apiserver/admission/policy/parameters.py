"""Finds the objects that a policy's expressions get as `params`."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.apiserver.admission.attributes import Attributes, Json
from orchestra.apiserver.admission.policy.bindings import ParameterSource
from orchestra.base.errors import BadRequest, NotFound
from orchestra.objects.generic.documents import document_of
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectors import selector_from

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import PolicyBindingSpecLike, PolicySpecLike

# Once a write is conditional on this many other objects being unchanged, `_parameter_by_name` adds no more.
_PRECONDITIONS_MAX: Final = 32


class Misconfigured(Exception):
    """A policy or a binding cannot be evaluated. The policy's failurePolicy applies."""


class Parameters:
    """Reads the parameters of policies for one request."""

    def __init__(self, attributes: Attributes, objects: ParameterSource) -> None:
        self._attributes = attributes
        self._objects = objects

    async def resource_of(self, policy: "PolicySpecLike") -> Resource | None:
        """Returns the resource of a policy's paramKind, or None if it has none. Raises: Misconfigured."""
        if not policy.HasField("paramKind"):
            return None
        kinds = self._attributes.kinds
        kind = policy.paramKind
        if kinds.named(kind.apiVersion, kind.kind) is None:
            # A master that has just started may not know the kind yet.
            await self._objects.crd_cache.catch_up()
        resource = kinds.named(kind.apiVersion, kind.kind)
        if resource is None:
            # Go prints a GroupVersionKind of the core group with a leading slash.
            slash = "" if "/" in kind.apiVersion else "/"
            raise Misconfigured(
                "failed to configure policy: failed to find resource referenced by paramKind: "
                f"'{slash}{kind.apiVersion}, Kind={kind.kind}'"
            )
        return resource

    async def documents(
        self, resource: Resource | None, binding: "PolicyBindingSpecLike"
    ) -> Iterable[Json | None]:
        """Returns a binding's parameter objects, or [None] if it uses none. Raises: Misconfigured."""
        if resource is None or not binding.HasField("paramRef"):
            return [None]
        reference = binding.paramRef
        namespace = (reference.namespace or self._attributes.namespace) if resource.namespaced else ""
        if resource.namespaced and not namespace:
            raise _binding_error(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
            )
        if reference.namespace and not resource.namespaced:
            raise _binding_error("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
        found: Sequence[ApiObject]
        if reference.name:
            found = await self._parameter_by_name(resource.stored, namespace, reference.name)
        else:
            labels = selector_from(reference.selector)
            found = (await self._objects.list(resource.stored, namespace, labels=labels)).items
        if not found and reference.parameterNotFoundAction == "Deny":
            raise _binding_error("no params found for policy binding with `Deny` parameterNotFoundAction")
        # Custom objects may be stored in another version than the one that paramKind names.
        if not resource.stored.is_built_in:
            found = await self._objects.converted(found, resource)
        return (document_of(resource, each) for each in found)

    async def _parameter_by_name(self, kind: Kind, namespace: str, name: str) -> list[ApiObject]:
        """Returns a list with the named parameter object, or an empty list if it does not exist.

        `Attributes.lookup` reads from a cache, which may be stale. So it adds a precondition to the write
        under review: the write commits only if the object is unchanged. A transaction can hold only so many
        preconditions. Once there are too many, the object is read directly from the store, which adds none.
        """
        write_preconditions = self._attributes.lookup_request.preconditions
        if len(write_preconditions) < _PRECONDITIONS_MAX:
            found = await self._attributes.lookup(kind, name, namespace)
            return [] if found is None else [found]
        try:
            return [await self._objects.get(kind, namespace, name)]
        except (BadRequest, NotFound):
            return []


def _binding_error(why: str) -> Misconfigured:
    return Misconfigured(f"failed to configure binding: {why}")
