"""The CEL methods of the admission variable `authorizer`.

A chain such as `authorizer.group('').resource('pods').check('get')` builds an AccessCheck, and `check` passes
it to the authorizer's `decide` callback.
"""

from dataclasses import replace
from typing import Any, Final

from orchestra.objects import names
from orchestra.objects.cel.authorizer import (
    AUTHORIZER,
    DECISION,
    GROUP_CHECK,
    PATH_CHECK,
    RESOURCE_CHECK,
    AccessCheck,
    AccessDecision,
    Authorizer,
    CheckBuilder,
    GroupCheck,
    PathCheck,
    ResourceCheck,
)  # fmt: skip
from orchestra.objects.cel.budget import EvalRun
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.costs import CHECK_COST, PARSING_WORK, selector_cost
from orchestra.objects.cel.library.overloads import Function, method
from orchestra.objects.cel.types import BOOL, STRING


def _require_not_blank(label: str, text: str) -> str:
    # Only the start is examined, so that a huge string takes no time.
    if not text or text[:1024].isspace():
        raise EvalError(f"{label} must not be empty")
    return text


def _path(_: EvalRun, authorizer: Authorizer, path: str) -> PathCheck:
    access_check = AccessCheck(
        service_account=authorizer.service_account, path=_require_not_blank("path", path)
    )
    return PathCheck(authorizer.decide, access_check)


def _group(_: EvalRun, authorizer: Authorizer, group: str) -> GroupCheck:
    return GroupCheck(authorizer.decide, AccessCheck(service_account=authorizer.service_account, group=group))


def _service_account(run: EvalRun, authorizer: Authorizer, namespace: str, name: str) -> Authorizer:
    run.charge_work(PARSING_WORK + len(namespace) + len(name))
    if names.dns_subdomain(name):
        raise EvalError("Invalid service account name")
    if names.dns_label(namespace):
        raise EvalError("Invalid service account namespace")
    return Authorizer(authorizer.decide, (namespace, name))


def _field_setter(field: str) -> Function:
    """Returns the implementation of a method that sets this field of the AccessCheck."""

    def set_field(run: EvalRun, builder: CheckBuilder, text: str) -> ResourceCheck:
        # This pays for copying the AccessCheck.
        run.charge_work(PARSING_WORK)
        change: dict[str, Any] = {field: _require_not_blank(field, text) if field == "resource" else text}
        return ResourceCheck(builder.decide, replace(builder.access_check, **change))

    return set_field


def _check(_: EvalRun, builder: CheckBuilder, verb: str) -> AccessDecision:
    if isinstance(builder, PathCheck):
        _require_not_blank("HTTP request verb", verb)
    return builder.decide(replace(builder.access_check, verb=verb))


_SETTER_PARAMS: Final = (RESOURCE_CHECK, STRING)
OVERLOADS: Final = (
    method("path", (AUTHORIZER, STRING), PATH_CHECK, _path),
    method("group", (AUTHORIZER, STRING), GROUP_CHECK, _group),
    method("serviceAccount", (AUTHORIZER, STRING, STRING), AUTHORIZER, _service_account),
    method("resource", (GROUP_CHECK, STRING), RESOURCE_CHECK, _field_setter("resource")),
    *(
        method(name, _SETTER_PARAMS, RESOURCE_CHECK, _field_setter(name))
        for name in ("subresource", "namespace", "name")
    ),
    *(
        method(
            f"{prefix}Selector",
            _SETTER_PARAMS,
            RESOURCE_CHECK,
            _field_setter(f"{prefix}_selector"),
            lambda _, text: selector_cost(len(text)),
        )
        for prefix in ("field", "label")
    ),
    *(
        method("check", (receiver, STRING), DECISION, _check, lambda *_: CHECK_COST)
        for receiver in (PATH_CHECK, RESOURCE_CHECK)
    ),
    method("allowed", (DECISION,), BOOL, lambda _, decision: decision.allowed),
    method("reason", (DECISION,), STRING, lambda _, decision: decision.reason),
    method("errored", (DECISION,), BOOL, lambda _, decision: bool(decision.error)),
    method("error", (DECISION,), STRING, lambda _, decision: decision.error),
)
