"""The admission plugins that depend on the caller: node restriction, RBAC escalation, limits and warnings.

They find the caller in the context variable `CALLER`. A right is one verb on one resource, expressed as
`Attributes`.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from itertools import islice
from time import perf_counter
from typing import TYPE_CHECKING, Any, ClassVar, Final

from orchestra.apiserver.admission.contract import CREATE, DELETE, UPDATE, Operation, Plugin, Request
from orchestra.apiserver.authors import Author
from orchestra.base.errors import Forbidden, forbidden, invalid, not_found
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.codec import to_manifest
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import (
    BY_NAME,
    CERTIFICATE_SIGNING_REQUEST,
    CLUSTER_ROLE,
    CLUSTER_ROLE_BINDING,
    CLUSTER_TRUST_BUNDLE,
    CSI_NODE,
    ENDPOINT_SLICE,
    LEASE,
    NAMESPACE,
    NODE,
    PERSISTENT_VOLUME_CLAIM,
    POD,
    POD_CERTIFICATE_REQUEST,
    RESOURCE_CLAIM,
    RESOURCE_SLICE,
    ROLE,
    ROLE_BINDING,
    SECRET,
    ApiObject,
    Kind,
)
from orchestra.objects.kinds.families import RoleBindingLike
from orchestra.objects.network.endpoint_weights import BACKEND_NAMESPACE, backend_namespace_of
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.pods.admission.pod_security import (
    LABEL_PREFIX,
    PRIVILEGED,
    level_of,
    pinned_minor,
    violations,
)
from orchestra.objects.pods.isolation import COMPOSE_FILES_ORIGIN, DEPLOYERS, DOCKER_SOCKET
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import rbac
from orchestra.security.access.admission.certificate_signing import require_for_signer, review_request
from orchestra.security.access.admission.restores import ForeignRevisions, KeptExemptions, RestoredObjects
from orchestra.security.access.admission.validating_policies import ReadableParameters
from orchestra.security.access.calls import CALLER
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.filters.audit import REQUEST
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import EVERYTHING, Attributes, User
from orchestra.security.auth.rules import covers, expand_rules
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RoleLike
    from orchestra.pb import certificates, discovery

# How many single rights `NoEscalation` checks in one role. The role `admin` has about 400.
_RIGHTS_MAX: Final = 5000
# How many missing rights an error of `NoEscalation` lists.
_SHOWN_MAX: Final = 10
# How long `NoEscalation` computes before it yields to the event loop.
_TIME_SLICE_SECONDS: Final = 0.002


# Adds the annotation DEPLOYERS to a pod or a pod template that asks for Docker's socket.
RecordDeployers = Callable[[Gate, EncryptedStore, Request], Awaitable[None]]


def caller_plugins(
    gate: Gate, store: EncryptedStore, record_deployers: RecordDeployers | None
) -> tuple[Plugin[Any], ...]:
    """Returns the admission plugins that depend on the caller, in the order in which they run."""
    return (
        AuditedObject(gate, store),
        NodeRestriction(gate, store),
        RightToCreate(gate, store),
        CallerObjectLimit(gate, store),
        NoEscalation(gate, store),
        ReadableParameters(gate),
        TrustBundleAttest(gate, store),
        SigningRequests(gate, store),
        PodCertificateRequests(gate, store),
        GatewaySlices(gate, store),
        ClaimStatusRights(gate, store),
        RecordedDeployers(gate, store, record_deployers),
        TrustedFilesOrigin(gate, store),
        PodSecurityWarnings(gate, store),
        RestoredObjects(gate),
        KeptExemptions(gate),
        ForeignRevisions(gate),
    )


def calling_author(gate: Gate, store: EncryptedStore) -> Author:
    """Returns the caller of the current API request, as webhooks and admission policies see it."""
    caller = CALLER.get()

    def annotate(key: str, value: str, quoted_kind: Kind | None) -> None:
        # `quoted_kind` is set if `value` may contain data from an object of that kind, as a webhook's patch
        # of a Secret does. The annotation is then logged only if the contents of such objects may be logged.
        if quoted_kind is None or _audits_objects(gate, store, quoted_kind):
            caller.add_audit_annotation(key, value)

    user = caller.user
    return Author(user.name, user.groups, user.uid, user.extras, annotate, caller.seconds_left)


def _audits_objects(gate: Gate, store: EncryptedStore, kind: Kind) -> bool:
    """Whether the audit log gets the contents of a kind's objects. It never gets encrypted ones."""
    return gate.audit.level == REQUEST and not store.encrypts(kind)


