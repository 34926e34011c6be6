"""Refuses the names under `orchestra.dev/` that would have no effect (see `objects/own_names`)."""

from collections.abc import Iterable
from typing import Final

from orchestra.apiserver.admission.contract import CREATE, UPDATE, Request
from orchestra.apiserver.admission.lookups import LookupCache, LookupPlugin
from orchestra.base.errors import Violation, invalid
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.own_names import RESTORER
from orchestra.objects.own_names.usages import Usage, usages_in

_REPORTED_MAX: Final = 10


class OwnNames(LookupPlugin[ApiObject]):
    """Checks the names that a client adds.

    What is stored stays valid, with a warning: in an update, a rollback and a restore, and in the objects
    that a controller makes from it.
    """

    operations = (CREATE, UPDATE)

    def __init__(self, lookups: LookupCache, registry: Registry) -> None:
        super().__init__(lookups)
        self._registry = registry

    async def admit(self, request: Request[ApiObject]) -> None:
        # Orchestra's own controllers have no field manager.
        if not request.write_options.manager:
            return
        usages = usages_in(request.obj)
        if not usages:
            return
        from orchestra.objects.own_names.problems import problems_in

        problems = await request.run_pure_step(lambda: dict(problems_in(request.obj, usages)))
        if not problems:
            return
        new = await self._not_stored(request, problems)
        reported = (new or list(problems))[:_REPORTED_MAX]
        violations = [Violation(f"{each.path}[{each.key}]", problems[each]) for each in reported]
        if new:
            raise invalid(request.kind.kind, request.name, violations)
        for each in violations:
            request.warn_if_stored(str(each))

    async def _not_stored(self, request: Request[ApiObject], usages: Iterable[Usage]) -> list[Usage]:
        """Returns the usages that come from no stored object."""
        if request.write_options.manager == RESTORER:
            return []
        stored = set() if request.old is None else set(map(_placed, usages_in(request.old)))
        new = [each for each in usages if _placed(each) not in stored]
        if new:
            stored = set(map(_placed, await self._in_revisions(request)))
            inherited = {(each.key, each.value) for each in await self._in_owner(request)}
            new = [
                each
                for each in new
                if _placed(each) not in stored and (each.key, each.value) not in inherited
            ]
        return new

    async def _in_owner(self, request: Request[ApiObject]) -> list[Usage]:
        """Returns the usages in the object's controller, such as an operator's custom resource."""
        for reference in request.obj.metadata.ownerReferences:
            kind = self._registry.in_group(reference.apiVersion.rpartition("/")[0], reference.kind)
            if reference.controller and kind is not None:
                namespace = request.namespace if kind.namespaced else ""
                owner = await self._lookups.get_uncached(kind, reference.name, namespace)
                if owner is not None and owner.metadata.uid == reference.uid:
                    return usages_in(owner)
        return []

    async def _in_revisions(self, request: Request[ApiObject]) -> list[Usage]:
        """Returns the usages in the revisions to which a workload can be rolled back."""
        from orchestra.objects.workloads.controller_revisions import owned_revisions, template_in
        from orchestra.objects.workloads.revisions import owned_replica_sets

        # Each revision in turn is put into this copy.
        workload = None if request.old is None else copy_of(request.old)
        found = []
        if isinstance(workload, kinds.DEPLOYMENT.message):
            sets = await self._lookups.list_uncached(kinds.REPLICA_SET, request.namespace)
            for each in owned_replica_sets(workload, sets):
                workload.metadata.annotations.update(each.metadata.annotations)
                workload.spec.template.CopyFrom(each.spec.template)
                found += usages_in(workload)
        elif isinstance(workload, kinds.STATEFUL_SET.message | kinds.DAEMON_SET.message):
            revisions = await self._lookups.list_uncached(kinds.CONTROLLER_REVISION, request.namespace)
            for template in filter(None, map(template_in, owned_revisions(workload, revisions))):
                workload.spec.template.CopyFrom(template)
                found += usages_in(workload)
        return found


def _placed(usage: Usage) -> Usage:
    """Returns a usage without its path, whose indexes may change."""
    return usage._replace(path="")
