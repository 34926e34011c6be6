"""The variable `authorizer` of admission. An expression builds a question, and the caller answers it."""

from collections.abc import Callable
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects.cel.types import object_type
from orchestra.objects.cel.values import Opaque

AUTHORIZER: Final = object_type("kubernetes.authorization.Authorizer", {})
PATH_CHECK: Final = object_type("kubernetes.authorization.PathCheck", {})
GROUP_CHECK: Final = object_type("kubernetes.authorization.GroupCheck", {})
RESOURCE_CHECK: Final = object_type("kubernetes.authorization.ResourceCheck", {})
DECISION: Final = object_type("kubernetes.authorization.Decision", {})


@dataclass(frozen=True, slots=True)
class AccessCheck:
    """Asks whether someone may do something to a resource, or to a path if `path` is set."""

    verb: str = ""
    # The namespace and name of the account that is asked about. None stands for the request's user.
    service_account: tuple[str, str] | None = None
    path: str = ""
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    # Both are as the expression wrote them, and may be malformed.
    field_selector: str = ""
    label_selector: str = ""


@dataclass(frozen=True, slots=True)
class Decision(Opaque):
    """The answer to an AccessCheck."""

    type_name = DECISION.name
    allowed: bool
    reason: str = ""
    error: str = ""


@dataclass(frozen=True, slots=True)
class Authorizer(Opaque):
    """The value of a variable of the type AUTHORIZER.

    A caller that must await the answer raises an exception of its own in `decide`, which ends the
    evaluation, and evaluates again when it has the answer. The cost limit allows two checks an expression.
    """

    type_name = AUTHORIZER.name
    decide: Callable[[AccessCheck], Decision]
    service_account: tuple[str, str] | None = None

    def resource_check(self, asked: AccessCheck) -> "ResourceCheck":
        """The value of `authorizer.requestResource`, a variable of the type RESOURCE_CHECK."""
        return ResourceCheck(self.decide, asked)


@dataclass(frozen=True, slots=True)
class Question(Opaque):
    """An AccessCheck that an expression is building."""

    decide: Callable[[AccessCheck], Decision]
    asked: AccessCheck


class PathCheck(Question):
    """A question about a path."""

    type_name = PATH_CHECK.name


class GroupCheck(Question):
    """A question that has its API group and needs a resource."""

    type_name = GROUP_CHECK.name


class ResourceCheck(Question):
    """A question about a resource."""

    type_name = RESOURCE_CHECK.name
