"""The admission plugin that refuses a protection which a node of a half-upgraded cluster would ignore."""

from collections.abc import Sequence

from orchestra.apiserver.admission.contract import CREATE, UPDATE, Operation, Plugin, Request
from orchestra.apiserver.admission.lookups import LookupCache, NodeSummary
from orchestra.base.versions import OWN_RELEASE, release_of
from orchestra.objects import kinds
from orchestra.objects.generic.exposed import can_expose
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.pb import core


class EnforceableProtections(Plugin[ApiObject]):
    operations = (CREATE, UPDATE)

    def __init__(self, lookups: LookupCache) -> None:
        self._older_nodes = NodeSummary(lookups, _older)

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        may_protect = can_expose(kind) or kind in (kinds.NETWORK_POLICY, kinds.RUNTIME_CLASS)
        return may_protect and super().wants(kind, operation, subresource)

    async def admit(self, request: Request[ApiObject]) -> None:
        # The writes of Orchestra's controllers have no manager. They only pass on what is stored already.
        if not request.write_options.manager:
            return
        from orchestra.objects.generic.protections import gained_protections, ignoring_nodes
        from orchestra.objects.problems.problem import abbreviate_names

        for each in gained_protections(request.obj, request.old):
            if names := ignoring_nodes(each, await self._older_nodes.read()):
                raise request.forbidden(
                    f"{each.name} is not enforced on {abbreviate_names(names)}, where Orchestra is older "
                    f"than {each.since[0]}.{each.since[1]}.0: run `orchestra fleet upgrade` first"
                )


def _older(nodes: Sequence[core.Node]) -> list[core.Node]:
    return [node for node in nodes if release_of(node.status.nodeInfo.kubeletVersion) < OWN_RELEASE]
