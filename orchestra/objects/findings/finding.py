"""Defines `Finding`, the result of a health check in the web dashboard or the command `orchestra doctor`."""

from collections.abc import Iterable, Sequence

from orchestra.base.records import dataclass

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

    def __str__(self) -> str:
        return f"{self.problem}. {self.remedy[:1].upper()}{self.remedy[1:]}."


def worst_first(findings: Iterable[Finding]) -> list[Finding]:
    """Returns the findings without duplicates, the fatal ones first."""
    return sorted(dict.fromkeys(findings), key=lambda finding: not finding.is_fatal)


def abbreviate_names(names: Sequence[str]) -> str:
    """Joins the first few names for a message, as in `a, b, c, d and 3 more`."""
    more = len(names) - _NAMES_MAX
    return ", ".join(names[:_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")
