"""Issues ServiceAccount tokens: for TokenRequests in the gRPC and REST APIs, and for mounting in pods."""

import contextlib
import secrets
from collections.abc import Sequence
from typing import Final

from orchestra.apiserver import ObjectStore, authors
from orchestra.apiserver.admission.attributes import ObjectType
from orchestra.apiserver.options import DEFAULT_OPTIONS, WriteOptions
from orchestra.base.errors import BadRequest, Forbidden, NotFound
from orchestra.base.uuids import uuid4_of
from orchestra.control.agents.delivery.pod_token import PodTokenSigner, no_token
from orchestra.informers import Informers
from orchestra.objects import volumes
from orchestra.objects.kinds import (
    CSI_DRIVER,
    NODE,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    SECRET,
    SERVICE_ACCOUNT,
    ApiObject,
    kind_of,
)
from orchestra.objects.pods.service_accounts import TOKEN_SECONDS_MIN, account_of, projected_tokens
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import authentication, core
from orchestra.security.access.authn.provider_users import record_id
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import Attributes
from orchestra.security.pki.service_account_tokens import DEFAULT_AUDIENCES, Claims, sign

TOKEN_SECONDS_MAX: Final = 1 << 32
# The lifetime of a token that is mounted in a pod. As in Kubernetes, the token in the file is replaced long
# before it expires, but some programs read it only once. Deleting the pod invalidates the token early.
MOUNTED_SECONDS: Final = 365 * 86400
# The kinds that a token can be bound to.
BOUND_KINDS: Final = (POD, SECRET, NODE)
_AUDIENCES_CHARS_MAX: Final = 4096
_AUDIENCE_VERB: Final = "request-serviceaccounts-token-audience"
_TOKEN_REQUEST: Final = ObjectType("authentication.k8s.io/v1", "TokenRequest")


def check_audiences_and_lifetime(audiences: Sequence[str], seconds: int) -> None:
    """Raises BadRequest unless a token can have these audiences and last this long."""
    if not TOKEN_SECONDS_MIN <= seconds <= TOKEN_SECONDS_MAX:
        raise BadRequest("a token lasts for at least 10 minutes, and at most 136 years")
    if len(",".join(audiences)) > _AUDIENCES_CHARS_MAX:
        raise BadRequest(f"the audiences have more than {_AUDIENCES_CHARS_MAX} characters")


async def pod_has_audience(objects: ObjectStore, pod: core.Pod, audience: str) -> bool:
    """Whether a projected volume of a pod, or the CSIDriver of one of its volumes, asks for such a token.

    The audience "" stands for the default one. The pod's node may request only these tokens for the pod.
    """
    if any(each.audience == audience for each in projected_tokens(pod)):
        return True
    for volume in pod.spec.volumes:
        with contextlib.suppress(NotFound):
            if name := await _csi_driver_name(objects, pod, volume):
                driver = await objects.get(CSI_DRIVER, "", name)
                if any(each.audience == audience for each in driver.spec.tokenRequests):
                    return True
    return False


async def _csi_driver_name(objects: ObjectStore, pod: core.Pod, volume: core.Volume) -> str:
    """Returns the CSI driver of a pod's inline volume or bound claim, or "". Raises: NotFound."""
    name = volumes.claim_name(pod, volume)
    if not name:
        return volume.volumeSource.csi.driver
    claim = await objects.get(PERSISTENT_VOLUME_CLAIM, pod.metadata.namespace, name)
    if not claim.spec.volumeName:
        return ""
    bound = await objects.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
    return bound.spec.persistentVolumeSource.csi.driver if volumes.are_bound(claim, bound) else ""


async def check_node_token(
    objects: ObjectStore, node: str, bound: ApiObject | None, request: authentication.TokenRequestSpec
) -> None:
    """Raises Forbidden unless a node requests a token that a volume of one of its own pods asks for."""
    audiences = list(request.audiences) or [""]
    if not isinstance(bound, POD.message):
        raise Forbidden("node requested token not bound to a pod")
    if not request.boundObjectRef.uid:
        raise Forbidden("node requested token with a pod binding without a uid")
    # A node creates mirror pods itself, so it gets no token for them.
    is_mirror_pod = bool(mirrored_hash(bound))
    if bound.spec.nodeName != node or is_mirror_pod:
        raise Forbidden("node requested token bound to a pod scheduled on a different node")
    if len(audiences) > 1:
        raise Forbidden("node may only request 0 or 1 audiences")
    if await pod_has_audience(objects, bound, audiences[0]):
        return
    # A role may allow further audiences, each as a resource, and with the ServiceAccount as its name.
    right = Attributes(_AUDIENCE_VERB, "", audiences[0], bound.metadata.namespace, account_of(bound))
    if not await CALLER.get().may(right):
        raise Forbidden(f'audience "{audiences[0]}" not found in pod spec volume')


