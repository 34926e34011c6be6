"""Evaluates the CEL expressions of webhooks and admission policies for a request, without blocking the loop.

An evaluation first runs on the event loop with the cost budget QUICK_COST, which lasts about ten
milliseconds, and is repeated in a thread if it exceeds that.

CEL evaluation is synchronous, but the variable `authorizer` needs an asynchronous authorization check. So an
evaluation is aborted when it needs a decision that is not known yet, and is repeated once that is known.

The expressions of a webhook or policy see the objects in the API version that it asks for. "Programs" are its
compiled expressions.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, TypeVar

from orchestra.aio.long_work import compute_in_thread
from orchestra.apiserver.admission.attributes import Attributes, Json
from orchestra.apiserver.admission.configurations import ConfigurationSnapshot
from orchestra.objects.cel import QUICK_COST, AccessCheck, AccessDecision, Authorizer, CostBudget
from orchestra.objects.expressions.compiling import (
    AdmissionPrograms,
    ExpressionTexts,
    compile_cached,
    condition_texts,
)
from orchestra.objects.expressions.evaluating import Evaluation, InlineBudgetExceeded
from orchestra.objects.generic.documents import document_of
from orchestra.objects.kinds import NAMESPACE
from orchestra.objects.kinds.resources import Resource

T = TypeVar("T")

# The fields of a namespace's metadata that are hidden from expressions.
_HIDDEN_NAMESPACE_FIELDS: Final = ("managedFields", "ownerReferences")


class _AuthorizationNeeded(Exception):
    """Aborts an evaluation that needs a new authorization decision. The argument is the AccessCheck."""


async def conditions_hold(
    conditions: Sequence[Any], attributes: Attributes, resource: Resource
) -> bool | str:
    """Evaluates a webhook's `matchConditions` for a request.

    Returns whether they hold, or the text of an error, to which the failure policy applies.
    Raises: ApiError if the objects cannot be converted.
    """
    texts = condition_texts(conditions)
    programs_by_texts = attributes.snapshot.memoized(_new_program_cache)
    if texts not in programs_by_texts:
        programs_by_texts[texts] = await compile_programs(texts)
    expressions = Expressions(attributes)
    return await expressions.run(programs_by_texts[texts], resource, params=None, evaluate=Evaluation.match)


def _new_program_cache(snapshot: ConfigurationSnapshot) -> dict[ExpressionTexts, AdmissionPrograms]:
    """Creates the cache of compiled match conditions for a snapshot of the configurations.

    It needs no size limit, because it is dropped with the snapshot.
    """
    return {}


async def compile_programs(source: ExpressionTexts) -> AdmissionPrograms:
    """Compiles the expressions of a policy or a webhook in a thread."""
    return await compute_in_thread(partial(compile_cached, source), queue_name="compiling")


class Expressions:
    """The evaluations of one request. They run on the loop while they are cheap, and else in a thread."""

    def __init__(self, attributes: Attributes) -> None:
        self._attributes = attributes
        # The cost that evaluations may still spend on the event loop before yielding to it.
        self._inline_budget = CostBudget(QUICK_COST)
        self._decisions: dict[AccessCheck, AccessDecision] = {}

    async def run(
        self,
        programs: AdmissionPrograms,
        resource: Resource,
        params: Json | None,
        evaluate: Callable[[Evaluation], T],
    ) -> T:
        """Calls `evaluate` with an Evaluation of the programs for this request, and returns its result.

        params: the policy's parameter object, if any.
        Raises: ApiError.
        """
        values = await self._values(programs.used_variables, resource) | {"params": params}
        is_cheap = True
        while True:
            if self._inline_budget.cost_left < QUICK_COST // 2:
                self._inline_budget = CostBudget(QUICK_COST)
                await asyncio.sleep(0)
            try:
                if is_cheap:
                    return evaluate(Evaluation(programs, values, self._inline_budget))
                work = partial(evaluate, Evaluation(programs, values))
                return await compute_in_thread(work, queue_name="evaluating")
            except InlineBudgetExceeded:
                is_cheap = False
            except _AuthorizationNeeded as needed:
                authorize = self._attributes.snapshot.authorize
                access_check = needed.args[0]
                self._decisions[access_check] = (
                    AccessDecision(allowed=True)
                    if authorize is None
                    else await authorize(self._attributes.author, access_check)
                )

    def _decide(self, access_check: AccessCheck) -> AccessDecision:
        if access_check not in self._decisions:
            raise _AuthorizationNeeded(access_check)
        return self._decisions[access_check]

    async def _values(self, names: set[str], resource: Resource) -> dict[str, Any]:
        """Returns the values of the CEL variables in `names`, which are those that the expressions use."""
        attributes = self._attributes
        values = dict[str, Any]()
        if "object" in names or "oldObject" in names:
            values["object"], values["oldObject"] = await attributes.documents(resource)
        if "request" in names:
            values["request"] = attributes.admission_request(resource)
        if "namespaceObject" in names:
            values["namespaceObject"] = await self._namespace()
        authorizer = values["authorizer"] = Authorizer(self._decide)
        if "authorizer.requestResource" in names:
            request_check = AccessCheck(
                group=attributes.resource.group,
                resource=attributes.resource.plural,
                subresource=attributes.subresource,
                namespace=attributes.namespace,
                name=attributes.name,
            )
            values["authorizer.requestResource"] = authorizer.resource_check(request_check)
        return values

    async def _namespace(self) -> Json | None:
        attributes = self._attributes
        # A request about a Namespace has no `namespaceObject`.
        if attributes.resource.stored is NAMESPACE:
            return None
        namespace = await attributes.namespace_object()
        if namespace is None:
            return None
        document = document_of(Resource(NAMESPACE), namespace)
        for field in _HIDDEN_NAMESPACE_FIELDS:
            document["metadata"].pop(field, None)
        return document
