"""The TokenRequest API (`serviceaccounts/token`), and OIDC discovery for ServiceAccount tokens.

Other systems verify these tokens with the issuer's discovery document and key set (JWKS).

Source: OpenID Connect Discovery 1.0 §3, RFC 7517 §5.
"""

import contextlib
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.web import HttpResponse, json_reply
from orchestra.api.requests.tokens import (
    BOUND_KINDS,
    TOKEN_SECONDS_MAX,
    admit_token_request,
    audit_issued_token,
    check_audiences_and_lifetime,
    check_node_token,
    signed_token,
)
from orchestra.api.rest.calls import RestCall, RestRoute
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.writing import is_dry_run, parse_write_options
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, Conflict, NotFound, NotSupported, Violation, invalid
from orchestra.objects.kinds import NODE, POD, SERVICE_ACCOUNT, ApiObject
from orchestra.objects.pods.service_accounts import TOKEN_SECONDS, TOKEN_SECONDS_MIN, account_of
from orchestra.pb import authentication
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import ISSUER_PATHS, KEY_SET_PATH
from orchestra.security.pki.service_account_tokens import issuer_configuration, key_set

if TYPE_CHECKING:
    from orchestra.pb import core

_CACHING: Final = ("cache-control", "public, max-age=3600")


def add_tokens(routes: Routes, objects: ObjectStore, gate: Gate) -> None:
    """Adds `serviceaccounts/token` and the issuer's paths."""
    tokens = _Tokens(objects, gate)
    routes.add(
        RestRoute(
            "v1",
            "serviceaccounts/token",
            "TokenRequest",
            lambda: authentication.TokenRequest,
            namespaced=True,
            handlers={"create": tokens.create},
            kind_api_version="authentication.k8s.io/v1",
        )
    )
    for path in ISSUER_PATHS:
        routes.add_non_resource(path, tokens.issuer)


