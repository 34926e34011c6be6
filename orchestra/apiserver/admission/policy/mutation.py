"""Applies the MutatingAdmissionPolicies that match a request, in the order of their names.

Source: k8s.io/apiserver/pkg/admission/plugin/policy/mutating.
"""

from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.admission.attributes import Attributes, Json, internal_error
from orchestra.apiserver.admission.contract import Reinvocation, run_in_thread_if_long
from orchestra.apiserver.admission.expressions import Expressions, compile_programs
from orchestra.apiserver.admission.policy.bindings import ParameterSource
from orchestra.apiserver.admission.policy.parameters import Misconfigured, Parameters
from orchestra.base.errors import ApiError, BadRequest, Forbidden, Violation
from orchestra.base.offloading import OFFLOAD_THRESHOLD_BYTES
from orchestra.objects.expressions.compiling import policy_texts
from orchestra.objects.expressions.evaluating import Evaluation
from orchestra.objects.expressions.patches import MutationFailed, Patch, patched
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.ownership.layouts import DEDUCED, Layout, layout_of
from orchestra.objects.ownership.scopes import layout_in
from orchestra.objects.patches.values import exceeds_size, json_equal
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.objects.syntax.json_values import check_depth_and_size

if TYPE_CHECKING:
    from orchestra.apiserver.admission.policy.bindings import MutatingBinding, MutatingPolicy

# How many failures a denial lists as its causes.
_CAUSES_MAX: Final = 64


class _Invocation(NamedTuple):
    """A policy and a binding that match the request."""

    policy: "MutatingPolicy"
    binding: "MutatingBinding"
    # The API version in which the policy sees the object.
    resource: Resource
    parameters: Iterable[Json | None]


class _Failure(NamedTuple):
    message: str
    # Of the Status. Its code is 403 in any case.
    reason: str


class PolicyMutation:
    """One round of all mutating policies for one request."""

    def __init__(self, attributes: Attributes, objects: ParameterSource, reinvocation: Reinvocation) -> None:
        self._attributes = attributes
        self._reinvocation = reinvocation
        self._parameters = Parameters(attributes, objects)
        self._expressions = Expressions(attributes)
        self._failures: list[_Failure] = []
        self._has_applied = False

    async def run(self, policies: "Sequence[MutatingPolicy]") -> None:
        """Changes the request's object. Raises: ApiError."""
        # The selectors see the labels from before this round, but match conditions see each change.
        invocations = [each for policy in policies for each in await self._invocations_of(policy)]
        for invocation in invocations:
            for params in invocation.parameters:
                await self._invoke(invocation, params)
        if self._failures:
            raise self._denial()
        if self._has_applied and not self._reinvocation.round:
            # As in Kubernetes, any patch causes a second round, even for the last policy or without effect.
            self._reinvocation.record_change()

    async def _invocations_of(self, policy: "MutatingPolicy") -> list[_Invocation]:
        resource = await policy.match.matches(self._attributes)
        if resource is None:
            return []
        try:
            params_resource = await self._parameters.resource_of(policy.spec)
        except Misconfigured as error:
            self._fail(policy, _Failure(f'policy "{policy.name}" denied request: {error}', "Forbidden"))
            return []
        invocations = []
        for binding in policy.bindings:
            if await binding.match.matches(self._attributes):
                try:
                    parameters = await self._parameters.documents(params_resource, binding.spec)
                except Misconfigured as error:
                    self._fail(policy, _Failure(_denied(policy, binding, error), "Forbidden"))
                else:
                    invocations.append(_Invocation(policy, binding, resource, parameters))
        return invocations

    async def _invoke(self, invocation: _Invocation, params: Json | None) -> None:
        """Makes a policy's changes with one parameter object. A failed one does not affect the others."""
        policy, binding, resource, _ = invocation
        step = binding, str(params["metadata"]["name"]) if params else ""
        if not self._reinvocation.is_due(step):
            return
        policy.programs = policy.programs or await compile_programs(policy_texts(policy.spec))
        evaluate = partial(self._expressions.run, policy.programs, resource, params)
        matches = await evaluate(Evaluation.match)
        if isinstance(matches, str):
            self._fail(policy, _Failure(_denied(policy, binding, matches), "Invalid"))
        if matches is not True:
            return
        before, _ = await self._attributes.documents(resource)
        for mutation in policy.programs.mutations:
            await yield_if_due(for_response=True)
            try:
                patch = await self._expressions.run(
                    policy.programs, resource, params, partial(Evaluation.patch, mutation=mutation)
                )
                await self._apply(invocation, patch)
                self._has_applied = True
            except MutationFailed as error:
                self._fail(policy, _Failure(_denied(policy, binding, error), "Invalid"))
        after, _ = await self._attributes.documents(resource)
        self._reinvocation.record_step(step, policy.spec.reinvocationPolicy, has_changed=after != before)

    async def _apply(self, invocation: _Invocation, patch: Patch) -> None:
        """Patches the request's object. Raises: MutationFailed, ApiError."""
        attributes = self._attributes
        resource = invocation.resource
        before, _ = await attributes.documents(resource)
        assert before is not None, "policies do not mutate deletes"
        is_long = (
            attributes.is_large
            or exceeds_size(patch, OFFLOAD_THRESHOLD_BYTES)
            or (isinstance(patch, list) and any(each["op"] == "copy" for each in patch))
        )

        def changed_document() -> Any:
            after = patched(before, patch, _layout(attributes, resource))
            check_depth_and_size(after, "the patched object", strategy_of(resource.stored).values_max)
            return None if json_equal(after, before) else after

        try:
            after = await run_in_thread_if_long(is_long, changed_document)
            if after is not None:
                await attributes.replace_object(resource, after, is_long=is_long, strict=True)
        except BadRequest as error:
            why = error.message[:2048]
            if isinstance(patch, dict):
                raise MutationFailed(f"error applying patch: {why}") from None
            # As in Kubernetes, the failurePolicy does not apply to this error.
            raise internal_error(
                f"the JSON patch of policy '{invocation.policy.name}' with binding "
                f"'{invocation.binding.name}' does not apply: {why}"
            ) from None

    def _fail(self, policy: "MutatingPolicy", failure: _Failure) -> None:
        if not policy.ignores_errors and len(self._failures) < _CAUSES_MAX:
            self._failures.append(failure)

    def _denial(self) -> ApiError:
        first = self._failures[0]
        # This only supplies the kind and the name.
        refusal = self._attributes.forbidden(first.message)
        causes = [Violation("", each.message, "") for each in self._failures]
        error = Forbidden(first.message, kind=refusal.kind, name=refusal.name, violations=causes)
        resource = self._attributes.resource
        details = {
            "name": refusal.name,
            "group": resource.group,
            "kind": resource.plural,
            "causes": [{"message": each.message} for each in self._failures],
        }
        error.given_status = {
            "message": first.message,
            "reason": first.reason,
            "code": 403,
            "details": {key: value for key, value in details.items() if value},
        }
        return error


def _denied(policy: "MutatingPolicy", binding: "MutatingBinding", why: Exception | str) -> str:
    return f"policy '{policy.name}' with binding '{binding.name}' denied request: {why}"


def _layout(attributes: Attributes, resource: Resource) -> Layout:
    """Returns the merge schema of the request's object."""
    if attributes.subresource_type is None:
        return layout_in(resource)
    # The options of a CONNECT are JSON without a schema.
    if isinstance(attributes.obj, dict):
        return DEDUCED
    message_type: Any = type(attributes.obj)
    return layout_of(message_type)
