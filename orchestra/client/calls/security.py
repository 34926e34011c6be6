"""The client's calls about users, tokens, rights and the cluster's keys."""

from collections.abc import Sequence
from typing import Any, Literal

from orchestra.aio.rpc.services import stub
from orchestra.client.connection import Connection, Endpoint
from orchestra.pb import access_v1_pb2 as pb
from orchestra.pb import identity_v1_pb2 as identity
from orchestra.pb import trust_v1_pb2 as trust

_SERVICES = {**pb.DESCRIPTOR.services_by_name, **identity.DESCRIPTOR.services_by_name}


def _action(verb: str, resource: str, namespace: str, name: str, subresource: str) -> pb.CanIRequest:
    request = pb.CanIRequest(verb=verb, namespace=namespace, name=name, subresource=subresource)
    if resource.startswith("/"):
        request.path = resource
    else:
        request.resource, _, request.group = resource.partition(".")
    return request


class SecurityCalls:
    """Base class of Client.

    access_v1.proto describes each call. An open cluster raises NotSupported for most.
    """

    _connection: Connection

    async def _ask(
        self, name: str, request: Any, *, write: bool = False, timeout: float | None = None
    ) -> Any:
        service, _, method = name.partition("/")

        def choose(endpoint: Endpoint) -> Any:
            return getattr(stub(endpoint.channel, _SERVICES[service], endpoint.metadata), method)

        return await self._connection.unary(choose, request, write=write, timeout=timeout)

    async def whoami(self) -> pb.UserInfo:
        """The user that this client is, and its groups."""
        answer: pb.UserInfo = await self._ask("Reviews/WhoAmI", pb.WhoAmIRequest())
        return answer

    async def create_session(self, ttl_seconds: int = 0) -> pb.CreateSessionResponse:
        """Returns a code with which a browser signs in to the dashboard as this user. 0 means 12 hours."""
        request = pb.CreateSessionRequest(ttl_seconds=ttl_seconds)
        answer: pb.CreateSessionResponse = await self._ask("Reviews/CreateSession", request, write=True)
        return answer

    async def end_session(self, id_: str, *, timeout: float | None = None) -> None:
        """Ends one of this user's sessions in the dashboard, if it still has it."""
        await self._ask("Reviews/EndSession", pb.EndSessionRequest(id=id_), timeout=timeout)

    async def can_i(
        self, verb: str, resource: str, namespace: str = "", name: str = "", *, subresource: str = ""
    ) -> bool:
        """Whether this client may do that. resource: `pods`, `deployments.apps`, or a path."""
        request = _action(verb, resource, namespace, name, subresource)
        return bool((await self._ask("Reviews/CanI", request)).allowed)

    async def review_access(
        self,
        user: str,
        verb: str,
        resource: str,
        namespace: str = "",
        name: str = "",
        *,
        groups: Sequence[str] = (),
        subresource: str = "",
        local: bool = False,
    ) -> bool:
        """`can_i` for another user with just these groups. local: ask with the namespace's rights only."""
        request = pb.ReviewAccessRequest(
            user=pb.UserInfo(name=user, groups=groups),
            action=_action(verb, resource, namespace, name, subresource),
            local=local,
        )
        return bool((await self._ask("Reviews/ReviewAccess", request)).allowed)

    async def rules(self, namespace: str = "") -> list[pb.RulesResponse.Rule]:
        """What this client's roles allow."""
        return list((await self._ask("Reviews/Rules", pb.RulesRequest(namespace=namespace))).rules)

    async def review_token(self, token: str, audience: str = "") -> pb.UserInfo:
        """Whose token it is. Raises: Unauthorized."""
        answer: pb.UserInfo = await self._ask(
            "Reviews/ReviewToken", pb.ReviewTokenRequest(token=token, audience=audience)
        )
        return answer

    async def authorities(self) -> bytes:
        """The certificates to trust, as PEM."""
        return bytes((await self._ask("Reviews/Authorities", pb.AuthoritiesRequest())).authorities)

    async def create_token(
        self,
        namespace: str,
        service_account: str,
        *,
        seconds: int = 0,
        audiences: Sequence[str] = (),
        pod: str = "",
    ) -> str:
        """A ServiceAccount's token, for an hour by default. pod: it ends with this one."""
        request = identity.TokenRequest(
            namespace=namespace,
            service_account=service_account,
            audiences=audiences,
            expiration_seconds=seconds,
            pod=pod,
        )
        return str((await self._ask("Identity/CreateToken", request)).token)

    async def create_join_token(
        self, *, master: bool = False, ttl_seconds: int = 86400, uses: int = 0, description: str = ""
    ) -> pb.CreateJoinTokenResponse:
        """A join string. ttl_seconds, uses: 0 for no limit."""
        request = pb.CreateJoinTokenRequest(
            master=master, ttl_seconds=ttl_seconds, uses=uses, description=description
        )
        answer: pb.CreateJoinTokenResponse = await self._ask("Access/CreateJoinToken", request, write=True)
        return answer

    async def create_user(
        self, name: str, groups: Sequence[str] = (), *, ttl_seconds: int = 0, public_key: bytes = b""
    ) -> pb.CreateUserResponse:
        """A user's token and, given a key, its certificate. Raises: AlreadyExists."""
        request = pb.CreateUserRequest(
            name=name, groups=groups, ttl_seconds=ttl_seconds, public_key=public_key
        )
        answer: pb.CreateUserResponse = await self._ask("Access/CreateUser", request, write=True)
        return answer

    async def list_credentials(self) -> list[trust.Credential]:
        """Join tokens, users and nodes, without their secrets."""
        return list((await self._ask("Access/ListCredentials", pb.ListCredentialsRequest())).items)

    async def revoke(
        self, holder: Literal["token", "user", "node", "master"], name: str
    ) -> list[trust.Credential]:
        """Shuts the holder out. Returns what was removed. Raises: NotFound."""
        return list(
            (await self._ask("Access/Revoke", pb.RevokeRequest(**{str(holder): name}), write=True)).items
        )

    async def _status(self, method: str, request: Any, *, write: bool = False) -> pb.SecurityStatus:
        answer: pb.SecurityStatus = await self._ask(f"Access/{method}", request, write=write)
        return answer

    async def security_status(self) -> pb.SecurityStatus:
        """Whether the cluster is secure, and who lacks the newest keys."""
        return await self._status("Status", pb.SecurityStatusRequest())

    async def secure(self, *, close: bool = True, force: bool = False) -> pb.SecurityStatus:
        """One step towards a secure cluster. close=False: all but the last one."""
        return await self._status(
            "Secure", pb.SecureRequest(stage=trust.SECURE if close else trust.MOVING, force=force)
        )

    async def rotate_authority(self, *, finish: bool = False) -> pb.SecurityStatus:
        """Makes a new authority; with `finish`, retires the earlier ones."""
        return await self._status("RotateAuthority", pb.RotateAuthorityRequest(finish=finish), write=True)

    async def rotate_secret_key(self) -> pb.SecurityStatus:
        """Makes a new key for Secrets."""
        return await self._status("RotateSecretKey", pb.RotateSecretKeyRequest(), write=True)

    async def encrypt(self, resources: Sequence[str]) -> pb.SecurityStatus:
        """Has further resources encrypted like Secrets. Call it until no master and no object is behind."""
        return await self._status("Encrypt", pb.EncryptRequest(resources=resources))

    async def export_keyring(self) -> trust.Keyring:
        """The keys that open the cluster's backups."""
        answer: trust.Keyring = await self._ask("Access/ExportKeyring", pb.ExportKeyringRequest())
        return answer

    async def join_master(self, name: str, public_key: bytes, *, timeout: float | None = None) -> trust.Trust:
        """For `orchestra master --join`."""
        answer: trust.Trust = await self._ask(
            "Access/JoinMaster", identity.JoinRequest(name=name, public_key=public_key), timeout=timeout
        )
        return answer
