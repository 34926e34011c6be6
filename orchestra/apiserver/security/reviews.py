"""The Reviews service: tells callers who they are and what they may do."""

from typing import Any

from orchestra.access.calls import CALLER
from orchestra.access.gate import Gate
from orchestra.aio.rpc.contract import Context
from orchestra.auth.model import Attributes
from orchestra.pb import access_v1_pb2 as pb


class ReviewsService:
    """Any master answers."""

    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def WhoAmI(self, request: pb.WhoAmIRequest, context: Context) -> pb.UserInfo:
        user = CALLER.get().user
        return pb.UserInfo(name=user.name, groups=user.groups)

    async def CanI(self, request: pb.CanIRequest, context: Context) -> pb.CanIResponse:
        asked = Attributes(
            request.verb,
            request.group,
            request.resource,
            request.namespace,
            request.name,
            request.subresource,
            path=request.path,
        )
        return pb.CanIResponse(allowed=await self._gate.allows(CALLER.get().user, asked))

    async def Rules(self, request: pb.RulesRequest, context: Context) -> pb.RulesResponse:
        policy, response = self._gate.policy, pb.RulesResponse()
        policy.cache_roles()
        await policy.catch_up()
        for rule in policy.rules_of(CALLER.get().user, request.namespace):
            response.rules.add(
                verbs=rule.verbs,
                groups=rule.apiGroups,
                resources=rule.resources,
                names=rule.resourceNames,
                paths=rule.nonResourceURLs,
            )
        return response

    async def ReviewToken(self, request: pb.ReviewTokenRequest, context: Context) -> pb.UserInfo:
        user = await self._gate.review(request.token, request.audience)
        return pb.UserInfo(name=user.name, groups=user.groups)

    async def Authorities(self, request: pb.AuthoritiesRequest, context: Context) -> Any:
        await self._gate.records.ready()
        return self._gate.keys.certificate()
