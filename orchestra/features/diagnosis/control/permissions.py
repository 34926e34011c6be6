"""Checks the RBAC permissions of the current caller of the Insight service.

Insight reads the leader's informers directly, so it must itself leave out what the caller may not list.
"""

from typing import Final

from orchestra.objects.kinds import INGRESS, SERVICE, Kind
from orchestra.objects.network.gateways import GROUP as GATEWAYS
from orchestra.objects.problems.problem import Right
from orchestra.security.access.calls import CALLER
from orchestra.security.auth.model import ORCHESTRA_API_GROUP, Attributes

# The permission to list the masters. In RBAC rules, their resource is called "members".
MEMBERS: Final = Attributes("list", ORCHESTRA_API_GROUP, "members")
MEMBERS_RIGHT: Final = Right(MEMBERS.group, MEMBERS.resource)
# The API group and the resource of each kind that the check of routes examines.
ROUTE_RESOURCES: Final = {
    **{kind.kind: (kind.group, kind.plural) for kind in (SERVICE, INGRESS)},
    **{
        kind: (GATEWAYS, f"{kind.lower()}s")
        for kind in ("Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute")
    },
}


def right_to_list(kind: Kind, namespace: str = "") -> Right:
    return Right(kind.group, kind.plural, namespace if kind.namespaced else "")


def listing(kind: Kind, namespace: str = "") -> Attributes:
    return Attributes("list", kind.group, kind.plural, namespace if kind.namespaced else "")


class CallerPermissions:
    """Checks permissions for one call, and caches each answer.

    With `is_stream`, the master ends the call if the caller loses a permission that was granted here.
    """

    def __init__(self, *, is_stream: bool = False) -> None:
        self._is_stream = is_stream
        self._caller = CALLER.get()
        self._answers: dict[Attributes, bool] = {}

    async def has(self, attributes: Attributes) -> bool:
        if (answer := self._answers.get(attributes)) is None:
            answer = self._answers[attributes] = await self._caller.may(attributes)
            if answer and self._is_stream:
                # `may` only answers the question. `require` also reports the access to the audit log, and
                # makes the master end the stream if the caller later loses the permission.
                await self._caller.require(attributes)
        return answer

    async def may_list(self, kind: Kind, namespace: str = "") -> bool:
        return await self.has(listing(kind, namespace))

    @property
    def hidden(self) -> list[str]:
        """The resources for which every check was denied. Insight tells the caller that it left them out."""
        granted = {attributes.resource for attributes, answer in self._answers.items() if answer}
        return sorted({attributes.resource for attributes in self._answers} - granted)
