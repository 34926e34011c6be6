"""Authentication: finds the user behind a certificate, a token or a local connection.

A signature proves nothing by itself. Each call looks its caller up in the masters' records, so a revoked
credential stops working at once, and no certificate needs to expire.
"""

import hmac
import os
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final, NamedTuple

from orchestra.aio.rpc.contract import Context
from orchestra.base.errors import BadRequest, Unauthorized, Unavailable
from orchestra.base.local_sockets import is_local
from orchestra.objects.kinds import POD, SECRET, SERVICE_ACCOUNT
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.keys import MasterKeys, authority_id
from orchestra.security.access.local_callers import LocalCallers
from orchestra.security.access.policy import Policy
from orchestra.security.access.records import Records
from orchestra.security.auth import machines, model
from orchestra.security.auth.model import AUTHENTICATED, SUPERUSERS, UNSECURED, User
from orchestra.security.auth.tokens import token_hash, token_id
from orchestra.security.pki.certificates import subject_of
from orchestra.security.pki.web_tokens import AUDIENCE, verify

_TOKENS_CACHED: Final = 2048
_NEW_TOKEN: Final = "get a new join string with `orchestra token create`"
_HOW: Final = (
    "on a master, run `orchestra token create` for a machine's --join, or `orchestra user create NAME` for a "
    "person's context"
)
_NO_TLS: Final = f"this cluster takes calls only over TLS and with credentials: {_HOW}"
_NO_CREDENTIALS: Final = f"the call has no credentials: {_HOW}"
_NOT_THE_OWNER: Final = (
    f"only root and the master's own user, outside of pods, may call without credentials: {_HOW}"
)
_ROOT_UNSEEN: Final = " (this master is not root, so it cannot tell root from root's pods and agents)"


class Identity(NamedTuple):
    """An authenticated user, and the credential that proved who it is."""

    user: User
    # The id of the stored credential, or "" if there is none.
    credential: str = ""
    # The Unix time at which the credential expires, or 0 if it never does.
    expires_seconds: int = 0


class UnknownCredential(Unauthorized):
    """The caches do not have it. They may be behind."""


class RetiredToken(Unauthorized):
    """A ServiceAccount's token from before the authority was replaced. Its pod has a newer one."""


