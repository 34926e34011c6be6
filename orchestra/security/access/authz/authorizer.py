"""Decides whether a user may make a request, by RBAC and the Node authorizer, from cached objects.

Bindings are indexed by "subject keys" of the form NAMESPACE/KIND/NAME, one for each of their subjects. For
example, "dev/User/ann" finds the RoleBindings in the namespace dev that name the user ann. NAMESPACE is empty
for a ClusterRoleBinding. KIND is User (also for a ServiceAccount) or Group.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import Forbidden
from orchestra.informers import Informer, Informers
from orchestra.objects.kinds import (
    CLUSTER_ROLE,
    CLUSTER_ROLE_BINDING,
    ROLE,
    ROLE_BINDING,
    ApiObject,
    Kind,
    ObjectT,
)
from orchestra.pb import rbac
from orchestra.security.auth.model import Attributes, User
from orchestra.security.auth.node_authorizer import allows_node_or_join_token
from orchestra.security.auth.rules import allows, binding_subject_keys, user_subject_keys
from orchestra.store.mvcc.model import Range

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import RoleBindingLike, RoleLike

_BY_SUBJECT: Final = "subject"
# The same keys with an empty NAMESPACE, which find a subject's RoleBindings in all namespaces.
_BY_SUBJECT_ANYWHERE: Final = "subject-anywhere"
# Limits on what one decision may examine: the number of rules plus bindings, and the roles' total size.
_RULES_AND_BINDINGS_MAX: Final = 2000
_ROLES_BYTES_MAX: Final = 512 << 10


def _keys_without_namespace(binding: rbac.RoleBinding) -> list[str]:
    return [key.removeprefix(binding.metadata.namespace) for key in binding_subject_keys(binding)]


class CachingAuthorizer:
    """The authorizer of a master.

    Each cache starts when it is first needed. A decision for a superuser needs none. A cache may lag behind
    the store, so call `catch_up` and ask again before rejecting a caller.
    """

    def __init__(self, objects: ObjectStore) -> None:
        self._objects = objects
        self.kinds = objects.kinds
        self.clock = objects.clock
        self.informers = Informers(objects)
        self._caches: dict[Kind, Informer[Any]] = {}
        # The coroutine function that keeps the caches up to date, until it is cancelled.
        self.run = self.informers.run
        # Called when a cached object is deleted or an RBAC object changes, since a user may then have lost a
        # permission.
        self.on_permission_loss: Callable[[], None] = lambda: None

    def cache(self, kind: Kind[ObjectT]) -> Informer[ObjectT]:
        """Returns the cache of a kind, and starts it if necessary."""
        cache = self._caches.get(kind)
        if cache is None:
            cache = self._caches[kind] = self.informers.of(kind)
            if kind in (ROLE_BINDING, CLUSTER_ROLE_BINDING):
                cache.add_index(_BY_SUBJECT, binding_subject_keys)
            if kind is ROLE_BINDING:
                cache.add_index(_BY_SUBJECT_ANYWHERE, _keys_without_namespace)

            def changed(old: ApiObject | None, new: ApiObject | None) -> None:
                if new is None or (old is not None and kind.group == ROLE.group):
                    self.on_permission_loss()

            cache.subscribe(changed)
        return cache

    def cache_roles(self) -> None:
        """Starts the caches of all four RBAC kinds, so that one `catch_up` fills them all."""
        for kind in (CLUSTER_ROLE_BINDING, ROLE_BINDING, CLUSTER_ROLE, ROLE):
            self.cache(kind)

    async def catch_up(self) -> None:
        """Waits until the caches have every write so far. Raises: StoreUnavailable, DeadlineExceeded."""
        # The store is read only to learn its current revision.
        revision = (await self._objects.store.range(Range(b"/", count_only=True))).revision
        for cache in tuple(self._caches.values()):
            await cache.wait_revision(revision)

    def allows(self, user: User, attributes: Attributes) -> bool:
        """Whether the user may make the request, according to the caches as they are now."""
        return (
            user.is_superuser
            or allows_node_or_join_token(user, attributes, self._belongs_to_node)
            # A request with a `path` is for a non-resource URL, to which only cluster-wide rules apply.
            or allows(self.rules_of(user, "" if attributes.path else attributes.namespace), attributes)
        )

    def reason(self, user: User, attributes: Attributes) -> str:
        """Describes the first binding that allows a request, in Kubernetes' words.

        Returns "" for a superuser, for an agent, and if no binding allows the request.
        """
        if user.is_superuser or user.node:
            return ""
        for binding in self._bindings(user, "" if attributes.path else attributes.namespace):
            role = self.role_of(binding)
            if role is not None and allows(role.rules, attributes):
                metadata = binding.metadata
                reference = binding.roleRef
                keys = user_subject_keys(user, metadata.namespace)
                subject = next(
                    s
                    for s, key in zip(binding.subjects, binding_subject_keys(binding), strict=True)
                    if key in keys
                )
                named = (
                    f'RoleBinding "{metadata.name}/{metadata.namespace}"'
                    if metadata.namespace
                    else f'ClusterRoleBinding "{metadata.name}"'
                )
                subject_name = subject.name
                if subject.kind == "ServiceAccount":
                    subject_name += f"/{subject.namespace or metadata.namespace}"
                granted = f'{reference.kind} "{reference.name}" to {subject.kind} "{subject_name}"'
                return f"RBAC: allowed by {named} of {granted}"
        return ""

    def rules_of(self, user: User, namespace: str) -> Iterator[rbac.PolicyRule]:
        """Yields the rules of the user's roles in a namespace, or with "" the cluster-wide rules.

        Raises: Forbidden if there are too many. Without a limit, a namespace's admin could make each decision
        take seconds.
        """
        seen_roles = set()
        rules_and_bindings = 0
        roles_bytes = 0
        for binding in self._bindings(user, namespace):
            role = self.role_of(binding)
            rules: Sequence[rbac.PolicyRule] = ()
            if role is not None and id(role) not in seen_roles:
                seen_roles.add(id(role))
                rules = role.rules
                roles_bytes += role.ByteSize()
            rules_and_bindings += 1 + len(rules)
            if rules_and_bindings > _RULES_AND_BINDINGS_MAX or roles_bytes > _ROLES_BYTES_MAX:
                raise Forbidden(
                    f'the roles of User "{user.name}" here have more than {_RULES_AND_BINDINGS_MAX} '
                    "rules and bindings, or 512 KiB: remove some"
                )
            yield from rules

    def _bindings(self, user: User, namespace: str) -> "Iterator[RoleBindingLike]":
        self.cache_roles()
        scopes: tuple[tuple[Kind[RoleBindingLike], str], ...] = (
            (CLUSTER_ROLE_BINDING, ""),
            (ROLE_BINDING, namespace),
        )
        for kind, scope in scopes:
            for key in user_subject_keys(user, scope):
                bindings = self.cache(kind).by_index(_BY_SUBJECT, key)
                yield from (binding for binding in bindings if binding.metadata.namespace == scope)

    def all_bindings(self, user: User) -> "Iterator[RoleBindingLike]":
        """Yields the user's ClusterRoleBindings, and then its RoleBindings of all namespaces."""
        yield from self._bindings(user, "")
        for key in user_subject_keys(user, ""):
            yield from self.cache(ROLE_BINDING).by_index(_BY_SUBJECT_ANYWHERE, key)

    def role_of(self, binding: "RoleBindingLike") -> "RoleLike | None":
        """Returns the role that a binding grants, or None if it does not exist."""
        kind: Kind[RoleLike] = ROLE if binding.roleRef.kind == ROLE.kind else CLUSTER_ROLE
        # The cache of a cluster-scoped kind ignores the namespace.
        return self.cache(kind).get(binding.metadata.namespace, binding.roleRef.name)

    def _belongs_to_node(self, node: str, attributes: Attributes) -> bool:
        """Whether the object that a request names belongs to a node, for the Node authorizer.

        A pod, for example, does if its spec.nodeName is that node. A Secret does if one of the node's pods,
        other than a mirror pod, refers to it.
        """
        from orchestra.security.access.authz.node_restriction import is_bound

        return is_bound(self.cache, node, attributes)
