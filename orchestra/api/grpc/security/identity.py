"""The Identity service: certificates for nodes, and tokens for their pods."""

import contextlib
from collections.abc import AsyncGenerator, Callable, Iterator
from typing import TYPE_CHECKING

from orchestra.aio.rpc.contract import Context
from orchestra.api.requests.tokens import (
    MOUNTED_SECONDS,
    admit_token_request,
    check_audiences_and_lifetime,
    signed_token,
)
from orchestra.base.errors import AlreadyExists, BadRequest, Forbidden, NotFound, Unauthorized
from orchestra.base.log import get_logger
from orchestra.objects.kinds import NODE, POD, SERVICE_ACCOUNT, Kind, ObjectT
from orchestra.objects.names import dns_subdomain
from orchestra.objects.pods.service_accounts import (
    DEFAULT,
    TOKEN_SECONDS,
    account_of,
    projected_tokens,
    wants_token,
)
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import authentication
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.pb.trust_v1_pb2 import MOVING
from orchestra.security.access.authn.credentials import CredentialManager
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring.trust import authorities_version
from orchestra.security.auth.model import AUTHENTICATED, Attributes, node_user
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub
    from orchestra.pb import core

log = get_logger("access")


@contextlib.contextmanager
def joining(gate: Gate, name: str, context: Context) -> Iterator[str]:
    """Logs how a machine's joining ends. Yields the id of its join token, "" for an administrator."""
    if wrong := dns_subdomain(name):
        raise BadRequest(f'the name "{name[:64]}" is not valid: {wrong}')
    caller = CALLER.get()
    try:
        yield "" if AUTHENTICATED in caller.user.groups else caller.credential
    except (Unauthorized, AlreadyExists) as error:
        gate.log_refusal("Join", context.peer(), error)
        raise
    log.info("a machine has joined", name=name, peer=context.peer(), by=caller.user.name)


