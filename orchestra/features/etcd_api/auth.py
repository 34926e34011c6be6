"""etcd's Auth service. A client logs in as a user of the cluster, with its bearer token as the password.

The cluster's users and RBAC roles replace etcd's own. So apart from the login, the service behaves like an
etcd without any users or roles. Adding one is refused with NOT_CAPABLE, etcd's error for an unsupported
feature.
"""

from orchestra.base.errors import Unauthorized
from orchestra.features.etcd_api.errors import (
    AUTH_FAILED,
    AUTH_NOT_ENABLED,
    NOT_CAPABLE,
    PERMISSION_NOT_GIVEN,
    ROLE_EMPTY,
    ROLE_NOT_FOUND,
    ROOT_USER_NOT_EXIST,
    USER_EMPTY,
    USER_NOT_FOUND,
    EtcdError,
)
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.pb import etcd_auth_pb2 as pb
from orchestra.pb.trust_v1_pb2 import MOVING
from orchestra.security.access.calls import CALLER_ADDRESS
from orchestra.security.access.filters.gate import Gate


class AuthService:
    """Implements the Auth service. Its methods raise EtcdError.

    `gate` is None if the server has no access control.
    """

    def __init__(self, headers: HeaderFactory, gate: Gate | None = None) -> None:
        self._gate = gate
        self._headers = headers

    @property
    def _is_enabled(self) -> bool:
        """Whether the cluster is secure, which means that it requires its callers to authenticate."""
        return self._gate is not None and self._gate.keys.is_secure

    async def enable(self, request: pb.AuthEnableRequest) -> pb.AuthEnableResponse:
        # etcd also refuses to enable authentication while it has no user named root.
        raise EtcdError(ROOT_USER_NOT_EXIST)

    async def disable(self, request: pb.AuthDisableRequest) -> pb.AuthDisableResponse:
        if self._is_enabled:
            raise EtcdError(NOT_CAPABLE)
        return pb.AuthDisableResponse(header=self._headers.at_current_revision())

    async def status(self, request: pb.AuthStatusRequest) -> pb.AuthStatusResponse:
        # `authRevision` counts the changes to etcd's users and roles. There are none here, so it is constant.
        return pb.AuthStatusResponse(
            header=self._headers.at_current_revision(), enabled=self._is_enabled, authRevision=1
        )

    async def authenticate(self, request: pb.AuthenticateRequest) -> pb.AuthenticateResponse:
        # MOVING is the first stage in which the cluster accepts tokens, though it does not require them yet.
        if self._gate is None or self._gate.keys.trust.stage < MOVING:
            raise EtcdError(AUTH_NOT_ENABLED)
        try:
            # With no audiences given, the token must be for the cluster's API.
            user = (await self._gate.review_token(request.password, audiences=())).user
        except Unauthorized as error:
            self._gate.log_refusal("Authenticate", CALLER_ADDRESS.get(), error)
            raise EtcdError(AUTH_FAILED) from None
        # etcdctl splits --user at the first colon, so it cannot send "system:serviceaccount:NAMESPACE:NAME".
        # The part after the last colon is therefore accepted too.
        if request.name not in (user.name, user.name.rpartition(":")[2]):
            raise EtcdError(AUTH_FAILED)
        return pb.AuthenticateResponse(header=self._headers.at_current_revision(), token=request.password)

    async def user_add(self, request: pb.AuthUserAddRequest) -> pb.AuthUserAddResponse:
        raise EtcdError(NOT_CAPABLE if request.name else USER_EMPTY)

    async def user_list(self, request: pb.AuthUserListRequest) -> pb.AuthUserListResponse:
        return pb.AuthUserListResponse(header=self._headers.at_current_revision())

    async def unknown_user(self, request: object) -> None:
        """Handles all requests about an existing etcd user. No such user exists."""
        raise EtcdError(USER_NOT_FOUND)

    async def role_add(self, request: pb.AuthRoleAddRequest) -> pb.AuthRoleAddResponse:
        raise EtcdError(NOT_CAPABLE if request.name else ROLE_EMPTY)

    async def role_list(self, request: pb.AuthRoleListRequest) -> pb.AuthRoleListResponse:
        return pb.AuthRoleListResponse(header=self._headers.at_current_revision())

    async def role_grant(
        self, request: pb.AuthRoleGrantPermissionRequest
    ) -> pb.AuthRoleGrantPermissionResponse:
        raise EtcdError(ROLE_NOT_FOUND if request.HasField("perm") else PERMISSION_NOT_GIVEN)

    async def unknown_role(self, request: object) -> None:
        """Handles all requests about an existing etcd role. No such role exists."""
        raise EtcdError(ROLE_NOT_FOUND)
