"""Evaluates the ValidatingAdmissionPolicies that match a request, and applies their bindings' actions.

Source: k8s.io/apiserver/pkg/admission/plugin/policy.
"""

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.base.errors import ApiError, BadRequest, Forbidden, Invalid, NotFound, TooLarge, Violation
from orchestra.objects.expressions.compiling import policy_texts
from orchestra.objects.expressions.evaluating import Evaluation, PolicyFailure, PolicyVerdict
from orchestra.objects.generic.documents import document_of
from orchestra.objects.kinds import (
    ApiObject,
    Kind,
)
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.selectors import selector_from
from orchestra.store.objects.admission.attributes import Attributes, Json
from orchestra.store.objects.admission.expressions import Expressions, compile_programs
from orchestra.store.objects.admission.policy.bindings import BoundPolicy, ParameterSource, PolicyBinding

if TYPE_CHECKING:
    from orchestra.pb import admissionregistration

# The error for each `reason` of a failed validation. Any other reason gives Invalid.
_ERRORS: Final[Mapping[str, type[ApiError]]] = {"Forbidden": Forbidden, "RequestEntityTooLarge": TooLarge}
_FAILURES_KEY: Final = "validation.policy.admission.k8s.io/validation_failure"
# The limit on a request's warnings, on its audited failures, and on the values of each audit annotation.
_REPORTED_MAX: Final = 64
# Once a write is conditional on this many other objects being unchanged, `_parameter_by_name` adds no more.
_PRECONDITIONS_MAX: Final = 32


class _Misconfigured(Exception):
    """A binding cannot be evaluated. The policy's failure policy applies."""


