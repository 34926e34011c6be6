"""The two steps of a write that involve CEL: enforcing admission policies, and compiling new expressions.

Both import the CEL modules in a thread when they first need them, so that a cluster that does not use CEL
never loads them.
"""

from contextlib import suppress
from functools import partial
from typing import Any, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.long_work import compute_in_thread
from orchestra.apiserver.admission.attributes import Attributes
from orchestra.apiserver.admission.contract import CREATE, DELETE, UPDATE, Plugin, Reinvocation, Request
from orchestra.apiserver.admission.policy.bindings import ParameterSource, bound_policies, mutating_policies
from orchestra.apiserver.admission.reviewing import Reviewer
from orchestra.objects.kinds import (
    MUTATING_ADMISSION_POLICY,
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_WEBHOOK_CONFIGURATION,
)

_POLICY_KINDS: Final = (MUTATING_ADMISSION_POLICY, VALIDATING_ADMISSION_POLICY)


class PolicyReviewer(Reviewer):
    """The admission step that enforces mutating and validating admission policies.

    A matching policy is evaluated once for each binding, and each object that the binding's paramRef selects.
    """

    def __init__(self, objects: ParameterSource) -> None:
        """`objects` is the store in which a binding's paramRef is looked up."""
        self._objects = objects

    def wants(self, attributes: Attributes) -> bool:
        snapshot = attributes.snapshot
        return _may_mutate(attributes) or any(
            each.match.matching_resource(attributes) for each in snapshot.memoized(bound_policies)
        )

    async def mutate(self, attributes: Attributes, reinvocation: Reinvocation) -> None:
        if not _may_mutate(attributes):
            return
        await import_in_thread("orchestra.apiserver.admission.policy.mutation")
        from orchestra.apiserver.admission.policy.mutation import PolicyMutation

        policies = attributes.snapshot.memoized(mutating_policies)
        await PolicyMutation(attributes, self._objects, reinvocation).run(policies)

    async def validate(self, attributes: Attributes) -> None:
        await import_in_thread("orchestra.apiserver.admission.policy.evaluation")
        from orchestra.apiserver.admission.policy.evaluation import PolicyReview

        review = PolicyReview(attributes, self._objects)
        for policy in attributes.snapshot.memoized(bound_policies):
            if matched_resource := await policy.match.matches(attributes):
                await review.apply(policy, matched_resource)
        review.finish()


def _may_mutate(attributes: Attributes) -> bool:
    """Returns whether the rules of a mutating policy match. The operation `*` does not include DELETE."""
    policies = attributes.snapshot.memoized(mutating_policies)
    return attributes.operation != DELETE and any(
        each.match.matching_resource(attributes) for each in policies
    )


class CompiledExpressions(Plugin[Any]):
    """Compiles the expressions of a policy or a webhook configuration that is being written, in a thread.

    The validation that follows then finds them in the compiler's cache, and does not block the event loop.
    """

    kinds = (*_POLICY_KINDS, MUTATING_WEBHOOK_CONFIGURATION, VALIDATING_WEBHOOK_CONFIGURATION)
    operations = (CREATE, UPDATE)

    async def mutate(self, request: Request[Any]) -> None:
        """Changes nothing. It is a mutating admission step only because those run before the validation."""
        obj = request.obj
        if request.kind in _POLICY_KINDS or any(each.matchConditions for each in obj.webhooks):
            await import_in_thread("orchestra.objects.expressions.compiling")
            from orchestra.objects.expressions.compiling import ExpressionsTooLarge, compile_all

            # If the expressions exceed the compiler's limits, the validation reports that to the user.
            with suppress(ExpressionsTooLarge):
                await compute_in_thread(partial(compile_all, obj), queue_name="compiling")