class _Tokens:
    """The handlers of token requests and of the issuer's paths."""

    def __init__(self, objects: ObjectStore, gate: Gate) -> None:
        self._objects = objects
        self._gate = gate

    async def create(self, call: RestCall) -> HttpResponse:
        """Answers a TokenRequest. A dry run gets no token."""
        target = call.target
        dry_run = is_dry_run(call.query.all("dryRun"), "CreateOptions")
        request: authentication.TokenRequest = await call.read_object()
        if not request.spec.HasField("expirationSeconds"):
            request.spec.expirationSeconds = TOKEN_SECONDS
        write_options = parse_write_options(call, "CreateOptions")
        request = await admit_token_request(
            self._objects,
            target.namespace,
            target.name,
            request,
            dry_run=dry_run,
            write_options=write_options,
        )
        metadata = request.metadata
        spec = request.spec
        _validate_token_request(request, target.name)
        metadata.name = target.name
        call.apply_url_to(request)
        # The lifetime is known to be valid here, so only the length of the audiences can fail this check.
        check_audiences_and_lifetime(spec.audiences, spec.expirationSeconds)
        account = await self._objects.get(SERVICE_ACCOUNT, target.namespace, target.name)
        if metadata.uid not in ("", account.metadata.uid):
            raise _uid_conflict("TokenRequest", target.name, "token request", metadata.uid)
        bound = (
            await self._bound_object(spec.boundObjectRef, account)
            if spec.HasField("boundObjectRef")
            else None
        )
        caller = CALLER.get()
        if caller.user.node:
            await check_node_token(self._objects, caller.user.node, bound, spec)
        # Unlike in Kubernetes, a token that a node requests records as its `holder` the ID of the credential
        # with which the node authenticated. Revoking that credential also invalidates the token.
        node_credential_id = caller.credential if caller.user.node else ""
        # The claims of a token that is bound to a pod include the UID of that pod's Node.
        node = None
        if isinstance(bound, POD.message) and bound.spec.nodeName:
            with contextlib.suppress(NotFound):
                node = await self._objects.get(NODE, "", bound.spec.nodeName)
        await self._gate.keys.wait_ready()
        token, claims = signed_token(
            self._gate,
            account,
            spec.audiences,
            spec.expirationSeconds,
            bound=bound,
            node=node,
            holder=node_credential_id,
        )
        metadata.uid = account.metadata.uid
        metadata.creationTimestamp.seconds = claims.issued_seconds
        spec.audiences[:] = claims.audiences
        request.ClearField("status")
        if not dry_run:
            audit_issued_token(claims)
            request.status.token = token
            request.status.expirationTimestamp.seconds = claims.expires_seconds
        return call.object_response(request, 201)

    async def _bound_object(
        self, reference: authentication.BoundObjectReference, account: "core.ServiceAccount"
    ) -> ApiObject:
        """Reads the object to which a token is to be bound. Raises: BadRequest, NotFound, Conflict."""
        group, _, version = reference.apiVersion.rpartition("/")
        kind = next((each for each in BOUND_KINDS if each.kind == reference.kind and not group), None)
        if kind is None:
            named = f"{group:.100}/{version:.100}, Kind={reference.kind:.100}"
            raise BadRequest(f"cannot bind token to object of type {named}")
        namespace = account.metadata.namespace if kind.namespaced else ""
        account_name = account.metadata.name
        bound = await self._objects.get(kind, namespace, reference.name)
        if isinstance(bound, POD.message) and account_of(bound) != account_name:
            raise BadRequest(
                f'cannot bind token for serviceaccount "{account_name}" to pod running with different '
                "serviceaccount name."
            )
        if reference.uid not in ("", bound.metadata.uid):
            raise _uid_conflict(kind.kind, reference.name, "bound object reference", reference.uid)
        return bound

    async def issuer(self, call: RestCall) -> HttpResponse:
        """Answers with the discovery document or key set. A cluster without authentication has neither."""
        keys = self._gate.keys
        try:
            # This raises NotSupported if authentication is off.
            await self._gate.credential_cache.wait_ready()
        except NotSupported as error:
            raise NotFound(error.message) from None
        if call.target.path.startswith(KEY_SET_PATH):
            # A token signing key has the ID of the CA with which it was created. Publish only the keys whose
            # CA is still trusted.
            valid = {
                id_: key
                for id_, key in keys.keyring.token_keys.items()
                if id_ in keys.unretired_authority_ids
            }
            return json_reply(key_set(valid), _CACHING, media_type="application/jwk-set+json")
        # The tokens' issuer URL has the host name orchestra.cluster, which is not in public DNS. So the key
        # set's URL uses the request's Host header instead.
        url = f"https://{call.request.header('host')}{KEY_SET_PATH}"
        return json_reply(issuer_configuration(url), _CACHING)


def _validate_token_request(request: authentication.TokenRequest, account: str) -> None:
    """Raises Invalid, as Kubernetes does, for another name than the account's, or an invalid spec."""
    name = request.metadata.name
    seconds = request.spec.expirationSeconds
    if name not in ("", account):
        path = "metadata.name"
        why = f'"{name:.253}": must match the service account name if specified'
    elif not TOKEN_SECONDS_MIN <= seconds <= TOKEN_SECONDS_MAX:
        limit = "less than 10 minutes" if seconds < TOKEN_SECONDS_MIN else "larger than 2^32 seconds"
        path = "spec.expirationSeconds"
        why = f"{seconds}: may not specify a duration {limit}"
    elif request.spec.attestations:
        path = "spec.attestations"
        why = "attestations may only be specified with a webhook bound object reference"
    else:
        return
    violation = Violation(path, f"Invalid value: {why}", "FieldValueInvalid")
    raise invalid(
        "TokenRequest.authentication.k8s.io", account if name not in ("", account) else "", [violation]
    )


def _uid_conflict(kind: str, name: str, where: str, uid: str) -> Conflict:
    """Returns the error for a UID in the request that is not the stored object's."""
    return Conflict(
        f'Operation cannot be fulfilled on {kind} "{name}": the UID in the {where} ({uid:.64}) does not '
        "match the UID in record. The object might have been deleted and then recreated",
        kind=kind,
        name=name,
    )