class PolicyReview:
    """The evaluation of all policies for one request.

    The first denial refuses the request, but only in `finish`, so that later policies can still warn and
    audit.
    """

    def __init__(self, attributes: Attributes, objects: ParameterSource) -> None:
        self._attributes = attributes
        self._objects = objects
        self._expressions = Expressions(attributes)
        self._denial: PolicyFailure | None = None
        # An ordered set.
        self._warnings: dict[str, None] = {}
        self._audited_failures: list[Json] = []

    async def apply(self, policy: BoundPolicy, resource: Resource) -> None:
        """Evaluates a policy that matches the request. Raises: ApiError.

        The policy's expressions see the request's objects converted to the API version of `resource`.
        """
        attributes = self._attributes
        param_kind = policy.spec.paramKind
        if param_kind.kind and attributes.kinds.named(param_kind.apiVersion, param_kind.kind) is None:
            # A master that has just started may not know the kind yet.
            await self._objects.crd_cache.catch_up()
        params_resource = attributes.kinds.named(param_kind.apiVersion, param_kind.kind)
        if policy.spec.HasField("paramKind") and params_resource is None:
            # Go prints a GroupVersionKind of the core group with a leading slash.
            slash = "" if "/" in param_kind.apiVersion else "/"
            kind = f"{slash}{param_kind.apiVersion}, Kind={param_kind.kind}"
            why = f"failed to configure policy: failed to find resource referenced by paramKind: '{kind}'"
            self._fail(policy, None, why)
            return
        # For each key of the policy's auditAnnotations, the ordered set of its values.
        annotations: defaultdict[str, dict[str, None]] = defaultdict(dict)
        evaluate = partial(Evaluation.verdict, spec=policy.spec)
        for binding in policy.bindings:
            if not (
                binding.match.matching_resource(attributes)
                and await binding.match.selectors.matches(attributes)
            ):
                continue
            try:
                parameters = await self._parameters(params_resource, binding.spec)
            except _Misconfigured as error:
                self._fail(policy, binding, f"failed to configure binding: {error}")
                continue
            policy.programs = policy.programs or await compile_programs(policy_texts(policy.spec))
            for each in parameters:
                params = (
                    None if params_resource is None or each is None else document_of(params_resource, each)
                )
                verdict = await self._expressions.run(policy.programs, resource, params, evaluate)
                self._record_failures(policy, binding, verdict)
                for key, value in verdict.annotations:
                    if len(annotations[key]) < _REPORTED_MAX:
                        annotations[key][value] = None
        for key, values in annotations.items():
            attributes.annotate(f"{policy.name}/{key}", ", ".join(values))

    async def _parameters(
        self, resource: Resource | None, binding: "admissionregistration.ValidatingAdmissionPolicyBindingSpec"
    ) -> Sequence[ApiObject | None]:
        """Returns the parameter objects of a binding, or [None] if it uses no parameters.

        Raises: _Misconfigured.
        """
        if resource is None or not binding.HasField("paramRef"):
            return [None]
        reference = binding.paramRef
        namespace = (reference.namespace or self._attributes.namespace) if resource.namespaced else ""
        if resource.namespaced and not namespace:
            raise _Misconfigured(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
            )
        if reference.namespace and not resource.namespaced:
            raise _Misconfigured("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
        found: Sequence[ApiObject]
        if reference.name:
            found = await self._parameter_by_name(resource.stored, namespace, reference.name)
        else:
            labels = selector_from(reference.selector)
            found = (await self._objects.list(resource.stored, namespace, labels=labels)).items
        if not found and reference.parameterNotFoundAction == "Deny":
            raise _Misconfigured("no params found for policy binding with `Deny` parameterNotFoundAction")
        # Custom objects may be stored in another version than the one that paramKind names.
        return found if resource.stored.is_built_in else await self._objects.converted(found, resource)

    async def _parameter_by_name(self, kind: Kind, namespace: str, name: str) -> list[ApiObject]:
        """Returns a list with the named parameter object, or an empty list if it does not exist.

        `Attributes.lookup` reads from a cache, which may be stale. So it adds a precondition to the write
        under review: the write commits only if the object is unchanged. A transaction can hold only so many
        preconditions. Once there are too many, the object is read directly from the store, which adds none.
        """
        write_preconditions = self._attributes.lookup_request.preconditions
        if len(write_preconditions) < _PRECONDITIONS_MAX:
            found = await self._attributes.lookup(kind, name, namespace)
            return [] if found is None else [found]
        try:
            return [await self._objects.get(kind, namespace, name)]
        except (BadRequest, NotFound):
            return []

    def _record_failures(self, policy: BoundPolicy, binding: PolicyBinding, verdict: PolicyVerdict) -> None:
        """Records the failed validations of one evaluation, according to the binding's validationActions."""
        actions = binding.spec.validationActions
        for failure in verdict.failures:
            if failure.is_error and policy.ignores_errors:
                continue
            if "Deny" in actions:
                self._deny(policy, binding, failure)
            if "Warn" in actions and len(self._warnings) < _REPORTED_MAX:
                self._warnings[
                    f"Validation failed for {_describe_policy(policy, binding)}: {failure.message}"
                ] = None
            if "Audit" in actions and len(self._audited_failures) < _REPORTED_MAX:
                self._audited_failures.append(
                    {
                        "message": failure.message,
                        "policy": policy.name,
                        "binding": binding.name,
                        "expressionIndex": failure.index_,
                        "validationActions": list(actions),
                    }
                )
        for error in verdict.annotation_errors:
            self._fail(policy, binding, error)

    def _fail(self, policy: BoundPolicy, binding: PolicyBinding | None, why: str) -> None:
        """Applies the failurePolicy to an error. It can deny the request regardless of validationActions."""
        if not policy.ignores_errors:
            self._deny(policy, binding, PolicyFailure(why))

    def _deny(self, policy: BoundPolicy, binding: PolicyBinding | None, failure: PolicyFailure) -> None:
        if self._denial is None:
            self._denial = failure._replace(
                message=f"{_describe_policy(policy, binding)} denied request: {failure.message}"
            )

    def finish(self) -> None:
        """Reports the failures. Raises: the ApiError of the first denial."""
        attributes = self._attributes
        denial = self._denial
        for warning in self._warnings:
            attributes.warn(warning)
        if self._audited_failures:
            attributes.annotate(_FAILURES_KEY, json.dumps(self._audited_failures, separators=(",", ":")))
        if denial is not None:
            # This only supplies the wording `pods "web" is forbidden: ...`, the kind and the name.
            refusal = attributes.forbidden(denial.message)
            # The cause has a message, but no field path and no reason.
            causes = [Violation("", denial.message, "")]
            error = _ERRORS.get(denial.reason, Invalid)
            raise error(refusal.message, kind=refusal.kind, name=refusal.name, violations=causes)


def _describe_policy(policy: BoundPolicy, binding: PolicyBinding | None) -> str:
    name = f"ValidatingAdmissionPolicy '{policy.name}'"
    return name if binding is None else f"{name} with binding '{binding.name}'"
