"""The Reviews gRPC service: questions about users and their permissions, and sign-in to the dashboard.

It is the gRPC counterpart of Kubernetes' SelfSubjectReview, SubjectAccessReview, SelfSubjectRulesReview and
TokenReview. `protos/orchestra/pb/access_v1.proto` documents the calls.
"""

from typing import TYPE_CHECKING

from orchestra.aio.rpc.contract import Context
from orchestra.api.requests.paging import page_of
from orchestra.api.requests.reviews import caller_rules, reviewed_user
from orchestra.base.dashboard_libraries import dashboard_problem
from orchestra.base.errors import BadRequest
from orchestra.pb import access_v1_pb2 as pb
from orchestra.security.access.authn.browser_sessions import BrowserSessions
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import Attributes, User
from orchestra.security.auth.tokens import token_id

if TYPE_CHECKING:
    from orchestra.pb.identity_v1_pb2 import Certificate

# Parsed certificates are cached, so their size needs a limit.
_CERTIFICATES_BYTES_MAX = 8 << 10


class ReviewsService:
    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def WhoAmI(self, request: pb.WhoAmIRequest, context: Context) -> pb.UserInfo:
        user = CALLER.get().user
        return pb.UserInfo(name=user.name, groups=user.groups)

    async def CanI(self, request: pb.CanIRequest, context: Context) -> pb.CanIResponse:
        return await self._decision(CALLER.get().user, request)

    async def ReviewAccess(self, request: pb.ReviewAccessRequest, context: Context) -> pb.CanIResponse:
        # No implicit groups, such as system:authenticated, are added to those in the request.
        user = reviewed_user(request.user.name, request.user.groups)
        action = request.action
        if not action.verb or bool(action.resource) == bool(action.path):
            raise BadRequest("a review names a verb, and either a resource or a path")
        # `local` makes the request a LocalSubjectAccessReview.
        if request.local and (action.path or not action.namespace):
            raise BadRequest("a local review is about a resource in a namespace")
        return await self._decision(user, action)

    async def _decision(self, user: User, request: pb.CanIRequest) -> pb.CanIResponse:
        attributes = Attributes(
            request.verb,
            request.group,
            request.resource,
            request.namespace,
            request.name,
            request.subresource,
            path=request.path,
        )
        return pb.CanIResponse(allowed=await self._gate.allows(user, attributes))

    async def Rules(self, request: pb.RulesRequest, context: Context) -> pb.RulesResponse:
        response = pb.RulesResponse()
        for rule in await caller_rules(self._gate, request.namespace):
            response.rules.add(
                verbs=rule.verbs,
                groups=rule.apiGroups,
                resources=rule.resources,
                names=rule.resourceNames,
                paths=rule.nonResourceURLs,
            )
        rules, token = page_of(response.rules, request)
        return pb.RulesResponse(rules=rules, continue_token=token)

    async def ReviewToken(self, request: pb.ReviewTokenRequest, context: Context) -> pb.UserInfo:
        audiences = [request.audience] if request.audience else []
        user = (await self._gate.review_token(request.token, audiences)).user
        return pb.UserInfo(name=user.name, groups=user.groups)

    async def ReviewCertificate(self, request: pb.ReviewCertificateRequest, context: Context) -> pb.UserInfo:
        if len(request.certificate) + len(request.authority) > _CERTIFICATES_BYTES_MAX:
            raise BadRequest(f"the certificates of a review have at most {_CERTIFICATES_BYTES_MAX} bytes")
        user = (await self._gate.review_certificate(request.certificate, request.authority)).user
        return pb.UserInfo(name=user.name, groups=user.groups)

    async def Authorities(self, request: pb.AuthoritiesRequest, context: Context) -> "Certificate":
        """Returns the CA certificates that clients should trust.

        They are in the response's field `authorities`. Its field `certificate` stays empty.
        """
        await self._gate.credential_cache.wait_ready()
        return self._gate.keys.certificate()

    async def CreateSession(
        self, request: pb.CreateSessionRequest, context: Context
    ) -> pb.CreateSessionResponse:
        """Returns a one-time code with which a browser signs in to the dashboard as the caller.

        The response's `id` is the part of the code that is not secret. `EndSession` takes it.
        """
        code = await BrowserSessions(self._gate.credential_cache).create_code(
            CALLER.get(), request.ttl_seconds
        )
        return pb.CreateSessionResponse(id=token_id(code), code=code, dashboard_problem=dashboard_problem())

    async def EndSession(self, request: pb.EndSessionRequest, context: Context) -> pb.EndSessionResponse:
        """Ends a dashboard session. It does nothing if the session belongs to another user."""
        await BrowserSessions(self._gate.credential_cache).end(request.id, CALLER.get().user.name)
        return pb.EndSessionResponse()
