"""Authentication: finds the user behind a certificate, a token or a call at the local socket.

The gate caches the result on the connection. A valid signature is not enough for a user or a node: the store
must also have a `Credential` record with the certificate's public key. So revoking that record takes effect
at once, without waiting for a certificate to expire. A "stored token" is a token whose hash is in such a
record, unlike a ServiceAccount's signed token.
"""

import hashlib
import hmac
import pwd
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import cached_property, lru_cache
from typing import Final, NamedTuple

from orchestra.aio.rpc.contract import Context
from orchestra.base.errors import BadRequest, Unauthorized, Unavailable
from orchestra.base.system.local_sockets import is_local
from orchestra.informers import Informer
from orchestra.objects.kinds import NODE, POD, SECRET, SERVICE_ACCOUNT
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.authn.credential_cache import CredentialCache
from orchestra.security.access.authn.provider_users import (
    ProviderLogin,
    ProviderUsers,
    check_not_revoked,
    check_requester,
)
from orchestra.security.access.authn.sign_in import SignIn
from orchestra.security.access.authz.authorizer import CachingAuthorizer
from orchestra.security.access.keyring.master_keys import MasterKeys, authority_id
from orchestra.security.auth import model, node_authorizer
from orchestra.security.auth.model import AUTHENTICATED, SUPERUSERS, UNSECURED, User
from orchestra.security.auth.tokens import token_hash, token_id
from orchestra.security.pki.certificates import subject_of
from orchestra.security.pki.service_account_tokens import API_AUDIENCES, Claims, verify

_TOKENS_CACHED: Final = 2048
_EXTRA_PREFIX: Final = "authentication.kubernetes.io/"
_NEW_TOKEN: Final = "get a new join string with `orchestra token create`"
_HOW_TO_GET_CREDENTIALS: Final = (
    "on a master, run `orchestra token create` for a machine's --join, or `orchestra user create NAME` for a "
    "person's context"
)
_NO_TLS: Final = f"this cluster takes calls only over TLS and with credentials: {_HOW_TO_GET_CREDENTIALS}"
_NO_CREDENTIALS: Final = f"the call has no credentials: {_HOW_TO_GET_CREDENTIALS}"
_NOT_THE_OWNER: Final = (
    "only root and the master's own user, outside of pods, may call without credentials, and only with this "
    f"release's `orchestra` command or Python client: {_HOW_TO_GET_CREDENTIALS}"
)


class Identity(NamedTuple):
    """An authenticated user, and the credential that proved the user's identity."""

    user: User
    # The id of the stored credential, or "" if there is none.
    credential: str = ""
    # The Unix time at which the credential expires, or 0 if it never does.
    expires_seconds: int = 0
    # The audiences that were requested and that the token is valid for.
    audiences: tuple[str, ...] = ()
    # For an ID token of an OpenID Connect provider: the provider's issuer URL.
    issuer: str = ""


class UnknownCredential(Unauthorized):
    """The credential is not in this master's caches. They may be stale, so a later retry can succeed."""


class RetiredToken(Unauthorized):
    """A ServiceAccount token that was signed with the key of a retired authority.

    If this ends a running stream, the client is told to call again with its new token.
    """


