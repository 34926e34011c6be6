"""Lets the objects in a server-side dry run refer to each other, although none of them is stored.

The server would otherwise reject a pod whose namespace or PriorityClass is defined earlier in the same file.
So Orchestra extends the dry run: `apply`, `create` and `diff` send such "planned objects" along with each
request that needs them, and admission treats them as existing.
"""

from typing import TYPE_CHECKING, cast

from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, Kind, kind_of

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RoleBindingLike
    from orchestra.pb import core

_ROLES = (kinds.ROLE, kinds.CLUSTER_ROLE)
_KINDS_READ_BY_ADMISSION = (
    kinds.NAMESPACE,
    kinds.SERVICE_ACCOUNT,
    kinds.PRIORITY_CLASS,
    kinds.RUNTIME_CLASS,
    *_ROLES,
)
# Larger objects are not sent, because the server fails the whole request if a planned object exceeds 16 KiB.
_SENT_BYTES_MAX = 16_000


class PlannedObjects:
    """The results of the dry runs so far, of the kinds that admission looks up by name."""

    def __init__(self) -> None:
        # The key is the kind, the namespace and the name.
        self._by_name: dict[tuple[Kind, str, str], ApiObject] = {}

    def add(self, result: ApiObject) -> None:
        """Remembers the result of a dry run, unless the server already stores that object."""
        kind = kind_of(result)
        # A result has a resourceVersion only if the object is stored.
        if kind in _KINDS_READ_BY_ADMISSION and not result.metadata.resourceVersion:
            # The server limits the size of planned objects, and these two fields can be long.
            trimmed = copy_of(result)
            trimmed.metadata.ClearField("annotations")
            trimmed.metadata.ClearField("managedFields")
            if trimmed.ByteSize() <= _SENT_BYTES_MAX:
                self._by_name[kind, result.metadata.namespace, result.metadata.name] = trimmed

    def needed_by(self, obj: ApiObject) -> list[ApiObject]:
        """Returns the remembered objects that the admission of `obj` looks up."""
        namespace = obj.metadata.namespace
        wanted: list[tuple[kinds.Kind, str, str]] = [(kinds.NAMESPACE, "", namespace)]
        if kind_of(obj) is kinds.POD:
            spec = cast("core.Pod", obj).spec
            wanted += [
                (
                    kinds.SERVICE_ACCOUNT,
                    namespace,
                    spec.serviceAccountName or spec.serviceAccount or "default",
                ),
                (kinds.PRIORITY_CLASS, "", spec.priorityClassName),
                (kinds.RUNTIME_CLASS, "", spec.runtimeClassName),
            ]
        elif kind_of(obj) in (kinds.ROLE_BINDING, kinds.CLUSTER_ROLE_BINDING):
            reference = cast("RoleBindingLike", obj).roleRef
            if reference.kind == kinds.ROLE.kind:
                wanted.append((kinds.ROLE, namespace, reference.name))
            else:
                wanted.append((kinds.CLUSTER_ROLE, "", reference.name))
        return [self._by_name[key] for key in wanted if key in self._by_name]
