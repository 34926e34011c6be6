"""The types and values behind the CEL variable `authorizer`, which admission expressions can use.

An expression such as `authorizer.group('apps').resource('deployments').check('get')` builds an AccessCheck
step by step. The code that evaluates the expression supplies the `decide` callback, which authorizes it.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from orchestra.objects.cel.types import object_type
from orchestra.objects.cel.values import Opaque

# These CEL types have no fields, so an expression can only call their methods.
AUTHORIZER: Final = object_type("kubernetes.authorization.Authorizer", {})
PATH_CHECK: Final = object_type("kubernetes.authorization.PathCheck", {})
GROUP_CHECK: Final = object_type("kubernetes.authorization.GroupCheck", {})
RESOURCE_CHECK: Final = object_type("kubernetes.authorization.ResourceCheck", {})
DECISION: Final = object_type("kubernetes.authorization.Decision", {})


@dataclass(frozen=True, slots=True)
class AccessCheck:
    """A query whether a user may apply a verb to a resource, or to a non-resource URL if `path` is set."""

    verb: str = ""
    # The namespace and name of the ServiceAccount to authorize. None means the user who made the request.
    service_account: tuple[str, str] | None = None
    path: str = ""
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    # Both selectors are the unparsed text from the expression, and may be malformed.
    field_selector: str = ""
    label_selector: str = ""


@dataclass(frozen=True, slots=True)
class AccessDecision(Opaque):
    """The authorizer's result for an AccessCheck."""

    type_name = DECISION.name
    allowed: bool
    reason: str = ""
    error: str = ""


@dataclass(frozen=True, slots=True)
class Authorizer(Opaque):
    """The value of a variable of the type AUTHORIZER.

    Evaluation is synchronous, but authorization may need I/O. If `decide` does not have the decision yet, it
    raises an exception, which aborts the evaluation. The code that supplied `decide` catches it, awaits the
    decision, and evaluates the expression again. There are few such repetitions, because Kubernetes' cost
    limit allows only two authorization checks in one expression.
    """

    type_name = AUTHORIZER.name
    decide: Callable[[AccessCheck], AccessDecision]
    # As in AccessCheck. The CEL method `serviceAccount()` sets it.
    service_account: tuple[str, str] | None = None

    def resource_check(self, access_check: AccessCheck) -> "ResourceCheck":
        """Builds the value of Kubernetes' CEL variable `authorizer.requestResource`.

        `access_check` names the resource, namespace and name of the request that is being admitted.
        """
        return ResourceCheck(self.decide, access_check)


@dataclass(frozen=True, slots=True)
class CheckBuilder(Opaque):
    """An incomplete AccessCheck that an expression is building, with the callback that will decide it."""

    decide: Callable[[AccessCheck], AccessDecision]
    access_check: AccessCheck


class PathCheck(CheckBuilder):
    """A check of a non-resource URL: the result of `authorizer.path(...)`."""

    type_name = PATH_CHECK.name


class GroupCheck(CheckBuilder):
    """A check that has an API group and still needs a resource: the result of `authorizer.group(...)`."""

    type_name = GROUP_CHECK.name


class ResourceCheck(CheckBuilder):
    """A check of a resource: the result of `.resource(...)` and of the methods that narrow it."""

    type_name = RESOURCE_CHECK.name
