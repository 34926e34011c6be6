"""The methods of `authorizer`, which build an AccessCheck and ask it."""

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
    Authorizer,
    Decision,
    GroupCheck,
    PathCheck,
    Question,
    ResourceCheck,
)  # fmt: skip
from orchestra.objects.cel.budget import Run
from orchestra.objects.cel.errors import EvalError
from orchestra.objects.cel.library.costs import CHECK_COST, PARSING_WORK, selector_cost
from orchestra.objects.cel.library.overloads import Function, method
from orchestra.objects.cel.types import BOOL, STRING


def _required(what: str, text: str) -> str:
    if not text or text[:1024].isspace():
        raise EvalError(f"{what} must not be empty")
    return text


def _path(_: Run, authorizer: Authorizer, path: str) -> PathCheck:
    asked = AccessCheck(service_account=authorizer.service_account, path=_required("path", path))
    return PathCheck(authorizer.decide, asked)


def _group(_: Run, authorizer: Authorizer, group: str) -> GroupCheck:
    return GroupCheck(authorizer.decide, AccessCheck(service_account=authorizer.service_account, group=group))


def _service_account(run: Run, authorizer: Authorizer, namespace: str, name: str) -> Authorizer:
    run.work(PARSING_WORK + len(namespace) + len(name))
    if names.dns_subdomain(name):
        raise EvalError("Invalid service account name")
    if names.dns_label(namespace):
        raise EvalError("Invalid service account namespace")
    return Authorizer(authorizer.decide, (namespace, name))


def _setting(field: str) -> Function:
    def narrowed(run: Run, question: Question, text: str) -> ResourceCheck:
        run.work(PARSING_WORK)
        change: dict[str, Any] = {field: _required(field, text) if field == "resource" else text}
        return ResourceCheck(question.decide, replace(question.asked, **change))

    return narrowed


def _check(_: Run, question: Question, verb: str) -> Decision:
    if isinstance(question, PathCheck):
        _required("HTTP request verb", verb)
    return question.decide(replace(question.asked, verb=verb))


_NARROWING: Final = (RESOURCE_CHECK, STRING)
OVERLOADS: Final = (
    method("path", (AUTHORIZER, STRING), PATH_CHECK, _path),
    method("group", (AUTHORIZER, STRING), GROUP_CHECK, _group),
    method("serviceAccount", (AUTHORIZER, STRING, STRING), AUTHORIZER, _service_account),
    method("resource", (GROUP_CHECK, STRING), RESOURCE_CHECK, _setting("resource")),
    *(
        method(name, _NARROWING, RESOURCE_CHECK, _setting(name))
        for name in ("subresource", "namespace", "name")
    ),
    *(
        method(
            f"{of}Selector",
            _NARROWING,
            RESOURCE_CHECK,
            _setting(f"{of}_selector"),
            lambda _, text: selector_cost(len(text)),
        )
        for of in ("field", "label")
    ),
    *(
        method("check", (of, STRING), DECISION, _check, lambda *_: CHECK_COST)
        for of in (PATH_CHECK, RESOURCE_CHECK)
    ),
    method("allowed", (DECISION,), BOOL, lambda _, decision: decision.allowed),
    method("reason", (DECISION,), STRING, lambda _, decision: decision.reason),
    method("errored", (DECISION,), BOOL, lambda _, decision: bool(decision.error)),
    method("error", (DECISION,), STRING, lambda _, decision: decision.error),
)
