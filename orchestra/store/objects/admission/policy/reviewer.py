"""The places of CEL in the chain. Its modules load when a cluster first has an expression."""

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
from orchestra.store.objects.admission.policy.bindings import Parameters, in_force
from orchestra.store.objects.admission.reviewing import Reviewer


class PolicyReviewer(Reviewer):
    """Evaluates each policy that matches a request, once for each of its bindings and their parameters."""

    def __init__(self, objects: Parameters) -> None:
        self._objects = objects

    def wants(self, attributes: Attributes) -> bool:
        return any(each.match.form(attributes) for each in attributes.configured.derived(in_force))

    async def validate(self, attributes: Attributes) -> None:
        review = (await import_in_thread("orchestra.store.objects.admission.policy.evaluation")).Review(
            attributes, self._objects
        )
        for policy in attributes.configured.derived(in_force):
            form = policy.match.form(attributes)
            if form and await policy.match.selectors.select(attributes):
                await review.apply(policy, form)
        review.finish()


class CompiledExpressions(Plugin[Any]):
    """Compiles an object's expressions in a thread, so that its validation finds them compiled."""

    kinds = (VALIDATING_ADMISSION_POLICY, MUTATING_WEBHOOK_CONFIGURATION, VALIDATING_WEBHOOK_CONFIGURATION)
    operations = (CREATE, UPDATE)

    async def mutate(self, request: Request[Any]) -> None:
        obj = request.obj
        if request.kind is VALIDATING_ADMISSION_POLICY or any(each.matchConditions for each in obj.webhooks):
            compiling = await import_in_thread("orchestra.objects.expressions.compiling")
            # The validation reports that.
            with suppress(compiling.TooMuch):
                await compute_in_thread(partial(compiling.compile_all, obj), "compiling")
