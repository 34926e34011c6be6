"""The authorization checks of admission policies, and the CEL variable `authorizer`."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from orchestra.apiserver.admission.contract import CREATE, UPDATE, Plugin, Request
from orchestra.apiserver.authors import Author
from orchestra.base.errors import Forbidden, Violation, invalid
from orchestra.objects.kinds import (
    MUTATING_ADMISSION_POLICY,
    MUTATING_ADMISSION_POLICY_BINDING,
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_ADMISSION_POLICY_BINDING,
    Kind,
)
from orchestra.objects.kinds.registry import Registry
from orchestra.security.access.calls import CALLER
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import Attributes, User, service_account_user

if TYPE_CHECKING:
    from orchestra.objects.cel import AccessCheck, AccessDecision
    from orchestra.objects.kinds.families import PolicyBindingSpecLike, PolicyLike

# The kind of the policy that each kind of binding names.
_POLICY_KINDS: "Final[Mapping[Kind, Kind[PolicyLike]]]" = {
    MUTATING_ADMISSION_POLICY_BINDING: MUTATING_ADMISSION_POLICY,
    VALIDATING_ADMISSION_POLICY_BINDING: VALIDATING_ADMISSION_POLICY,
}


async def authorize(gate: Gate, author: Author, check: "AccessCheck") -> "AccessDecision":
    """Evaluates a CEL expression's `authorizer….check()`. Raises: Unavailable.

    `author` is the user whose write is being admitted. The check is for that user, unless the expression
    names a ServiceAccount.
    """
    from orchestra.objects.cel import AccessDecision
    from orchestra.security.auth.controller_rights import allows_controller

    account = check.service_account
    user = User(author.name, author.groups) if account is None else service_account_user(*account)
    attributes = Attributes(
        check.verb,
        check.group,
        check.resource,
        check.namespace,
        check.name,
        check.subresource,
        path=check.path,
    )
    # Orchestra's controllers use the user names of Kubernetes' controllers, but get no RBAC bindings.
    if allows_controller(user, attributes):
        return AccessDecision(True, "allowed by the role of this controller in Kubernetes")
    try:
        is_allowed = await gate.allows(user, attributes)
        return AccessDecision(is_allowed, gate.authorizer.reason(user, attributes) if is_allowed else "")
    except Forbidden as error:
        return AccessDecision(False, error=error.message)


class ReadableParameters(Plugin[Any]):
    """Requires read access to a policy's parameters, because its messages or patches could reveal them."""

    kinds = (*_POLICY_KINDS, *_POLICY_KINDS.values())
    operations = (CREATE, UPDATE)
    needs_caller = True

    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def admit(self, request: Request[Any]) -> None:
        caller = CALLER.get()
        spec = request.obj.spec
        is_policy = request.kind not in _POLICY_KINDS
        field = "paramKind" if is_policy else "paramRef"
        relevant_fields = (field,) if is_policy else (field, "policyName")
        is_same = request.old is not None and all(
            getattr(spec, each) == getattr(request.old.spec, each) for each in relevant_fields
        )
        if is_same or not spec.HasField(field) or caller.user.is_superuser:
            return
        if is_policy:
            attributes, denial = self._for_policy(request.obj)
        else:
            attributes, denial = await self._for_binding(spec, _POLICY_KINDS[request.kind])
        if not await caller.may(attributes):
            why = f'Forbidden: user "{caller.user.name}" {denial}'
            raise invalid(
                request.kind.kind, request.name, [Violation(f"spec.{field}", why, "FieldValueForbidden")]
            )

    def _for_policy(self, policy: "PolicyLike") -> tuple[Attributes, str]:
        """Returns the permission that a policy's author needs, and the message if they lack it."""
        kind = policy.spec.paramKind
        group, resource = _parameter_resource(self._gate.authorizer.kinds, policy)
        return Attributes("get", group, resource, namespace="*", name="*"), (
            'must have "get" permission on all objects of the referenced paramKind '
            f"(kind={kind.kind}, apiVersion={kind.apiVersion})"
        )

    async def _for_binding(
        self, spec: "PolicyBindingSpecLike", policy_kind: "Kind[PolicyLike]"
    ) -> tuple[Attributes, str]:
        """Returns the permission that a binding's author needs, and the message if they lack it."""
        reference = spec.paramRef
        # `catch_up` is needed so that a policy that was just created is found.
        policies = self._gate.authorizer.cache(policy_kind)
        await self._gate.catch_up()
        policy = policies.get("", spec.policyName)
        group, resource = _parameter_resource(self._gate.authorizer.kinds, policy)
        verb = "get" if reference.name else "list"
        denial = f'does not have "{verb}" permission on the object referenced by paramRef'
        if resource == "*":
            denial = (
                f'does not have "{verb}" permission for all groups, versions and resources, which it needs '
                f"while the policy {spec.policyName} or its paramKind cannot be found"
            )
        return Attributes(verb, group, resource, reference.namespace, reference.name), denial


def _parameter_resource(kinds: Registry, policy: "PolicyLike | None") -> tuple[str, str]:
    """Returns the group and the resource of a policy's parameters, with "*" for what is not known."""
    if policy is None or not policy.spec.HasField("paramKind"):
        return "*", "*"
    kind = policy.spec.paramKind
    resource = kinds.named(kind.apiVersion, kind.kind)
    return kind.apiVersion.rpartition("/")[0], "*" if resource is None else resource.plural
