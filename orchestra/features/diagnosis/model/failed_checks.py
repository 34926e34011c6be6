"""The findings about checks that have raised an error or have hung."""

from collections.abc import Mapping
from typing import Final

from orchestra.objects.findings.finding import Finding, id_from_text

# Begins the id of each such finding.
FAILED_CHECK: Final = "check/"
SEE_LEADERS_LOG: Final = "the log of the leading master has the details"


def failed_check_findings(failures: Mapping[str, str], remedy: str = SEE_LEADERS_LOG) -> list[Finding]:
    """Returns a finding for each item of `Checks.failures`."""
    return [
        Finding(f"the check of {name} {what}", remedy, is_fatal=False, id=FAILED_CHECK + id_from_text(name))
        for name, what in sorted(failures.items())
    ]
