"""The admission plugin that refuses a protection which a node of a half-upgraded cluster would ignore."""

from orchestra.objects.findings.finding import abbreviate_names
from orchestra.objects.generic.protections import gained_protections, ignoring_nodes, may_have_protection
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.store.objects.admission.contract import CREATE, UPDATE, Operation, Plugin, Request
from orchestra.store.objects.admission.lookups import LookupCache, NodeSummary


class EnforceableProtections(Plugin[ApiObject]):
    operations = (CREATE, UPDATE)

    def __init__(self, lookups: LookupCache) -> None:
        self._ignoring = NodeSummary(lookups, ignoring_nodes)

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        return may_have_protection(kind) and super().wants(kind, operation, subresource)

    async def admit(self, request: Request[ApiObject]) -> None:
        # The writes of Orchestra's controllers have no manager. They only pass on what is stored already.
        gained = gained_protections(request.obj, request.old) if request.write_options.manager else ()
        ignoring = await self._ignoring.read() if gained else {}
        for each in gained:
            if names := ignoring.get(each):
                raise request.forbidden(
                    f"{each.name} is not enforced on {abbreviate_names(names)}, where Orchestra is older "
                    f"than {each.since[0]}.{each.since[1]}.0: run `orchestra fleet upgrade` first"
                )