class Authenticator:
    """Authenticates callers.

    Before `attach`, it recognizes only masters and local callers. That is needed because masters must connect
    to each other before the store can open. If `trusts_local` is false, local callers need credentials too.
    """

    def __init__(self, keys: MasterKeys, sign_in: SignIn, *, trusts_local: bool) -> None:
        self._keys = keys
        self._sign_in = sign_in
        self._verify = lru_cache(_TOKENS_CACHED)(lambda token: verify(token, keys.keyring.token_keys))
        self._trusts_local = trusts_local
        self._attached: tuple[CredentialCache, CachingAuthorizer] | None = None

    def attach(self, credential_cache: CredentialCache, authorizer: CachingAuthorizer) -> None:
        """Sets `caches` once the store is open, so that users, nodes and tokens can be authenticated."""
        self._attached = credential_cache, authorizer

    @property
    def caches(self) -> tuple[CredentialCache, CachingAuthorizer]:
        """The credentials and the roles. Raises: Unavailable before `attach`."""
        if self._attached is None:
            raise Unavailable("this master is starting: call again", retry_after_ms=100, not_done=True)
        return self._attached

    @property
    def _credential_cache(self) -> CredentialCache:
        return self.caches[0]

    @cached_property
    def provider_users(self) -> ProviderUsers:
        """The records of the providers' users. Raises: Unavailable before `attach`."""
        return ProviderUsers(self._credential_cache)

    async def identify(self, context: Context, token: str) -> Identity:
        """Authenticates a call. `check_expiry` is a separate step. Raises: Unauthorized, Unavailable."""
        origin = context.origin()
        certificate = context.peer_certificate()
        if not self._keys.is_secure and not (origin.has_tls and (token or certificate)):
            # In an open cluster, a caller without credentials is the superuser UNSECURED.
            return Identity(UNSECURED)
        try:
            # Such a peer may be a forwarder. It may send a token without TLS, and gains nothing else.
            is_from_this_machine = origin.socket is not None and is_local(origin.socket)
        except OSError as error:
            raise Unavailable(f"cannot tell where the call comes from: {error}", not_done=True) from error
        if not origin.has_tls and not is_from_this_machine:
            raise Unauthorized(_NO_TLS)
        if token:
            return await self.identify_token(token)
        if certificate and origin.authority:
            return self.identify_certificate(certificate, origin.authority)
        if origin.local_uid is None:
            raise Unauthorized(
                _NOT_THE_OWNER if is_from_this_machine and self._trusts_local else _NO_CREDENTIALS
            )
        return Identity(_local_user(origin.local_uid))

    def check_expiry(self, identity: Identity) -> None:
        """Raises Unauthorized, with advice on how to get a new credential, if the credential has expired."""
        if not 0 < identity.expires_seconds <= self._credential_cache.now_seconds():
            return
        when = f"{datetime.fromtimestamp(identity.expires_seconds, UTC):%Y-%m-%d %H:%M:%S} UTC"
        name = identity.user.name
        if identity.issuer:
            raise Unauthorized(f'the sign-in token of "{name}" expired at {when}: run `orchestra login`')
        # Only a caller with a join token lacks the group system:authenticated.
        if AUTHENTICATED not in identity.user.groups:
            raise Unauthorized(f"the join token {identity.credential} expired at {when}: {_NEW_TOKEN}")
        credential = self._credential_cache.by_id.get(identity.credential)
        if credential is not None and credential.session.HasField("provider"):
            raise Unauthorized(f"the session ended at {when}: sign in again")
        if credential is not None and credential.HasField("session"):
            raise Unauthorized(f"the session ended at {when}: run `orchestra dashboard` for a new one")
        command = f"user create {name}" if identity.credential else f"create token {name.rpartition(':')[2]}"
        raise Unauthorized(
            f'the credentials of "{name}" expired at {when}: get new ones with `orchestra {command}`'
        )

    async def identify_token(self, token: str, audiences: Sequence[str] = ()) -> Identity:
        """Returns the identity behind a stored token, an OpenID Connect token or a ServiceAccount's token.

        Raises: Unauthorized, Unavailable.
        """
        if not (id_ := token_id(token)):
            provider = await self._sign_in.provider_of(token)
            if provider is None:
                return self._identify_service_account(token, audiences)
            verified = await provider.verify(token, checks_expiry=False)
            self.provider_users.accept(ProviderLogin.from_claims(verified.user.name, verified.claims))
            return Identity(
                verified.user,
                expires_seconds=verified.expires_seconds,
                audiences=_matching_audiences(API_AUDIENCES, audiences),
                issuer=provider.settings.issuer,
            )
        credential = self._credential_cache.by_id.get(id_)
        if credential is None or not hmac.compare_digest(credential.token_hash, token_hash(token)):
            # The dashboard recognizes this error by its `kind`, and words it for a browser's user.
            raise UnknownCredential(
                f"the token {id_} is wrong or was revoked: {_HOW_TO_GET_CREDENTIALS}", kind="token", name=id_
            )
        # Until a session has begun, its record has the hash of the one-time code of a sign-in link.
        if credential.HasField("session") and not credential.session.has_begun:
            raise UnknownCredential("this is the code of a link to the dashboard, and no token")
        if credential.session.HasField("provider") and not self._sign_in.is_configured:
            raise Unauthorized("the session has ended, because the cluster's sign-in provider was removed")
        # A session that a caller without credentials created in an open cluster has the user UNSECURED.
        if credential.name == UNSECURED.name and self._keys.is_secure:
            raise Unauthorized("the session is from before the cluster was closed: run `orchestra dashboard`")
        if credential.HasField("session"):
            # A revocation is stored before the user's sessions are removed.
            check_not_revoked(self._credential_cache, credential.name)
        return _identity(credential)._replace(audiences=_matching_audiences(API_AUDIENCES, audiences))

    def identify_certificate(self, certificate: bytes, signer: bytes) -> Identity:
        """Authenticates a client certificate. `signer` is the CA certificate that TLS verified it with."""
        try:
            subject = subject_of(certificate)
            authority = authority_id(signer)
        except BadRequest as error:
            raise Unauthorized(f"{error}: {_HOW_TO_GET_CREDENTIALS}") from None
        if self._keys.is_master(subject, authority):
            return Identity(User(subject.name, (SUPERUSERS, AUTHENTICATED)))
        # Only masters get such certificates. This caller is not a current master, so it is a former one.
        if subject.is_server:
            raise Unauthorized(
                f'"{subject.name}" is not a master of this cluster any more: start it on an empty directory '
                "with --join and the string of `orchestra token create --role master`"
            )
        credential = self._credential_cache.by_key.get(subject.public_key)
        if credential is None and subject.name.startswith(model.NODE_PREFIX):
            node = subject.name.removeprefix(model.NODE_PREFIX)
            raise UnknownCredential(
                f'the certificate of node "{node}" was revoked: {_NEW_TOKEN}, and start the agent with --join'
            )
        advice = f"get a new one with `orchestra user create {subject.name}`"
        if credential is None:
            raise UnknownCredential(f'the certificate of "{subject.name}" was revoked: {advice}')
        # Unlike a user, a node is accepted with a retired authority's certificate, because its machine may
        # have been switched off during the rotation.
        if credential.type != Credential.NODE and authority not in self._keys.unretired_authority_ids:
            raise Unauthorized(
                f'the certificate of "{subject.name}" is from a retired authority: revoke it, and {advice}'
            )
        identity = _identity(credential)
        extra = (f"{_EXTRA_PREFIX}credential-id", f"X509SHA256={hashlib.sha256(certificate).hexdigest()}")
        return identity._replace(user=identity.user._replace(uid=subject.uid, extra=(extra,)))

    def _identify_service_account(self, token: str, wanted: Sequence[str]) -> Identity:
        credential_cache, authorizer = self.caches
        try:
            claims = self._verify(token)
        except Unauthorized as error:
            # The signing key may be so new that this master has not received it yet.
            raise UnknownCredential(error.message) from None
        audiences = _matching_audiences(claims.audiences, wanted)
        # A token's key has the ID of its authority.
        if claims.key not in self._keys.unretired_authority_ids:
            raise RetiredToken(
                f"the token is from a retired authority: get a new one with "
                f"`orchestra create token {claims.account}`"
            )
        # The objects that must still exist for the token to be valid, as (cache, name, UID).
        bound: list[tuple[Informer, str, str]] = [
            (authorizer.cache(SERVICE_ACCOUNT), claims.account, claims.account_uid)
        ]
        if claims.pod:
            bound.append((authorizer.cache(POD), claims.pod, claims.pod_uid))
        if claims.secret:
            bound.append((authorizer.cache(SECRET), claims.secret, claims.secret_uid))
        if claims.node and not claims.pod:
            bound.append((authorizer.cache(NODE), claims.node, claims.node_uid))
        for cache, name, uid in bound:
            # The informer of Nodes ignores the namespace.
            obj = cache.get(claims.namespace, name)
            if obj is None or obj.metadata.uid != uid:
                raise UnknownCredential(f'the token has ended with its {cache.kind.singular} "{name}"')
        if claims.holder and claims.holder not in credential_cache.by_id:
            raise UnknownCredential("the token was revoked together with its pod's node")
        check_requester(credential_cache, claims.requester, claims.issued_seconds)
        return Identity(_account_user(claims), expires_seconds=claims.expires_seconds, audiences=audiences)


