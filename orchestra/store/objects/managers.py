"""The chain's step that records who manages which field. `orchestra.objects.ownership` decides that."""

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import Kind
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership import packing, recording
from orchestra.objects.ownership.scopes import Scope
from orchestra.store.objects.options import WriteOptions
from orchestra.store.objects.writes.operations import Create, Update, Write

_RECORDED = (Create, Update)


class Managers:
    """Tells the rules of ownership in which form and at what time a write is made."""

    def __init__(self, kinds: Registry, clock: Clock) -> None:
        self._kinds = kinds
        self._clock = clock

    def record(self, request: Write) -> None:
        """Sets `request.managers` by its object, which has its defaults and nothing yet of admission.

        An apply brings its managers along. Deletes, bindings and allocations leave them as they are.
        """
        how = request.how
        if how.keeps_managers:
            request.managers = packing.pack_of(request.old.metadata)
        elif request.managers is None and isinstance(request, _RECORDED):
            if request.subresource == "status" and not how.manager:
                request.managers = recording.pack_kept_by_own_status(request.old)
                if request.managers is not None:
                    return
            scope = self.scope(request.kind, request.subresource, how)
            request.managers = recording.pack_after(scope, request.obj, request.old)

    def scope(self, kind: Kind, subresource: str, how: WriteOptions) -> Scope:
        """The scope of a write that is made now."""
        return Scope(
            how.manager,
            how.view or self.form(kind, kind.api_version) or Resource(kind),
            subresource,
            self._clock.wall_ns() // NS_PER_SECOND,
            lambda api_version: self.form(kind, api_version),
            writes_metadata=how.strict or subresource in ("", "scale"),
        )

    def form(self, kind: Kind, api_version: str) -> Resource | None:
        """The form of a kind in one version; None if it has none. That of a custom kind may not be served."""
        if (defined := self._kinds.definition(kind)) is not None:
            return defined.versions.get(api_version)
        group, _, version = api_version.rpartition("/")
        found = self._kinds.find(group, version, kind.plural)
        return found if found is not None and found.stored is kind else None