class _CallerPlugin(Plugin[Any]):
    operations: ClassVar[Collection[Operation]] = (CREATE, UPDATE)
    needs_caller = True

    def __init__(self, gate: Gate, store: EncryptedStore) -> None:
        self._gate = gate
        self._store = store


class AuditedObject(_CallerPlugin):
    """Adds the written object to the audit record at the audit level Request, unless its kind is encrypted.

    Status updates are left out, except those of a CertificateSigningRequest.
    """

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        is_routine = subresource == "status" and kind is not CERTIFICATE_SIGNING_REQUEST
        return operation in self.operations and not is_routine

    async def admit(self, request: Request) -> None:
        if _audits_objects(self._gate, self._store, request.kind):
            manifest = await request.run_pure_step(lambda: to_manifest(with_expanded_fields(request.obj)))
            CALLER.get().add_audit_field("requestObject", manifest)


class NodeRestriction(_CallerPlugin):
    """Lets a node write only its own objects, and not fields such as its own taints or podCIDRs."""

    kinds = (NODE, POD, PERSISTENT_VOLUME_CLAIM, LEASE, CSI_NODE, RESOURCE_SLICE, CERTIFICATE_SIGNING_REQUEST)
    operations = (CREATE, UPDATE, DELETE)
    # None means all subresources.
    subresources = None

    async def mutate(self, request: Request) -> None:
        """Checks a node's write, without mutating the object.

        The check cannot be in `admit`, which is skipped for an update that changes nothing. Such an update
        responds with the whole object, so a node could read another node's object by sending an empty patch.
        """
        node = CALLER.get().user.node
        if not node:
            return
        from orchestra.security.access.authz.node_restriction import write_refusal

        if why := write_refusal(node, request):
            raise request.forbidden(why)
        if request.kind is POD and request.operation is CREATE:
            nodes = self._gate.authorizer.cache(NODE)
            await self._gate.authorizer.catch_up()
            owner = nodes.get("", node)
            if owner is None:
                raise not_found(NODE.resource, node)
            expected = owner.metadata.uid
            # `write_refusal` has checked that this is a mirror pod, whose only owner is the Node.
            given = request.obj.metadata.ownerReferences[0].uid
            if given != expected:
                raise request.forbidden(f"node {node} UID mismatch: expected {expected} got {given}")

    async def mutate_again(self, request: Request) -> None:
        """Does nothing. By default, this hook repeats `mutate` after a webhook has patched the object.

        That would hold the node responsible for the webhook's changes.
        """


class RightToCreate(_CallerPlugin):
    """Requires the right to create when an apply or an update creates the object.

    Such a request was authorized only for `patch` or `update`. The check includes the object's name. So, as
    in Kubernetes, an RBAC rule with `resourceNames` can allow this create, although it cannot allow a POST.
    """

    operations = (CREATE,)

    async def admit(self, request: Request) -> None:
        caller = CALLER.get()
        requested = request.write_options.resource or request.kind
        if not caller.user.is_superuser:
            await caller.require(
                Attributes("create", requested.group, requested.plural, request.namespace, request.name)
            )


