"""The conditions of a CustomResourceDefinition, which its strategy, its controllers and every master read."""

from typing import Final, NamedTuple

from orchestra.objects.times import time_from_ns
from orchestra.pb.apiextensions import CustomResourceDefinition

NAMES_ACCEPTED: Final = "NamesAccepted"
ESTABLISHED: Final = "Established"
TERMINATING: Final = "Terminating"
# Holds a deleted definition until all objects of its kind are gone.
CLEANUP: Final = "customresourcecleanup.apiextensions.k8s.io"


class Condition(NamedTuple):
    """A condition without its time."""

    type: str
    holds: bool
    reason: str
    message: str


DELETION_PENDING: Final = Condition(
    TERMINATING,
    True,
    "InstanceDeletionPending",
    "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon",
)


def holds(definition: CustomResourceDefinition, type_: str) -> bool:
    """Whether the definition has a condition with the status True."""
    return any(each.type == type_ and each.status == "True" for each in definition.status.conditions)


def set_condition(definition: CustomResourceDefinition, condition: Condition, now_ns: int) -> None:
    """Sets a condition in place. Its time changes only with its status."""
    conditions = definition.status.conditions
    found = next((each for each in conditions if each.type == condition.type), None)
    if found is None:
        found = conditions.add(type=condition.type)
    if found.status != str(condition.holds):
        found.lastTransitionTime.CopyFrom(time_from_ns(now_ns))
    found.status = str(condition.holds)
    found.reason = condition.reason
    found.message = condition.message
