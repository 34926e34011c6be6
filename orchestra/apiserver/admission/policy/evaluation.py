"""Evaluates the ValidatingAdmissionPolicies that match a request, and applies their bindings' actions.

Source: k8s.io/apiserver/pkg/admission/plugin/policy.
"""

import json
from collections import defaultdict
from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from orchestra.apiserver.admission.attributes import Attributes, Json
from orchestra.apiserver.admission.expressions import Expressions, compile_programs
from orchestra.apiserver.admission.policy.bindings import ParameterSource
from orchestra.apiserver.admission.policy.parameters import Misconfigured, Parameters
from orchestra.base.errors import ApiError, Forbidden, Invalid, TooLarge, Violation
from orchestra.objects.expressions.compiling import policy_texts
from orchestra.objects.expressions.evaluating import Evaluation, PolicyFailure, PolicyVerdict
from orchestra.objects.kinds.resources import Resource

if TYPE_CHECKING:
    from orchestra.apiserver.admission.policy.bindings import ValidatingBinding, ValidatingPolicy

# The error for each `reason` of a failed validation. Any other reason gives Invalid.
_ERRORS: Final[Mapping[str, type[ApiError]]] = {"Forbidden": Forbidden, "RequestEntityTooLarge": TooLarge}
_FAILURES_KEY: Final = "validation.policy.admission.k8s.io/validation_failure"
# The limit on a request's warnings, on its audited failures, and on the values of each audit annotation.
_REPORTED_MAX: Final = 64


class PolicyReview:
    """The evaluation of all policies for one request.

    The first denial refuses the request, but only in `finish`, so that later policies can still warn and
    audit.
    """

    def __init__(self, attributes: Attributes, objects: ParameterSource) -> None:
        self._attributes = attributes
        self._parameters = Parameters(attributes, objects)
        self._expressions = Expressions(attributes)
        self._denial: PolicyFailure | None = None
        # An ordered set.
        self._warnings: dict[str, None] = {}
        self._audited_failures: list[Json] = []

    async def apply(self, policy: "ValidatingPolicy", resource: Resource) -> None:
        """Evaluates a policy that matches the request. Raises: ApiError.

        The policy's expressions see the request's objects converted to the API version of `resource`.
        """
        attributes = self._attributes
        try:
            params_resource = await self._parameters.resource_of(policy.spec)
        except Misconfigured as error:
            self._fail(policy, None, str(error))
            return
        # For each key of the policy's auditAnnotations, the ordered set of its values.
        annotations: defaultdict[str, dict[str, None]] = defaultdict(dict)
        evaluate = partial(Evaluation.verdict, spec=policy.spec)
        for binding in policy.bindings:
            if not await binding.match.matches(attributes):
                continue
            try:
                parameters = await self._parameters.documents(params_resource, binding.spec)
            except Misconfigured as error:
                self._fail(policy, binding, str(error))
                continue
            policy.programs = policy.programs or await compile_programs(policy_texts(policy.spec))
            for params in parameters:
                verdict = await self._expressions.run(policy.programs, resource, params, evaluate)
                self._record_failures(policy, binding, verdict)
                for key, value in verdict.annotations:
                    if len(annotations[key]) < _REPORTED_MAX:
                        annotations[key][value] = None
        for key, values in annotations.items():
            attributes.annotate(f"{policy.name}/{key}", ", ".join(values))

    def _record_failures(
        self, policy: "ValidatingPolicy", binding: "ValidatingBinding", verdict: PolicyVerdict
    ) -> None:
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

    def _fail(self, policy: "ValidatingPolicy", binding: "ValidatingBinding | None", why: str) -> None:
        """Applies the failurePolicy to an error. It can deny the request regardless of validationActions."""
        if not policy.ignores_errors:
            self._deny(policy, binding, PolicyFailure(why))

    def _deny(
        self, policy: "ValidatingPolicy", binding: "ValidatingBinding | None", failure: PolicyFailure
    ) -> None:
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


def _describe_policy(policy: "ValidatingPolicy", binding: "ValidatingBinding | None") -> str:
    name = f"ValidatingAdmissionPolicy '{policy.name}'"
    return name if binding is None else f"{name} with binding '{binding.name}'"