class Authenticator:
    """Until `attach` it knows only masters and local callers: the peer port opens before the store."""

    def __init__(self, keys: MasterKeys, *, trusts_local: bool) -> None:
        self._keys = keys
        self._verify = lru_cache(_TOKENS_CACHED)(lambda token: verify(token, keys.keyring.token_keys))
        self._local = LocalCallers() if trusts_local else None
        self._attached: tuple[Records, Policy] | None = None

    def attach(self, records: Records, policy: Policy) -> None:
        """The store is open."""
        self._attached = records, policy

    @property
    def caches(self) -> tuple[Records, Policy]:
        """The caches of credentials and of roles. Raises: Unavailable before `attach`."""
        if self._attached is None:
            raise Unavailable("this master is starting: call again", retry_after_ms=100, not_done=True)
        return self._attached

    async def identify(self, context: Context, token: str) -> Identity:
        """The caller, whether or not its credential has expired. Raises: Unauthorized, Unavailable."""
        origin, certificate = context.origin(), context.peer_certificate()
        if not self._keys.is_secure and not (origin.has_tls and (token or certificate)):
            return Identity(UNSECURED)
        try:
            nearby = origin.socket is not None and is_local(origin.socket)
            if not origin.has_tls and not nearby:
                raise Unauthorized(_NO_TLS)
            if token:
                return self.of_token(token)
            if certificate and origin.authority:
                return self._of_certificate(certificate, origin.authority)
            if not nearby or self._local is None:
                raise Unauthorized(_NO_CREDENTIALS)
            user = await self._local.user_of(origin)
        except OSError as error:
            raise Unavailable(f"cannot tell where the call comes from: {error}", not_done=True) from error
        if user is None:
            raise Unauthorized(_NOT_THE_OWNER + _ROOT_UNSEEN * bool(os.geteuid()))
        return Identity(user)

    async def is_local(self, context: Context) -> bool:
        """Whether the peer rule would let this caller in."""
        origin = context.origin()
        return bool(
            self._local and origin.socket and is_local(origin.socket) and await self._local.user_of(origin)
        )

    def check_expiry(self, identity: Identity) -> None:
        """Raises Unauthorized if an identity's credential has expired, and says how to get a new one."""
        if not 0 < identity.expires_seconds <= self.caches[0].now_seconds():
            return
        when = f"{datetime.fromtimestamp(identity.expires_seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"
        name = identity.user.name
        if AUTHENTICATED not in identity.user.groups:
            raise Unauthorized(f"the join token {identity.credential} expired at {when}: {_NEW_TOKEN}")
        command = f"user create {name}" if identity.credential else f"create token {name.rpartition(':')[2]}"
        raise Unauthorized(
            f'the credentials of "{name}" expired at {when}: get new ones with `orchestra {command}`'
        )

    def of_token(self, token: str, audience: str = "") -> Identity:
        """Returns the identity behind a stored token or a ServiceAccount's token. Raises: Unauthorized."""
        if not (id_ := token_id(token)):
            return self._of_service_account(token, audience or AUDIENCE)
        found = self.caches[0].by_id.get(id_)
        if found is None or not hmac.compare_digest(found.token_hash, token_hash(token)):
            raise UnknownCredential(f"the token {id_} is wrong or was revoked: {_HOW}")
        if audience not in ("", AUDIENCE):
            raise Unauthorized(f'the token is not for the audience "{audience}"')
        return _identity(found)

    def _of_certificate(self, certificate: bytes, signer: bytes) -> Identity:
        try:
            subject, authority = subject_of(certificate), authority_id(signer)
        except BadRequest as error:
            raise Unauthorized(f"{error}: {_HOW}") from None
        if self._keys.is_master(subject, authority):
            return Identity(User(subject.name, (SUPERUSERS, AUTHENTICATED)))
        if subject.is_server:
            raise Unauthorized(
                f'"{subject.name}" is not a master of this cluster any more: start it on an empty directory '
                "with --join and the string of `orchestra token create --role master`"
            )
        found = self.caches[0].by_key.get(subject.public_key)
        if found is None and subject.name.startswith(model.NODE_PREFIX):
            node = subject.name.removeprefix(model.NODE_PREFIX)
            raise UnknownCredential(
                f'the certificate of node "{node}" was revoked: {_NEW_TOKEN}, and start the agent with --join'
            )
        again = f"get a new one with `orchestra user create {subject.name}`"
        if found is None:
            raise UnknownCredential(f'the certificate of "{subject.name}" was revoked: {again}')
        if found.type != Credential.NODE and authority not in self._keys.unretired:
            raise Unauthorized(
                f'the certificate of "{subject.name}" is from a retired authority: revoke it, and {again}'
            )
        return _identity(found)

    def _of_service_account(self, token: str, audience: str) -> Identity:
        records, policy = self.caches
        try:
            claims = self._verify(token)
        except Unauthorized as error:
            # Its key may be a moment old.
            raise UnknownCredential(error.message) from None
        if audience not in claims.audiences:
            raise Unauthorized(f'the token is not for the audience "{audience}"')
        if claims.key not in self._keys.unretired:
            raise RetiredToken(
                f"the token is from a retired authority: get a new one with "
                f"`orchestra create token {claims.account}`"
            )
        bound = [(policy.cache(SERVICE_ACCOUNT), claims.account, claims.account_uid)]
        if claims.pod:
            bound.append((policy.cache(POD), claims.pod, claims.pod_uid))
        if claims.secret:
            bound.append((policy.cache(SECRET), claims.secret, claims.secret_uid))
        for cache, name, uid in bound:
            found = cache.get(claims.namespace, name)
            if found is None or found.metadata.uid != uid:
                raise UnknownCredential(f'the token has ended with its {cache.kind.singular} "{name}"')
        if claims.holder and claims.holder not in records.by_id:
            raise UnknownCredential("the token was revoked together with its pod's node")
        return Identity(
            model.service_account_user(claims.namespace, claims.account), "", claims.expires_seconds
        )


def _identity(credential: Credential) -> Identity:
    if credential.type == Credential.NODE:
        user = model.node_user(credential.name)
    elif credential.type == Credential.USER:
        user = User(credential.name, (*credential.groups, AUTHENTICATED))
    else:
        group = (
            machines.MASTER_JOINERS if credential.type == Credential.MASTER_TOKEN else machines.AGENT_JOINERS
        )
        user = User(f"system:bootstrap:{credential.id}", (group,))
    return Identity(user, credential.id, credential.expires_seconds)
