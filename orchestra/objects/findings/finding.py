"""Defines `Finding`, the result of a health check."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

# The type of the Secrets that `features/diagnosis/model/notifications.py` parses. A master loads that module
# only if there is one.
NOTIFICATION_SECRET_TYPE = "orchestra.dev/notification"
DUPLICATE_MACHINE_ID_REMEDY = (
    "on each copy, run `rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup` and "
    "reboot, which may change its address"
)
_NAMES_MAX = 4


@dataclass(frozen=True)
class Finding:
    """A fault and its remedy.

    `problem` and `remedy` are texts for the user. They begin in lower case and have no full stop, and str()
    joins them as sentences.
    """

    problem: str
    remedy: str
    # Whether the fault keeps the cluster from working.
    is_fatal: bool
    # A shell script that repairs the fault. It is safe to run as root, even twice. It is "" if the repair
    # needs a human decision.
    fix: str = ""
    # Whether the fix takes effect only at the next boot.
    needs_reboot: bool = False
    # Lines of further explanation, such as the Events and logs of a failing workload's pods.
    details: tuple[str, ...] = ()
    # As in the message Problem of insight_v1.proto. The default id is `id_from_text(problem)`.
    id: str = field(default="", compare=False)
    is_quiet: bool = field(default=False, compare=False)
    # Whether requests fail although the fault is not fatal, so that the overview shows more than a warning.
    is_outage: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        return f"{self.problem}. {self.remedy[:1].upper()}{self.remedy[1:]}."


def headline(problem: str) -> str:
    """Returns the statement of a problem without the cause or the details that follow it."""
    return re.split(r": | \(|; |\. |\.$", problem, maxsplit=1)[0][:200]


def id_from_text(problem: str) -> str:
    """Returns the words of the headline, without the counts and ages that change while a problem lasts."""
    words = re.findall(r"[a-z0-9][a-z0-9./-]*", headline(problem).lower())
    return "-".join(word for word in words if not word[0].isdigit())


def worst_first(findings: Iterable[Finding]) -> list[Finding]:
    """Returns the findings without duplicates, the fatal ones first."""
    return sorted(dict.fromkeys(findings), key=lambda finding: not finding.is_fatal)


def abbreviate_names(names: Sequence[str]) -> str:
    """Joins the first few names for a message, as in `a, b, c, d and 3 more`."""
    more = len(names) - _NAMES_MAX
    return ", ".join(names[:_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")
