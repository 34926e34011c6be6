"""The two steps of a write that involve CEL: enforcing admission policies, and compiling new expressions.

Both import the CEL modules in a thread when they first need them, so that a cluster that does not use CEL
never loads them.
"""

from contextlib import suppress
from functools import partial
from typing import Any

from orchestra.aio.loading import import_in_thread
from orchestra.aio.long_work import compute_in_thread
from orchestra.objects.kinds import (
    MUTATING_WEBHOOK_CONFIGURATION,
    VALIDATING_ADMISSION_POLICY,
    VALIDATING_WEBHOOK_CONFIGURATION,
)
from orchestra.store.objects.admission.attributes import Attributes
from orchestra.store.objects.admission.contract import CREATE, UPDATE, Plugin, Request
from orchestra.store.objects.admission.policy.bindings import ParameterSource, bound_policies
from orchestra.store.objects.admission.reviewing import Reviewer


class PolicyReviewer(Reviewer):
    """The admission step that enforces ValidatingAdmissionPolicies.

    A matching policy is evaluated once for each binding, and each object that the binding's paramRef selects.
    """

    def __init__(self, objects: ParameterSource) -> None:
        """`objects` is the store in which a binding's paramRef is looked up."""
        self._objects = objects

    def wants(self, attributes: Attributes) -> bool:
        """Returns whether the rules of any policy match the request, so that `validate` has to run."""
        return any(
            each.match.matching_resource(attributes) for each in attributes.snapshot.memoized(bound_policies)
        )

    async def validate(self, attributes: Attributes) -> None:
        await import_in_thread("orchestra.store.objects.admission.policy.evaluation")
        from orchestra.store.objects.admission.policy.evaluation import PolicyReview

        review = PolicyReview(attributes, self._objects)
        for policy in attributes.snapshot.memoized(bound_policies):
            matched_resource = policy.match.matching_resource(attributes)
            if matched_resource and await policy.match.selectors.matches(attributes):
                await review.apply(policy, matched_resource)
        review.finish()


class CompiledExpressions(Plugin[Any]):
    """Compiles the expressions of a policy or a webhook configuration that is being written, in a thread.

    The validation that follows then finds them in the compiler's cache, and does not block the event loop.
    """

    kinds = (VALIDATING_ADMISSION_POLICY, MUTATING_WEBHOOK_CONFIGURATION, VALIDATING_WEBHOOK_CONFIGURATION)
    operations = (CREATE, UPDATE)

    async def mutate(self, request: Request[Any]) -> None:
        """Changes nothing. It is a mutating admission step only because those run before the validation."""
        obj = request.obj
        if request.kind is VALIDATING_ADMISSION_POLICY or any(each.matchConditions for each in obj.webhooks):
            await import_in_thread("orchestra.objects.expressions.compiling")
            from orchestra.objects.expressions.compiling import ExpressionsTooLarge, compile_all

            # If the expressions exceed the compiler's limits, the validation reports that to the user.
            with suppress(ExpressionsTooLarge):
                await compute_in_thread(partial(compile_all, obj), queue_name="compiling")