class IdentityService:
    """Any master answers."""

    def __init__(self, gate: Gate, objects: ObjectStore, hub: "Callable[[], AgentHub | None]") -> None:
        self._hub = hub
        self._gate = gate
        self._keys = gate.keys
        self._objects = objects
        self._credentials = CredentialManager(gate.credential_cache)

    async def Join(self, request: pb.JoinRequest, context: Context) -> pb.Certificate:
        await self._gate.credential_cache.wait_ready()
        with joining(self._gate, request.name, context) as token:
            node = None
            with contextlib.suppress(NotFound):
                node = await self._objects.get(NODE, "", request.name)
            await self._credentials.join_node(
                request.name, request.public_key, token, is_taken=node is not None
            )
        return self._keys.certificate(node_user(request.name).name, request.public_key)

    async def Renew(self, request: pb.RenewRequest, context: Context) -> AsyncGenerator[pb.Certificate, None]:
        keys = self._keys
        caller = CALLER.get()
        await keys.wait_until(lambda: keys.trust.stage >= MOVING and keys.has_keyring)
        # A master that is behind would hand out what the caller has replaced.
        await self._gate.credential_cache.catch_up()
        credential = self._gate.credential_cache.by_id.get(caller.credential)
        if credential is None or not caller.user.node:
            yield pb.Certificate()
            return
        if request.version == authorities_version(keys.trust):
            await self._credentials.confirm_version(credential.id, request.version)
        await keys.wait_until(lambda: keys.has_keyring and request.version != authorities_version(keys.trust))
        yield keys.certificate(caller.user.name, credential.public_key)

    async def CreateToken(self, request: pb.TokenRequest, context: Context) -> pb.TokenResponse:
        caller = CALLER.get()
        namespace = request.namespace
        name = request.service_account
        node = caller.user.node
        if not node or not request.pod:
            await caller.require(Attributes("create", "", SERVICE_ACCOUNT.plural, namespace, name, "token"))
        if node and not request.pod:
            raise Forbidden("node requested token not bound to a pod")
        seconds = request.expiration_seconds or (MOUNTED_SECONDS if node else TOKEN_SECONDS)
        check_audiences_and_lifetime(request.audiences, seconds)
        await self._keys.wait_ready()
        pod = await self._pod(request, node) if request.pod else None
        account = self._cached(node, SERVICE_ACCOUNT, namespace, name) or await self._account(namespace, name)
        if (
            request.automatic
            and account.HasField("automountServiceAccountToken")
            and not account.automountServiceAccountToken
        ):
            return pb.TokenResponse()
        if node and pod is not None and not request.audiences and not _has_default_token(pod, account):
            raise Forbidden(f'the pod "{request.pod}" mounts no token of ServiceAccount "{name}"')
        asked = _as_in_kubernetes(request, seconds, pod)
        spec = (await admit_token_request(self._objects, namespace, name, asked)).spec
        check_audiences_and_lifetime(spec.audiences, seconds := spec.expirationSeconds)
        token, _ = signed_token(
            self._gate, account, spec.audiences, seconds, bound=pod, node=await self._node_of(pod, node),
            holder=caller.credential if node else "",
        )  # fmt: skip
        return pb.TokenResponse(token=token, expiration_seconds=seconds)

    async def _node_of(self, pod: "core.Pod | None", caller: str) -> "core.Node | None":
        if pod is not None and (name := pod.spec.nodeName):
            with contextlib.suppress(NotFound):
                return self._cached(caller, NODE, "", name) or await self._objects.get(NODE, "", name)
        return None

    def _cached(self, node: str, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """For a node, the leader's caches are new enough: its pod has come from them."""
        hub = self._hub() if node else None
        return None if hub is None else hub.informers.of(kind).get(namespace, name)

    async def _pod(self, request: pb.TokenRequest, node: str) -> "core.Pod":
        """A node gets only the tokens that a pod of its own asks for. It makes mirror pods up itself."""
        with contextlib.suppress(NotFound):
            pod = self._cached(node, POD, request.namespace, request.pod) or await self._objects.get(
                POD, request.namespace, request.pod
            )
            audiences = {each.audience for each in projected_tokens(pod)}
            is_own = (
                pod.spec.nodeName == node
                and not mirrored_hash(pod)
                and audiences.issuperset(request.audiences)
            )
            if (
                account_of(pod) == request.service_account
                and request.pod_uid in ("", pod.metadata.uid)
                and (is_own or not node)
            ):
                return pod
        where = f' on node "{node}"' if node else ""
        raise Forbidden(
            f'no pod "{request.pod}"{where} asks for such a token of ServiceAccount '
            f'"{request.service_account}"'
        )

    async def _account(self, namespace: str, name: str) -> "core.ServiceAccount":
        try:
            return await self._objects.get(SERVICE_ACCOUNT, namespace, name)
        except NotFound:
            if name != DEFAULT:
                raise
        # Imported here, so that the API starts without the controllers.
        from orchestra.control.controllers.auth.service_accounts import create_default_account

        # A new namespace's first pod may be faster than the controller.
        await create_default_account(self._objects.guarded(()), namespace)
        return await self._objects.get(SERVICE_ACCOUNT, namespace, name)


def _has_default_token(pod: "core.Pod", account: "core.ServiceAccount") -> bool:
    """Whether a pod has a token without an audience. Pods of release 0.4.0 have no volume for theirs."""
    return wants_token(pod.spec, account) or any(not each.audience for each in projected_tokens(pod))


def _as_in_kubernetes(
    request: pb.TokenRequest, seconds: int, pod: "core.Pod | None"
) -> authentication.TokenRequest:
    made = authentication.TokenRequest()
    made.spec.audiences[:] = request.audiences
    made.spec.expirationSeconds = seconds
    if pod is not None:
        bound = made.spec.boundObjectRef
        bound.apiVersion = "v1"
        bound.kind = POD.kind
        bound.name = request.pod
        bound.uid = pod.metadata.uid
    return made
