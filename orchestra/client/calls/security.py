"""The methods of `Client` for authentication, authorization, and the cluster's CA and encryption keys.

An open cluster has neither TLS nor authentication, and a secure cluster has both. The cluster's keyring has
the CAs' private keys and the keys for tokens and Secrets.
"""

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
    """A base class of Client.

    The gRPC methods that it calls are documented in access_v1.proto and identity_v1.proto. Most of them raise
    NotSupported if the cluster is open.
    """

    _connection: Connection

    async def _call_method(
        self, name: str, request: Any, *, write: bool = False, timeout: float | None = None
    ) -> Any:
        """Calls a unary method, such as "Reviews/WhoAmI".

        `write` means that the call must not be retried if the server may already have executed it.
        """
        service, _, method = name.partition("/")

        def choose(endpoint: Endpoint) -> Any:
            """Returns the gRPC method at one master. Each call of it sends the client's credentials."""
            return getattr(stub(endpoint.channel, _SERVICES[service], endpoint.metadata), method)

        return await self._connection.unary(choose, request, write=write, timeout=timeout)

    async def whoami(self) -> pb.UserInfo:
        """Returns the user that this client is authenticated as, and its groups."""
        answer: pb.UserInfo = await self._call_method("Reviews/WhoAmI", pb.WhoAmIRequest())
        return answer

    async def create_session(self, ttl_seconds: int = 0) -> pb.CreateSessionResponse:
        """Returns a code with which a browser signs in to the dashboard as this user.

        ttl_seconds: the session's lifetime. 0 means 12 hours.
        """
        request = pb.CreateSessionRequest(ttl_seconds=ttl_seconds)
        answer: pb.CreateSessionResponse = await self._call_method(
            "Reviews/CreateSession", request, write=True
        )
        return answer

    async def end_session(self, id_: str, *, timeout: float | None = None) -> None:
        """Ends one of this user's dashboard sessions. It is no error if the session has already ended."""
        await self._call_method("Reviews/EndSession", pb.EndSessionRequest(id=id_), timeout=timeout)

    async def can_i(
        self, verb: str, resource: str, namespace: str = "", name: str = "", *, subresource: str = ""
    ) -> bool:
        """Whether this client may use `verb` on a resource: `pods`, `deployments.apps` or a URL path."""
        request = _action(verb, resource, namespace, name, subresource)
        return bool((await self._call_method("Reviews/CanI", request)).allowed)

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
        """Like `can_i`, but for another user, who is in exactly these groups.

        local: makes it a LocalSubjectAccessReview, for which the caller needs a permission only in
        `namespace`.
        """
        request = pb.ReviewAccessRequest(
            user=pb.UserInfo(name=user, groups=groups),
            action=_action(verb, resource, namespace, name, subresource),
            local=local,
        )
        return bool((await self._call_method("Reviews/ReviewAccess", request)).allowed)

    async def rules(self, namespace: str = "") -> list[pb.RulesResponse.Rule]:
        """Returns the RBAC rules that apply to this client."""
        return list((await self._call_method("Reviews/Rules", pb.RulesRequest(namespace=namespace))).rules)

    async def review_token(self, token: str, audience: str = "") -> pb.UserInfo:
        """Returns the user that a token authenticates. Raises: Unauthorized."""
        answer: pb.UserInfo = await self._call_method(
            "Reviews/ReviewToken", pb.ReviewTokenRequest(token=token, audience=audience)
        )
        return answer

    async def authorities(self) -> bytes:
        """Returns the cluster's CA certificates, as PEM."""
        return bytes((await self._call_method("Reviews/Authorities", pb.AuthoritiesRequest())).authorities)

    async def create_token(
        self,
        namespace: str,
        service_account: str,
        *,
        seconds: int = 0,
        audiences: Sequence[str] = (),
        pod: str = "",
    ) -> str:
        """Returns a new token of a ServiceAccount, which by default is valid for an hour.

        pod: binds the token to this pod, so that it becomes invalid when the pod is deleted.
        """
        request = identity.TokenRequest(
            namespace=namespace,
            service_account=service_account,
            audiences=audiences,
            expiration_seconds=seconds,
            pod=pod,
        )
        return str((await self._call_method("Identity/CreateToken", request)).token)

    async def create_join_token(
        self, *, master: bool = False, ttl_seconds: int = 86400, uses: int = 0, description: str = ""
    ) -> pb.CreateJoinTokenResponse:
        """Creates a token with which a new node joins the cluster.

        The response has the "join string" to give to that node: one text with the token, the CA's public key
        and the masters' addresses.

        master: makes it a token for a new master instead.
        ttl_seconds, uses: how long and how often it can be used; 0 for no limit.
        """
        request = pb.CreateJoinTokenRequest(
            master=master, ttl_seconds=ttl_seconds, uses=uses, description=description
        )
        answer: pb.CreateJoinTokenResponse = await self._call_method(
            "Access/CreateJoinToken", request, write=True
        )
        return answer

    async def create_user(
        self, name: str, groups: Sequence[str] = (), *, ttl_seconds: int = 0, public_key: bytes = b""
    ) -> pb.CreateUserResponse:
        """Creates a user, and returns its token. Raises: AlreadyExists.

        ttl_seconds: the lifetime of its credentials; 0 for no limit.
        public_key: the user's P-256 key, as a compressed point. If set, the user also gets a certificate.
        """
        request = pb.CreateUserRequest(
            name=name, groups=groups, ttl_seconds=ttl_seconds, public_key=public_key
        )
        answer: pb.CreateUserResponse = await self._call_method("Access/CreateUser", request, write=True)
        return answer

    async def list_credentials(self, *, with_provider_users: bool = False) -> list[trust.Credential]:
        """Returns the join tokens, users and nodes, without their secrets.

        with_provider_users: adds a record for each user of an OpenID Connect provider that has been seen.
        """
        request = pb.ListCredentialsRequest(with_provider_users=with_provider_users)
        return list((await self._call_method("Access/ListCredentials", request)).items)

    async def revoke(
        self, holder: Literal["token", "user", "node", "master"], name: str
    ) -> list[trust.Credential]:
        """Revokes and returns the credentials of a join token, user, node or master. Raises: NotFound."""
        request = pb.RevokeRequest()
        setattr(request, holder, name)
        return list((await self._call_method("Access/Revoke", request, write=True)).items)

    async def revoke_access(
        self, holder: Literal["token", "user", "node", "master"], name: str, *, force: bool = False
    ) -> pb.Revocation:
        """Like `revoke`, but reports all that has ended, and where the revocation is not in effect yet.

        force: refuses a user of an OpenID Connect provider even if the cluster has not seen that name.
        Raises: NotFound.
        """
        request = pb.RevokeRequest(force=force)
        setattr(request, holder, name)
        answer: pb.Revocation = await self._call_method("Access/RevokeAccess", request, write=True)
        return answer

    async def admit_user(self, name: str) -> list[trust.Credential]:
        """Lets a revoked user of an OpenID Connect provider sign in again, and returns the user's records.

        Raises: NotFound, PreconditionFailed.
        """
        request = pb.AdmitUserRequest(name=name)
        return list((await self._call_method("Access/AdmitUser", request, write=True)).items)

    async def _status(self, method: str, request: Any, *, write: bool = False) -> pb.SecurityStatus:
        answer: pb.SecurityStatus = await self._call_method(f"Access/{method}", request, write=write)
        return answer

    async def security_status(self) -> pb.SecurityStatus:
        """Returns whether the cluster is secure, and the progress of a change of its CA or keys.

        The status names the masters that have not yet reported that they have saved the newest keys, and the
        nodes that lack the newest CA certificate.
        """
        return await self._status("Status", pb.SecurityStatusRequest())

    async def secure(self, *, close: bool = True, force: bool = False) -> pb.SecurityStatus:
        """Takes the next step from an open cluster to a secure one.

        The cluster passes through four stages: OPEN; PREPARING, in which the masters also accept TLS; MOVING,
        in which nodes get certificates, but callers without credentials are still accepted; and SECURE.
        Repeat the call until the returned status shows the last stage that you want.

        close: whether to go on to SECURE, which refuses callers without credentials, or to stop at MOVING.
        force: enters SECURE even if some nodes have no certificate yet. Such a node is locked out until it
            joins the cluster again (see `create_join_token`).
        """
        return await self._status(
            "Secure", pb.SecureRequest(stage=trust.SECURE if close else trust.MOVING, force=force)
        )

    async def rotate_authority(self, *, finish: bool = False) -> pb.SecurityStatus:
        """Creates a new CA. With `finish`, it retires the earlier CAs instead."""
        return await self._status("RotateAuthority", pb.RotateAuthorityRequest(finish=finish), write=True)

    async def rotate_secret_key(self) -> pb.SecurityStatus:
        """Creates a new key for the encryption of Secrets at rest."""
        return await self._status("RotateSecretKey", pb.RotateSecretKeyRequest(), write=True)

    async def encrypt(self, resources: Sequence[str]) -> pb.SecurityStatus:
        """Encrypts further resources at rest, like Secrets.

        Repeat the call until the status shows that all masters have the setting and all objects are
        encrypted.
        """
        return await self._status("Encrypt", pb.EncryptRequest(resources=resources))

    async def export_keyring(self) -> trust.Keyring:
        """Returns the cluster's keyring, which is needed to restore its backups."""
        answer: trust.Keyring = await self._call_method("Access/ExportKeyring", pb.ExportKeyringRequest())
        return answer

    async def join_master(self, name: str, public_key: bytes, *, timeout: float | None = None) -> trust.Trust:
        """Fetches the cluster's keys for a new master, for `orchestra master --join`.

        `name` and `public_key` are the new master's. The result has the CA certificates, and one copy of the
        keyring for each master, which only that master can decrypt.
        """
        answer: trust.Trust = await self._call_method(
            "Access/JoinMaster", identity.JoinRequest(name=name, public_key=public_key), timeout=timeout
        )
        return answer

    async def enable_sign_in(
        self, setting: trust.SignInSetting, client_secret: str = "", *, force: bool = False
    ) -> pb.SignInStatus:
        """Sets the cluster's OpenID Connect provider. `force` skips the check that it works."""
        request = pb.EnableSignInRequest(setting=setting, client_secret=client_secret, force=force)
        answer: pb.SignInStatus = await self._call_method("SignIn/Enable", request, write=True)
        return answer

    async def disable_sign_in(self) -> pb.SignInStatus:
        """Removes the provider that `enable_sign_in` has set."""
        answer: pb.SignInStatus = await self._call_method(
            "SignIn/Disable", pb.SignInStatusRequest(), write=True
        )
        return answer

    async def sign_in_status(self, *, checks: bool = True) -> pb.SignInStatus:
        """Returns one master's providers. With `checks`, the master contacts them and reports problems."""
        answer: pb.SignInStatus = await self._call_method(
            "SignIn/Status", pb.SignInStatusRequest(checks=checks)
        )
        return answer

    async def begin_login(self, redirect_uri: str = "", *, follows_attempts: bool = False) -> pb.LoginAttempt:
        """Begins the code flow with a loopback `redirect_uri`, or without one the device flow.

        With `follows_attempts`, `finish_login` may return a `next_attempt` for the browser instead of tokens.
        """
        request = pb.BeginLoginRequest(redirect_uri=redirect_uri, follows_attempts=follows_attempts)
        answer: pb.LoginAttempt = await self._call_method("SignIn/BeginLogin", request, write=True)
        return answer

    async def finish_login(
        self, attempt: pb.LoginAttempt, code: str = "", *, has_invalid_scope: bool = False
    ) -> pb.LoginTokens:
        """Returns the tokens of an attempt. They are empty while a device flow waits for its user.

        If the provider has redirected with the error invalid_scope, the result is a `next_attempt`.
        """
        request = pb.FinishLoginRequest(attempt=attempt, code=code, has_invalid_scope=has_invalid_scope)
        answer: pb.LoginTokens = await self._call_method("SignIn/FinishLogin", request, write=True)
        return answer

    async def refresh_login(self, refresh_token: str) -> pb.LoginTokens:
        """Returns new tokens. The given refresh token may be invalid afterwards."""
        request = pb.RefreshRequest(refresh_token=refresh_token)
        answer: pb.LoginTokens = await self._call_method("SignIn/Refresh", request, write=True)
        return answer

    async def logout(self, refresh_token: str) -> bool:
        """Revokes a refresh token. Returns False if the provider offers no way to do that."""
        request = pb.RefreshRequest(refresh_token=refresh_token)
        return bool((await self._call_method("SignIn/Logout", request, write=True)).is_revoked)
