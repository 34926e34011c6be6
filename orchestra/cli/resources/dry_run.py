"""Lets a server-side dry run of several manifests count on the objects that its earlier steps would create.

The master stores nothing of a dry run, so it would refuse a pod whose namespace or PriorityClass is in the
same file. `apply`, `create` and `diff` therefore send such objects along with the ones that need them.
"""

from typing import TYPE_CHECKING, cast

from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, Kind, kind_of

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RoleBindingLike
    from orchestra.pb import core

_ROLES = (kinds.ROLE, kinds.CLUSTER_ROLE)
_LOOKED_UP = (kinds.NAMESPACE, kinds.SERVICE_ACCOUNT, kinds.PRIORITY_CLASS, kinds.RUNTIME_CLASS, *_ROLES)
# The master refuses a request with a planned object of more than 16 KiB, even if it does not need the object.
_SENT_BYTES_MAX = 16_000


class PlannedObjects:
    """The results of the dry runs so far, of the kinds that admission looks up by name."""

    def __init__(self) -> None:
        self._by_name: dict[tuple[Kind, str, str], ApiObject] = {}

    def add(self, result: ApiObject) -> None:
        """Remembers what the master has answered to a dry run, unless the object exists already."""
        kind = kind_of(result)
        if kind in _LOOKED_UP and not result.metadata.resourceVersion:
            # The master limits the size of planned objects, and these two fields can be long.
            short = copy_of(result)
            short.metadata.ClearField("annotations")
            short.metadata.ClearField("managedFields")
            if short.ByteSize() <= _SENT_BYTES_MAX:
                self._by_name[kind, result.metadata.namespace, result.metadata.name] = short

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