class CallerObjectLimit(_CallerPlugin):
    """Enforces the master's flag --caller-objects, a built-in quota for all callers but cluster-admins.

    It limits the number of objects of one kind in one namespace, and the replicas of one workload.
    """

    subresources = ("", "scale")

    async def admit(self, request: Request[Any]) -> None:
        kind = request.kind
        new = request.obj
        old = request.old
        user = CALLER.get().user
        limit = self._gate.limits.objects
        problem = ""
        if not limit or user.is_superuser:
            return
        if kind.scalable and new.spec.replicas > max(limit, 0 if old is None else old.spec.replicas):
            problem = f"it asks for more than {limit} replicas"
        elif old is None:
            prefix = kind.key(new.metadata.namespace, name="").encode()
            found = await self._store.range(
                Range(prefix, prefix_end(prefix), count_only=True, serializable=True)
            )
            if found.count >= limit:
                scope = " in this namespace" if kind.namespaced else ""
                problem = f"there are already {limit} {kind.plural}{scope}"
        # Only a cluster-admin is allowed EVERYTHING.
        if problem and not await self._gate.allows(user, EVERYTHING):
            raise _forbidden(
                kind, new, f"exceeded quota: {problem}, the limit of the master's --caller-objects"
            )


class RecordedDeployers(_CallerPlugin):
    """Records who has written a pod or a pod template that has Docker's socket."""

    def __init__(self, gate: Gate, store: EncryptedStore, record: RecordDeployers | None) -> None:
        super().__init__(gate, store)
        self._record = record

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        # A pod's status and its binding can change its annotations too.
        has_template = kind.is_built_in and not subresource and template_of(kind.new()) is not None
        return operation in self.operations and (kind is POD or has_template)

    async def mutate(self, request: Request) -> None:
        template = request.obj if request.kind is POD else template_of(request.obj)
        assert template is not None
        annotations = template.metadata.annotations
        if DOCKER_SOCKET in annotations and self._record is not None:
            await self._record(self._gate, self._store, request)
        elif DEPLOYERS in annotations:
            del annotations[DEPLOYERS]

    async def admit(self, request: Request) -> None:
        # A write of this subresource discards the changes to the metadata, also those of `mutate`.
        if request.subresource == "ephemeralcontainers":
            await self.mutate(request)


class TrustedFilesOrigin(_CallerPlugin):
    """Lets only a cluster-admin say where a restore writes the files of a Compose project."""

    kinds = (SECRET,)

    async def mutate(self, request: Request) -> None:
        annotations = request.obj.metadata.annotations
        if COMPOSE_FILES_ORIGIN in annotations and not await self._gate.allows(CALLER.get().user, EVERYTHING):
            del annotations[COMPOSE_FILES_ORIGIN]


