"""Defines Observation, the result of each check of a site, and what a caller may learn of one."""

from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Final

from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import Attributes

# For this long after a change, something that is missing counts as on its way. A chart creates its objects
# one after another, and a server needs a moment before it listens.
GRACE_NS: Final = 10 * NS_PER_SECOND

_SEVERITY: Final = {pb.BAD: 0, pb.BUSY: 1, pb.IDLE: 2, pb.WELL: 3}


class Cause(Enum):
    """Where the fault of a Service's port lies."""

    OTHER = auto()
    # The selector matches no pod.
    SELECTOR = auto()
    # The pods are ready, but do not serve the targetPort.
    TARGET_PORT = auto()
    # The workload wants no pod, and no connection wakes it.
    SCALED_TO_ZERO = auto()


@dataclass(frozen=True, slots=True)
class Observation:
    """One statement about an object."""

    # BAD: requests fail. BUSY: a warning, or something on its way. IDLE or WELL: no fault.
    state: pb.State.ValueType
    # Whole sentences, in which "it" is the object.
    text: str
    # The rights that a caller needs for the text and the advice, beside the right to read the object.
    needs: tuple[Attributes, ...] = ()
    # What helps, and the command for it, if there is one.
    advice: str = ""
    command: str = ""
    # A BUSY observation that will probably pass by itself, or does no harm. Only an explanation shows it.
    is_minor: bool = False
    cause: Cause = Cause.OTHER
    # For Cause.TARGET_PORT: a pod on whose port nothing listens.
    pod: str = ""

    @property
    def is_problem(self) -> bool:
        """Whether the overview and the doctor report it."""
        return self.state == pb.BAD or (self.state == pb.BUSY and not self.is_minor)

    @property
    def rank(self) -> tuple[int, bool]:
        """Sorts observations from the worst."""
        return _SEVERITY[self.state], self.is_minor

    def as_seen(self, is_granted: Callable[[Attributes], bool]) -> "Observation":
        """Returns the observation without all that the caller has no right to read."""
        lacking = next((each for each in self.needs if not is_granted(each)), None)
        if lacking is None:
            return self
        what = {pb.BAD: "It has a fault. To see the cause", pb.BUSY: "It has a warning. To see it"}
        where = f" in the namespace {lacking.namespace}" if lacking.namespace else ""
        text = f"{what.get(self.state, 'To see more')}, you need the right to list {lacking.resource}{where}."
        return Observation(self.state, text, is_minor=self.is_minor)


def worst_first(observations: Iterable[Observation]) -> list[Observation]:
    """Returns the observations without duplicates, the worst one first."""
    return sorted(dict.fromkeys(observations), key=lambda each: each.rank)
