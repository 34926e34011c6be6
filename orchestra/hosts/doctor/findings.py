"""Finding: a fault, and how to mend it."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

_NAMES_MAX = 4


@dataclass(frozen=True)
class Finding:
    """A fault. Both texts begin in lower case and have no full stop; str() joins them as sentences.

    is_fatal: the cluster cannot work with it.
    fix: an sh script for root that is safe to run, also twice; "" if a person has to decide.
    needs_reboot: the fix takes effect at the next boot.
    """

    problem: str
    remedy: str
    is_fatal: bool
    fix: str = ""
    needs_reboot: bool = False

    def __str__(self) -> str:
        return f"{self.problem}. {self.remedy[:1].upper()}{self.remedy[1:]}."


def worst_first(findings: Iterable[Finding]) -> list[Finding]:
    """Without repetitions."""
    return sorted(dict.fromkeys(findings), key=lambda finding: not finding.is_fatal)


def some(names: Sequence[str]) -> str:
    """`a, b, c, d and 3 more`."""
    more = len(names) - _NAMES_MAX
    return ", ".join(names[:_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")
