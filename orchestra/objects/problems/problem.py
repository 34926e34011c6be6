"""Defines `Problem`, the result of every check of a cluster or a machine."""

from collections.abc import Iterable, Sequence
from dataclasses import KW_ONLY, dataclass
from enum import IntEnum
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from orchestra.objects.workloads.applications import ObjectName

# The type of the Secrets that `features/diagnosis/model/notifications.py` parses. A master loads that module
# only if there is one.
NOTIFICATION_SECRET_TYPE = "orchestra.dev/notification"
DUPLICATE_MACHINE_ID_REMEDY = (
    "on each copy, run `rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup` and "
    "reboot, which may change its address"
)
SEE_LEADERS_LOG = "the log of the leading master has the details"
_NAMES_MAX = 4


class Severity(IntEnum):
    """The numbers are stored."""

    # Nothing is shown, but no recovery is sent either, as for a disk just below its threshold.
    NONE = 0
    WARNING = 1
    # Something does not work, or data is at risk. From here on, commands exit with an error.
    PROBLEM = 2
    # The cluster cannot work.
    FATAL = 3


class ProblemKey(NamedTuple):
    namespace: str
    id: str


class Right(NamedTuple):
    """The permission to list a resource: in a namespace, or with "" in the whole cluster."""

    group: str
    resource: str
    namespace: str = ""


@dataclass(frozen=True, slots=True)
class Problem:
    # Stays the same while the problem lasts, and between releases, because mutes name it.
    id: str
    severity: Severity
    # Texts for the user. They become sentences where they are shown. Commands are enclosed in backticks.
    cause: str
    remedy: str
    _: KW_ONLY
    # None for the cluster as a whole, a master, or this machine.
    subject: "ObjectName | None" = None
    # The Unix time at which it began. If a check does not know it, the leader fills in when it first saw it.
    since: int = 0
    # Further objects for which `why` shows it.
    affects: "frozenset[ObjectName]" = frozenset()
    # The id of the node's problem from which it follows. It is sent as a part of that one.
    caused_by: str = ""
    # It is not sent, because it describes a choice of the owner, or repeats another problem.
    is_quiet: bool = False
    # It has happened, and is over. It is sent at once, and has no recovery.
    is_past: bool = False
    # `why` finds the same cause by itself, in more detail.
    is_explained: bool = False
    # What a caller needs to see it.
    needs: tuple[Right, ...] = ()
    # What a caller also needs to see its cause and its remedy. Others get `redacted` as the cause.
    quotes: tuple[Right, ...] = ()
    redacted: str = ""
    # For a machine: a shell script that repairs it, and is safe to run as root, even twice.
    fix: str = ""
    # Whether the fix takes effect only at the next boot.
    needs_reboot: bool = False

    @property
    def namespace(self) -> str:
        return self.subject.namespace if self.subject else ""

    @property
    def key(self) -> ProblemKey:
        return ProblemKey(self.namespace, self.id)

    @property
    def is_fatal(self) -> bool:
        return self.severity is Severity.FATAL

    def __str__(self) -> str:
        return f"{self.cause}. {self.remedy[:1].upper()}{self.remedy[1:]}."


def worst_first(problems: Iterable[Problem]) -> list[Problem]:
    """Returns the problems without duplicates, the most severe first."""
    return sorted(dict.fromkeys(problems), key=lambda problem: -problem.severity)


def abbreviate_names(names: Sequence[str]) -> str:
    """Joins the first few names for a message, as in `a, b, c, d and 3 more`."""
    more = len(names) - _NAMES_MAX
    return ", ".join(names[:_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")