async def admit_token_request(
    objects: ObjectStore,
    namespace: str,
    account: str,
    request: authentication.TokenRequest,
    *,
    dry_run: bool = False,
    write_options: WriteOptions = DEFAULT_OPTIONS,
) -> authentication.TokenRequest:
    """Runs admission on a TokenRequest, and returns it with the webhooks' changes. Raises: ApiError."""
    metadata = request.metadata
    metadata.namespace = metadata.namespace or namespace
    metadata.name = metadata.name or account
    # With `trusts_cache`, the request is admitted at once if no cached webhook or policy matches it, without
    # checking that the cache is current. A node calls the leader, whose cache has at least the webhooks and
    # policies that existed when the node's pod was scheduled. That is recent enough.
    is_node = bool(CALLER.get().user.node)
    reviewed: authentication.TokenRequest = await objects.review_dispatcher.review_subresource(
        SERVICE_ACCOUNT, "token", namespace, account, _TOKEN_REQUEST, request,
        dry_run=dry_run, write_options=write_options, trusts_cache=is_node,
    )  # fmt: skip
    return reviewed


def signed_token(
    gate: Gate,
    account: core.ServiceAccount,
    audiences: Sequence[str],
    seconds: int,
    *,
    bound: ApiObject | None = None,
    node: core.Node | None = None,
    holder: str = "",
) -> tuple[str, Claims]:
    """Returns a new token for a ServiceAccount, and its claims. Await `gate.keys.wait_ready()` first.

    The token is bound to the object `bound`. `node` is the Node of a bound pod, if it exists. `holder` is the
    ID of the requesting node's credential, whose revocation also revokes the token.
    """
    keys = gate.keys
    now = gate.credential_cache.now_seconds()
    # Each certificate authority is created together with a token signing key of the same ID. Use the newest.
    key_id = keys.trust.authorities[-1].id
    actor = CALLER.get().actor.name
    claims = Claims(
        key=key_id,
        namespace=account.metadata.namespace,
        account=account.metadata.name,
        account_uid=account.metadata.uid,
        audiences=tuple(audiences) or DEFAULT_AUDIENCES,
        issued_seconds=now,
        expires_seconds=now + seconds,
        holder=holder,
        id=uuid4_of(secrets.randbits(128)),
        requester=record_id(actor) if not actor.startswith("system:") else "",
    )
    if bound is not None:
        kind = kind_of(bound)
        name = bound.metadata.name
        uid = bound.metadata.uid
        if isinstance(bound, POD.message):
            node_uid = "" if node is None else node.metadata.uid
            claims = claims._replace(pod=name, pod_uid=uid, node=bound.spec.nodeName, node_uid=node_uid)
        elif kind is SECRET:
            claims = claims._replace(secret=name, secret_uid=uid)
        else:
            claims = claims._replace(node=name, node_uid=uid)
    return sign(claims, keys.keyring.token_keys[key_id]), claims


def audit_issued_token(claims: Claims) -> None:
    """Records a token's ID with the request that has got it, so that its later uses can be traced back."""
    CALLER.get().add_audit_annotation("authentication.kubernetes.io/issued-credential-id", f"JTI={claims.id}")


def first_token_signer(gate: Gate, objects: ObjectStore, informers: Informers) -> PodTokenSigner:
    """Returns a function that signs the initial ServiceAccount token for a new pod of the calling node.

    The leader sends that token along with the pod, which saves the agent a CreateToken call. The function
    must not block, so it returns b"" if it lacks a cached object or the keys, or if admission must review the
    request. The agent then calls CreateToken.
    """
    caller = CALLER.get()
    node = caller.user.node
    # This is the user system:node:NAME, against which admission rules are matched.
    author = authors.node_author(caller.user.node)
    # The token must record the ID of the credential that the node has used. `caller.credential` is that ID,
    # but is empty if the agent is connected to another master, which forwards its call to the leader. In that
    # case the ID is known only if the node has exactly one credential.
    credential_ids = (
        (caller.credential,) if caller.credential else gate.credential_cache.by_node.get(node, ())
    )
    if not node or len(credential_ids) != 1:
        return no_token
    holder = credential_ids[0]
    accounts = informers.of(SERVICE_ACCOUNT)
    nodes = informers.of(NODE)

    def first_token(pod: core.Pod) -> bytes:
        spec = pod.spec
        namespace = pod.metadata.namespace
        needs_token = spec.automountServiceAccountToken and not pod.status.HasField("startTime")
        is_mirror_pod = bool(mirrored_hash(pod))
        if not needs_token or spec.nodeName != node or is_mirror_pod or not gate.keys.has_keyring:
            return b""
        account_name = account_of(pod)
        account = accounts.get(namespace, account_name)
        node_object = nodes.get("", node)
        if account is None or node_object is None:
            return b""
        # An admission webhook or policy may have to review the TokenRequest.
        dispatcher = objects.review_dispatcher
        if dispatcher.wants_subresource(SERVICE_ACCOUNT, "token", namespace, account_name, author):
            return b""
        token, _ = signed_token(
            gate, account, (), MOUNTED_SECONDS, bound=pod, node=node_object, holder=holder
        )
        return token.encode()

    return first_token