@lru_cache
def _local_user(uid: int) -> User:
    """Returns the API user system:local:NAME for a Unix user. Its groups include system:masters."""
    try:
        name = pwd.getpwuid(uid).pw_name
    except KeyError:
        name = str(uid)
    return User(model.LOCAL_PREFIX + name, (SUPERUSERS, AUTHENTICATED))


def _matching_audiences(own: Sequence[str], wanted: Sequence[str]) -> tuple[str, ...]:
    """Returns the `wanted` audiences that a token with the audiences `own` is valid for.

    If `wanted` is empty, the API's audiences are wanted. Raises: Unauthorized if there is no match.
    """
    is_for_api = any(each in API_AUDIENCES for each in own)
    if wanted:
        shared = tuple(each for each in wanted if each in own or (is_for_api and each in API_AUDIENCES))
    else:
        shared = tuple(each for each in own if each in API_AUDIENCES)
    if not shared:
        # The caller chooses the audiences, so the message includes only the first few.
        named = '" or "'.join((wanted or API_AUDIENCES[:1])[:8])
        raise Unauthorized(f'the token is not for the audience "{named:.1000}"')
    return shared


def _account_user(claims: Claims) -> User:
    extra = {
        "credential-id": f"JTI={claims.id}" if claims.id else "",
        "node-name": claims.node,
        "node-uid": claims.node_uid,
        "pod-name": claims.pod,
        "pod-uid": claims.pod_uid,
    }
    return model.service_account_user(claims.namespace, claims.account)._replace(
        uid=claims.account_uid,
        extra=tuple((_EXTRA_PREFIX + key, value) for key, value in extra.items() if value),
    )


def _identity(credential: Credential) -> Identity:
    if credential.type == Credential.NODE:
        user = model.node_user(credential.name)
    elif credential.type == Credential.USER:
        user = User(credential.name, (*credential.groups, AUTHENTICATED))
        if credential.session.HasField("provider"):
            provider = credential.session.provider
            user = user._replace(
                uid=provider.uid, extra=tuple((each.key, each.value) for each in provider.extra)
            )
    else:
        # It is a join token. Its group determines whether the machine may join as a master or as a node.
        group = (
            node_authorizer.MASTER_JOINERS
            if credential.type == Credential.MASTER_TOKEN
            else node_authorizer.AGENT_JOINERS
        )
        user = User(f"system:bootstrap:{credential.id}", (group,))
    return Identity(user, credential.id, credential.expires_seconds)
