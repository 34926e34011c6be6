"""The Identity gRPC service: issues certificates to nodes, and tokens of ServiceAccounts.

An agent calls `Join` once with a join token, `Renew` to get a new certificate when the certificate authority
is rotated, `CreateToken` for the tokens that its pods mount, and `IssueServingCertificate` for the kubelet's
API. Users call `CreateToken`, too. Any master serves the calls, which `protos/orchestra/pb/identity_v1.proto`
documents.
"""

import contextlib
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.security.master_nodes import join_refusal, label_if_on_master
from orchestra.api.requests.tokens import (
    MOUNTED_SECONDS,
    admit_token_request,
    audit_issued_token,
    check_audiences_and_lifetime,
    pod_has_audience,
    signed_token,
)
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import (
    AlreadyExists,
    BadRequest,
    Forbidden,
    NotFound,
    PreconditionFailed,
    Unauthorized,
)
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import NODE, POD, SERVICE_ACCOUNT, Kind, ObjectT
from orchestra.objects.names import dns_subdomain
from orchestra.objects.pods.service_accounts import DEFAULT, TOKEN_SECONDS, account_of, wants_token
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import authentication
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.pb.trust_v1_pb2 import MOVING
from orchestra.security.access.authn.credentials import CredentialManager
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring.trust import authorities_version
from orchestra.security.auth.model import AUTHENTICATED, Attributes, node_user

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub
    from orchestra.pb import core

log = get_logger("access")

# A smaller jump of the clock ends no token, because each is renewed at least five minutes before it expires.
_CLOCK_TOLERANCE_NS = 60 * NS_PER_SECOND


@contextlib.contextmanager
def checked_join(gate: Gate, name: str, context: Context) -> Iterator[str]:
    """Validates the name of a joining node or master, and logs whether the `with` block lets it join.

    Yields the ID of the caller's join token, or "" if the caller is an administrator, who needs none.
    """
    if problem := dns_subdomain(name):
        raise BadRequest(f'the name "{name[:64]}" is not valid: {problem}')
    caller = CALLER.get()
    try:
        # Unlike other credentials, a join token does not put its caller into the group system:authenticated.
        yield "" if AUTHENTICATED in caller.user.groups else caller.credential
    except (Unauthorized, AlreadyExists, PreconditionFailed) as error:
        gate.log_refusal("Join", context.peer(), error)
        raise
    log.info("a machine has joined", name=name, peer=context.peer(), by=caller.user.name)