class NoEscalation(_CallerPlugin):
    """Lets a role or a binding grant only rights that its writer has.

    As in Kubernetes, a writer who is allowed the verb `escalate` (for roles) or `bind` is exempt.
    """

    kinds = (ROLE, CLUSTER_ROLE, ROLE_BINDING, CLUSTER_ROLE_BINDING)

    async def admit(self, request: Request[Any]) -> None:
        user = CALLER.get().user
        if user.is_superuser or _changes_only_ownership(request.obj, request.old):
            return
        if request.kind in (ROLE, CLUSTER_ROLE):
            await self._check_role(user, request.kind, request.obj, request.old)
        else:
            await self._check_binding(user, request)

    async def _check_role(self, user: User, kind: Kind, new: "RoleLike", old: "RoleLike | None") -> None:
        # A create has no name in its URL. So, as in Kubernetes, no rule with resourceNames can authorize it.
        name = "" if CALLER.get().verb == "create" else new.metadata.name
        if await self._gate.allows(
            user, Attributes("escalate", kind.group, kind.plural, new.metadata.namespace, name)
        ):
            return
        if kind is CLUSTER_ROLE and any(
            isinstance(each, rbac.ClusterRole) and each.HasField("aggregationRule") for each in (new, old)
        ):
            raise _forbidden(kind, new, "must have cluster-admin privileges to use the aggregationRule")
        await self._check_held(user, kind, new, new.rules)

    async def _check_binding(self, user: User, request: Request[RoleBindingLike]) -> None:
        new = request.obj
        roles: Kind[Any] = BY_NAME[new.roleRef.kind]
        name = new.roleRef.name
        if await self._gate.allows(
            user, Attributes("bind", roles.group, roles.plural, new.metadata.namespace, name)
        ):
            return
        # The cache that `role_of` reads is current, because `allows` calls `catch_up` before it denies.
        role = self._gate.authorizer.role_of(new)
        if role is None and request.dry_run:
            # The role may be in an earlier manifest of the same dry run, and so was never stored.
            role = request.write_options.planned_object(
                roles, new.metadata.namespace if roles.namespaced else "", name
            )
        if role is None:
            raise not_found(roles.resource, name)
        await self._check_held(user, request.kind, new, role.rules)

    async def _check_held(
        self, user: User, kind: Kind, new: ApiObject, rules: Sequence[rbac.PolicyRule]
    ) -> None:
        """Raises Forbidden unless the user holds every right that `rules` grant."""
        held = list(self._gate.authorizer.rules_of(user, new.metadata.namespace))
        # Skip the rules that the user holds verbatim. Add-ons aggregate their rules into the role `admin`,
        # which can then exceed _RIGHTS_MAX, and its holders must still be able to bind it.
        same_rules = {rule.SerializeToString() for rule in held}
        others = (rule for rule in rules if rule.SerializeToString() not in same_rules)
        granted = list(islice(expand_rules(others), _RIGHTS_MAX + 1))
        if len(granted) > _RIGHTS_MAX:
            raise _forbidden(kind, new, f"it grants more than {_RIGHTS_MAX} single rights: split the role")
        missing = []
        slice_ends_at = 0.0
        for right in granted:
            if not covers(held, right):
                missing.append(_describe_right(right))
            if len(missing) > _SHOWN_MAX:
                break
            now = perf_counter()
            if now > slice_ends_at:
                slice_ends_at = now + _TIME_SLICE_SECONDS
                await asyncio.sleep(0)
        if missing:
            shown = ", ".join(missing[:_SHOWN_MAX])
            if len(missing) > _SHOWN_MAX:
                shown += ", …"
            groups = " ".join(f'"{each}"' for each in user.groups)
            who = f'user "{user.name}" (groups=[{groups}])'
            raise _forbidden(
                kind, new, f"{who} is attempting to grant RBAC permissions not currently held: {shown}"
            )


def _changes_only_ownership(new: ApiObject, old: ApiObject | None) -> bool:
    """Whether an update changes only finalizers and owner references, as garbage collection does."""
    if old is None:
        return False
    new = copy_of(new)
    old = copy_of(old)
    for obj in (new, old):
        for field in ("finalizers", "ownerReferences", "managedFields"):
            obj.metadata.ClearField(field)
    return bool(with_expanded_fields(new) == with_expanded_fields(old))


class TrustBundleAttest(_CallerPlugin):
    """Requires the right to attest for the signer that a ClusterTrustBundle names."""

    kinds = (CLUSTER_TRUST_BUNDLE,)

    async def admit(self, request: "Request[certificates.ClusterTrustBundle]") -> None:
        if request.obj.spec.signerName and not CALLER.get().user.is_superuser:
            await require_for_signer("attest", request.obj.spec.signerName)


class SigningRequests(_CallerPlugin):
    """Records the requester in a CertificateSigningRequest, and requires the rights to approve and sign."""

    kinds = (CERTIFICATE_SIGNING_REQUEST,)
    subresources = None

    async def admit(self, request: "Request[certificates.CertificateSigningRequest]") -> None:
        if why := await review_request(request.obj, request.old, request.subresource):
            raise request.forbidden(why)


