"""The result of each check of an Ingress, a Gateway, a Gateway's route or a Service.

Before an observation is shown, `redacted` removes the details that the user may not read.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.formatting import sentence
from orchestra.objects.problems.problem import SEE_LEADERS_LOG
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import Attributes

# For this long after a change, something that is missing counts as in progress and not as a fault. A Helm
# chart creates its objects one after another, and a server needs a moment before it listens.
GRACE_NS: Final = 10 * NS_PER_SECOND

_SEVERITY: Final = {pb.BAD: 0, pb.BUSY: 1, pb.IDLE: 2, pb.WELL: 3}


class Cause(Enum):
    """The cause of a fault of a Service's port. Callers use it to filter faults or change their severity."""

    OTHER = auto()
    # The selector matches no pod.
    SELECTOR = auto()
    # The pods are ready, but do not serve the targetPort.
    TARGET_PORT = auto()
    # The workload has 0 replicas. Not used if Orchestra will scale it up as soon as a client connects.
    SCALED_TO_ZERO = auto()
    # A node cannot serve a port that the Service publishes on all nodes.
    PUBLISHED_PORT = auto()
    # The pods are not ready, which their application shows too.
    UNREADY_PODS = auto()
    # The certificate of an Ingress or a Gateway expires, or cannot be issued.
    CERTIFICATE = auto()


@dataclass(frozen=True, slots=True)
class Observation:
    """One statement about an object."""

    # BAD: requests fail. BUSY: a warning, or something in progress. IDLE: inactive on purpose. WELL: healthy.
    state: pb.State.ValueType
    # The message for the user, in whole sentences. It calls the checked object "it", not by its name.
    text: str
    # The RBAC permissions that a user needs to see the text and the advice, besides reading the object.
    required_permissions: tuple[Attributes, ...] = ()
    # How to fix the fault, and a shell command for that. Either may be "".
    advice: str = ""
    command: str = ""
    # Whether a BUSY observation is harmless or will probably go away. It is then shown only to a user who
    # asks about this object, with `orchestra why` or in the dashboard.
    is_minor: bool = False
    cause: Cause = Cause.OTHER
    # For Cause.TARGET_PORT: the name of a pod that does not listen on the port.
    pod: str = ""
    # For Cause.SELECTOR: the workload that the Service was evidently meant for.
    intended: ObjectName | None = None

    @property
    def is_problem(self) -> bool:
        """Whether the overview and `orchestra doctor` report it."""
        return self.state == pb.BAD or (self.state == pb.BUSY and not self.is_minor)

    @property
    def rank(self) -> tuple[int, bool]:
        """A key that sorts observations from the worst."""
        return _SEVERITY[self.state], self.is_minor

    def redacted(self, is_granted: Callable[[Attributes], bool]) -> "Observation":
        """Returns the observation, or only its state and a hint if the user lacks a required permission."""
        lacking = next((each for each in self.required_permissions if not is_granted(each)), None)
        if lacking is None:
            return self
        what = {pb.BAD: "It has a fault. To see the cause", pb.BUSY: "It has a warning. To see it"}
        where = f" in the namespace {lacking.namespace}" if lacking.namespace else ""
        text = f"{what.get(self.state, 'To see more')}, you need the right to list {lacking.resource}{where}."
        return Observation(self.state, text, is_minor=self.is_minor)


def unchecked(failure: str) -> Observation:
    """Stands in for the observations about an object whose check has failed."""
    return Observation(pb.BAD, f"Its check {failure}.", advice=sentence(SEE_LEADERS_LOG))


def worst_first(observations: Iterable[Observation]) -> list[Observation]:
    """Returns the observations without duplicates, the worst one first."""
    return sorted(dict.fromkeys(observations), key=lambda each: each.rank)
