"""Makes the tokens of ServiceAccounts, for users and for the pods of nodes."""

from collections.abc import Sequence
from typing import Final

from orchestra.base.errors import BadRequest, Forbidden
from orchestra.control.agents.delivery.pod_token import PodTokenSigner, no_token
from orchestra.objects.kinds import NODE, POD, SECRET, SERVICE_ACCOUNT, ApiObject, kind_of
from orchestra.objects.pods.service_accounts import TOKEN_SECONDS_MIN, account_of, projected_tokens
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import authentication, core
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.pki.service_account_tokens import DEFAULT_AUDIENCES, Claims, sign
from orchestra.store.informer import Informers
from orchestra.store.objects import ObjectStore, authors
from orchestra.store.objects.admission.attributes import ObjectType
from orchestra.store.objects.options import DEFAULT_OPTIONS, WriteOptions

TOKEN_SECONDS_MAX: Final = 1 << 32
# As in Kubernetes, a mounted token is renewed often and lasts long: programs may read it only once, and a
# master's clock may jump. It ends with its pod in any case.
MOUNTED_SECONDS: Final = 365 * 86400
# A token can end with an object of these kinds.
BOUND_KINDS: Final = (POD, SECRET, NODE)
_AUDIENCES_CHARS_MAX: Final = 4096
_TOKEN_REQUEST: Final = ObjectType("authentication.k8s.io/v1", "TokenRequest")


def check_terms(audiences: Sequence[str], seconds: int) -> None:
    """Raises BadRequest unless a token can have these audiences and last this long."""
    if not TOKEN_SECONDS_MIN <= seconds <= TOKEN_SECONDS_MAX:
        raise BadRequest("a token lasts for at least 10 minutes, and at most 136 years")
    if len(",".join(audiences)) > _AUDIENCES_CHARS_MAX:
        raise BadRequest(f"the audiences have more than {_AUDIENCES_CHARS_MAX} characters")


def check_node_token(node: str, bound: ApiObject | None, request: authentication.TokenRequestSpec) -> None:
    """Raises Forbidden unless a node asks for a token that a volume of one of its pods has."""
    audiences = list(request.audiences) or [""]
    if not isinstance(bound, POD.message):
        raise Forbidden("node requested token not bound to a pod")
    if not request.boundObjectRef.uid:
        raise Forbidden("node requested token with a pod binding without a uid")
    if bound.spec.nodeName != node or mirrored_hash(bound):
        raise Forbidden("node requested token bound to a pod scheduled on a different node")
    if len(audiences) > 1:
        raise Forbidden("node may only request 0 or 1 audiences")
    if all(each.audience != audiences[0] for each in projected_tokens(bound)):
        raise Forbidden(f'audience "{audiences[0]}" not found in pod spec volume')


async def reviewed_request(
    objects: ObjectStore,
    namespace: str,
    account: str,
    request: authentication.TokenRequest,
    *,
    dry_run: bool = False,
    write_options: WriteOptions = DEFAULT_OPTIONS,
) -> authentication.TokenRequest:
    """Returns a request for an account's token as webhooks have left it. Raises: ApiError."""
    metadata = request.metadata
    metadata.namespace = metadata.namespace or namespace
    metadata.name = metadata.name or account
    # A node asks its leader, whose copy is as new as the binding of the pod.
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
    """Returns a new token of an account, and what it says. The master's keys have to be ready.

    The token ends with the object `bound`, and with the credential `holder` of the node that asks for it.
    `node` is the Node of a bound pod, if that exists.
    """
    keys = gate.keys
    now = gate.records.now_seconds()
    own = account.metadata
    key = keys.trust.authorities[-1].id
    claims = Claims(
        key, own.namespace, own.name, own.uid, tuple(audiences) or DEFAULT_AUDIENCES, now, now + seconds,
        holder=holder,
    )  # fmt: skip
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
    return sign(claims, keys.keyring.token_keys[key]), claims


def first_token_signer(gate: Gate, objects: ObjectStore, informers: Informers) -> PodTokenSigner:
    """Returns what signs the tokens that go to the calling node with its new pods, which saves a call each.

    It signs what CreateToken would answer. Where that takes a read, a wait or a webhook, it signs nothing,
    and the agent calls.
    """
    caller = CALLER.get()
    node = caller.user.node
    author = authors.node_author(caller.user.node)
    # A session that another master relays does not show the node's credential.
    holders = (caller.credential,) if caller.credential else gate.records.by_node.get(node, ())
    if not node or len(holders) != 1:
        return no_token
    accounts = informers.of(SERVICE_ACCOUNT)
    nodes = informers.of(NODE)

    def first_token(pod: core.Pod) -> bytes:
        spec = pod.spec
        namespace = pod.metadata.namespace
        is_new = spec.automountServiceAccountToken and not pod.status.HasField("startTime")
        if not is_new or spec.nodeName != node or mirrored_hash(pod) or not gate.keys.has_keyring:
            return b""
        account, host = accounts.get(namespace, name := account_of(pod)), nodes.get("", node)
        if account is None or host is None:
            return b""
        if objects.review_dispatcher.wants_subresource(SERVICE_ACCOUNT, "token", namespace, name, author):
            return b""
        token, _ = signed_token(gate, account, (), MOUNTED_SECONDS, bound=pod, node=host, holder=holders[0])
        return token.encode()

    return first_token