class IdentityService:
    """Implements the Identity service.

    hub: returns the hub, or None unless this master leads. Only its informers are used here.
    master_addresses: returns the HOST:PORT of each master's API.
    shared_hosts: the virtual IPs and the host of --cluster-address, which lead to any master.
    """

    def __init__(
        self,
        gate: Gate,
        objects: ObjectStore,
        hub: "Callable[[], AgentHub | None]",
        master_addresses: Callable[[], Iterable[str]] = tuple,
        shared_hosts: Sequence[str] = (),
    ) -> None:
        self._shared_hosts = shared_hosts
        self._master_addresses = master_addresses
        self._hub = hub
        self._gate = gate
        self._keys = gate.keys
        self._objects = objects
        self._credentials = CredentialManager(gate.credential_cache)

    async def Join(self, request: pb.JoinRequest, context: Context) -> pb.Certificate:
        await self._gate.credential_cache.wait_ready()
        with checked_join(self._gate, request.name, context) as token_id:
            node = None
            with contextlib.suppress(NotFound):
                node = await self._objects.get(NODE, "", request.name)
            refusal = join_refusal(self._gate, request.name, node, token_id, context)
            # This stores the public key as the node's credential. With a join token, it raises AlreadyExists
            # if the Node exists (`is_taken`) and already has another key.
            await self._credentials.join_node(
                request.name, request.public_key, token_id, is_taken=node is not None, refusal=refusal
            )
        return self._keys.certificate(node_user(request.name).name, request.public_key)

    async def Renew(self, request: pb.RenewRequest, context: Context) -> AsyncGenerator[pb.Certificate, None]:
        """Waits until the caller's certificate is out of date, and then yields a new one.

        A caller without a node's credential gets an empty message, which means that it should call `Join`.
        A caller whose estimate of this master's time is or becomes wrong gets only that time.
        """
        keys = self._keys
        clock = self._objects.clock
        expected_offset_ns = request.master_seconds * NS_PER_SECOND - clock.monotonic_ns()

        def has_wrong_time() -> bool:
            error_ns = clock.wall_ns() - clock.monotonic_ns() - expected_offset_ns
            return request.HasField("master_seconds") and abs(error_ns) > _CLOCK_TOLERANCE_NS

        def has_old_authorities() -> bool:
            return keys.has_keyring and request.version != authorities_version(keys.trust)

        caller = CALLER.get()
        # Wait until this master can issue certificates.
        await keys.wait_until(lambda: keys.trust.stage >= MOVING and keys.has_keyring)
        # Wait for the latest changes. A stale cache may have CA certificates that the caller has replaced.
        await self._gate.credential_cache.catch_up()
        credential = self._gate.credential_cache.by_id.get(caller.credential)
        if credential is None or not caller.user.node:
            yield pb.Certificate()
            return
        # An agent calls Renew on each new connection, directly, so this shows where the node is.
        await label_if_on_master(
            self._gate, self._objects, self._master_addresses(), caller.user.node, context.peer()
        )
        # If the node has the cluster's current CA certificates, record that in its credential, so that
        # administrators can see which nodes are up to date.
        if request.version == authorities_version(keys.trust):
            await self._credentials.confirm_version(credential.id, request.version)
        await keys.wait_until(lambda: has_old_authorities() or has_wrong_time())
        if has_old_authorities():
            yield keys.certificate(caller.user.name, credential.public_key)
        else:
            yield pb.Certificate(master_seconds=clock.wall_ns() // NS_PER_SECOND)

    async def IssueServingCertificate(
        self, request: pb.ServingCertificateRequest, context: Context
    ) -> pb.ServingCertificate:
        # Imported here, because a cluster whose nodes are never scraped does not need it.
        from orchestra.api.grpc.security.serving_certificates import issue

        masters = list(self._master_addresses())
        return await issue(
            self._gate, self._objects, masters, self._shared_hosts, request.address, context.peer()
        )

    async def CreateToken(self, request: pb.TokenRequest, context: Context) -> pb.TokenResponse:
        caller = CALLER.get()
        namespace = request.namespace
        name = request.service_account
        node = caller.user.node
        if not node or not request.pod:
            # A node's request for a pod is authorized by `_pod_to_bind` instead.
            await caller.require(
                Attributes(
                    verb="create", resource=SERVICE_ACCOUNT.plural, subresource="token", namespace=namespace,
                    name=name,
                )
            )  # fmt: skip
        if node and not request.pod:
            raise Forbidden("node requested token not bound to a pod")
        # The default lifetime is a year for a token that a node mounts in a pod, and otherwise an hour.
        seconds = request.expiration_seconds or (MOUNTED_SECONDS if node else TOKEN_SECONDS)
        check_audiences_and_lifetime(request.audiences, seconds)
        await self._keys.wait_ready()
        pod = await self._pod_to_bind(request, node) if request.pod else None
        account = self._cached(node, SERVICE_ACCOUNT, namespace, name) or await self._get_account(
            namespace, name
        )
        # An agent sets `automatic` when it requests the automounted token of a pod that leaves
        # automountServiceAccountToken unset. The ServiceAccount's field of that name then decides.
        if (
            request.automatic
            and account.HasField("automountServiceAccountToken")
            and not account.automountServiceAccountToken
        ):
            return pb.TokenResponse()
        if node and pod is not None and not request.audiences:
            # Automounting usually adds a projected volume, but admission cannot add one to a pod that runs.
            is_wanted = wants_token(pod.spec, account) or await pod_has_audience(self._objects, pod, "")
            if not is_wanted:
                raise Forbidden(f'the pod "{request.pod}" mounts no token of ServiceAccount "{name}"')
        admission_input = _kubernetes_token_request(request, seconds, pod)
        spec = (await admit_token_request(self._objects, namespace, name, admission_input)).spec
        # A mutating webhook may have changed the audiences and the lifetime.
        seconds = spec.expirationSeconds
        check_audiences_and_lifetime(spec.audiences, seconds)
        # If a node requests the token, revoking that node's credential (`holder`) also revokes the token.
        token, claims = signed_token(
            self._gate, account, spec.audiences, seconds, bound=pod, node=await self._node_of(pod, node),
            holder=caller.credential if node else "",
        )  # fmt: skip
        audit_issued_token(claims)
        return pb.TokenResponse(token=token, expiration_seconds=seconds)

    async def _node_of(self, pod: "core.Pod | None", calling_node: str) -> "core.Node | None":
        """Returns the Node on which the pod runs, if there is one."""
        if pod is None or not pod.spec.nodeName:
            return None
        name = pod.spec.nodeName
        with contextlib.suppress(NotFound):
            return self._cached(calling_node, NODE, "", name) or await self._objects.get(NODE, "", name)
        return None

    def _cached(self, calling_node: str, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Returns an object from the leader's informers, or None on other masters or if no node is calling.

        These caches are recent enough for a node, because the node has received its pod from them.
        """
        hub = self._hub() if calling_node else None
        return None if hub is None else hub.informers.of(kind).get(namespace, name)

    async def _pod_to_bind(self, request: pb.TokenRequest, node: str) -> "core.Pod":
        """Returns the pod to which the token will be bound. `node` is the calling node, or "".

        A node gets a token only for a pod that is scheduled to it, and only for audiences that the pod's
        volumes ask for. Mirror pods do not count, because a node can create those at will.
        Raises: Forbidden.
        """
        with contextlib.suppress(NotFound):
            pod = self._cached(node, POD, request.namespace, request.pod) or await self._objects.get(
                POD, request.namespace, request.pod
            )
            # `mirrored_hash` is empty unless the pod is a mirror pod.
            node_may_request = (
                pod.spec.nodeName == node
                and not mirrored_hash(pod)
                and all([await pod_has_audience(self._objects, pod, each) for each in set(request.audiences)])
            )
            if (
                account_of(pod) == request.service_account
                and request.pod_uid in ("", pod.metadata.uid)
                and (node_may_request or not node)
            ):
                return pod
        where = f' on node "{node}"' if node else ""
        raise Forbidden(
            f'no pod "{request.pod}"{where} asks for such a token of ServiceAccount '
            f'"{request.service_account}"'
        )

    async def _get_account(self, namespace: str, name: str) -> "core.ServiceAccount":
        """Returns a ServiceAccount. The default one of a namespace is created if it does not exist yet."""
        try:
            return await self._objects.get(SERVICE_ACCOUNT, namespace, name)
        except NotFound:
            if name != DEFAULT:
                raise
        # Imported here, so that the API starts without the controllers.
        from orchestra.control.controllers.auth.service_accounts import create_default_account

        # The first pod of a new namespace may come before the controller has created the account. The caller
        # may have no right to create it. So the master writes as itself.
        store_without_caller_checks = self._objects.guarded(guards=())
        await create_default_account(store_without_caller_checks, namespace)
        return await self._objects.get(SERVICE_ACCOUNT, namespace, name)


def _kubernetes_token_request(
    request: pb.TokenRequest, seconds: int, pod: "core.Pod | None"
) -> authentication.TokenRequest:
    """Returns the request as Kubernetes' TokenRequest, which is what admission expects."""
    token_request = authentication.TokenRequest()
    token_request.spec.audiences[:] = request.audiences
    token_request.spec.expirationSeconds = seconds
    if pod is not None:
        bound = token_request.spec.boundObjectRef
        bound.apiVersion = "v1"
        bound.kind = POD.kind
        bound.name = request.pod
        bound.uid = pod.metadata.uid
    return token_request