class PodCertificateRequests(_CallerPlugin):
    """Confines a node to requests for its own pods, and requires the right to sign for an answer."""

    kinds = (POD_CERTIFICATE_REQUEST,)
    operations = (CREATE, UPDATE, DELETE)
    subresources = None

    async def admit(self, request: "Request[certificates.PodCertificateRequest]") -> None:
        # This runs after all mutations, because signers trust what is stored.
        from orchestra.security.access.admission.pod_certificates import check_answer, node_refusal

        node = CALLER.get().user.node
        why = await node_refusal(self._gate.authorizer, node, request) if node else ""
        if why:
            raise request.forbidden(why)
        if request.subresource == "status":
            await check_answer(request, self._gate.authorizer.clock.wall_ns() // NS_PER_SECOND)


class PodSecurityWarnings(_CallerPlugin):
    """Applies the Pod Security modes `warn` and `audit` of a namespace to pods and pod templates."""

    subresources = ("", "ephemeralcontainers")

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        has_pods = kind is POD or strategy_of(kind).pod_template(kind.new()) is not None
        return has_pods and super().wants(kind, operation, subresource)

    async def admit(self, request: Request[Any]) -> None:
        kind = request.kind
        new = request.obj
        old = request.old
        pod = new if kind is POD else strategy_of(kind).pod_template(new)
        if pod is None or (kind is POD and old is not None and old.spec == new.spec):
            return
        namespaces = self._gate.authorizer.cache(NAMESPACE)
        # The store's revisions begin at 1, so this waits only until the cache has its initial list.
        await namespaces.wait_revision(1)
        if (namespace := namespaces.get("", new.metadata.namespace)) is None:
            return
        labels = namespace.metadata.labels
        warn, audit = (level_of(labels, mode) for mode in ("warn", "audit"))
        if warn != PRIVILEGED:
            problem = await request.run_pure_step(lambda: violations(pod, warn, pinned_minor(labels, "warn")))
            if problem:
                CALLER.get().warn(f"would violate {problem}")
        if audit != PRIVILEGED:
            problem = await request.run_pure_step(
                lambda: violations(pod, audit, pinned_minor(labels, "audit"))
            )
            if problem:
                CALLER.get().add_audit_annotation(
                    f"{LABEL_PREFIX}audit-violations", f"would violate {problem}"
                )


class GatewaySlices(_CallerPlugin):
    """Keeps a user from writing an EndpointSlice that may lead wherever another namespace's slices may."""

    kinds = (ENDPOINT_SLICE,)

    async def admit(self, request: "Request[discovery.EndpointSlice]") -> None:
        is_foreign = backend_namespace_of(request.obj) != request.obj.metadata.namespace
        if is_foreign and not await self._gate.allows(CALLER.get().user, EVERYTHING):
            raise request.forbidden(f"only the Gateway controller may write a slice with {BACKEND_NAMESPACE}")


class ClaimStatusRights(_CallerPlugin):
    """Refuses a scheduler or a driver that lacks resourceclaims/binding or resourceclaims/driver."""

    kinds = (RESOURCE_CLAIM,)
    operations = (UPDATE,)
    subresources = ("status",)

    async def admit(self, request: Request[Any]) -> None:
        from orchestra.security.access.admission.resource_claims import needed_rights

        caller = CALLER.get()
        verb = "patch" if caller.verb == "patch" else "update"
        for options, violation in needed_rights(caller.user, verb, request.obj, request.existing):
            if not any([await caller.may(each) for each in options]):
                raise invalid(RESOURCE_CLAIM.kind, request.name, [violation])


def _describe_right(right: Attributes) -> str:
    """Describes a right for an error message, as in `update deployments.apps/scale web`."""
    resource = ".".join(filter(None, (right.resource, right.group)))
    resource = "/".join(filter(None, (resource, right.subresource)))
    return " ".join(filter(None, (right.verb, right.path, resource, right.name)))


def _forbidden(kind: Kind, obj: ApiObject, why: str) -> Forbidden:
    name = obj.metadata.name
    return forbidden(kind.resource, name, why)
