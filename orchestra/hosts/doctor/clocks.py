"""Finds wrong clocks. A wrong clock is never fatal: neither consensus nor certificates depend on it."""

from collections.abc import Iterator, Sequence
from statistics import median
from typing import Final

from orchestra.hosts.doctor.facts import Facts, Offset
from orchestra.objects.findings.finding import Finding
from orchestra.objects.printers.ages import duration

# How far a clock may be off. Masters' clocks date objects and start CronJobs; other clocks only date logs.
_MASTER_SECONDS_MAX: Final = 2
_OTHER_SECONDS_MAX: Final = 30
# A difference of a day is more than a hardware clock in the wrong time zone can explain.
_DAY: Final = 86_400
_SET_NTP: Final = "timedatectl set-ntp true"


def own_clock(facts: Facts, is_master: bool) -> Iterator[Finding]:
    """Yields the faults of a machine's clock that show without comparing it with another clock."""
    if facts.system_age < -_DAY:
        behind = duration(-facts.system_age)
        yield _finding(facts, f"the clock is {behind} behind the date of the machine's own files")
    elif is_master and {"NTP=no", "NTPSynchronized=no"} <= facts.time_settings:
        yield _finding(facts, "nothing keeps the clock right, and masters' clocks should agree")


def common_time(offsets: Sequence[Offset]) -> Offset:
    """Returns the range of offsets in which the median of the hosts' clocks lies.

    This machine's clock breaks a tie, and is the reference if there is only one host.
    """
    if len(offsets) == 1:
        return Offset()
    odd = offsets if len(offsets) % 2 else [*offsets, Offset()]
    return Offset(median(each.least for each in odd), median(each.most for each in odd))


def apart(facts: Facts, other: Offset, whose: str, is_master: bool) -> Iterator[Finding]:
    """Yields a finding if a machine's clock is too far from `other`, however slowly the two were read.

    `whose` names the other clock in the message.
    """
    ahead = facts.clock.least - other.most
    behind = other.least - facts.clock.most
    seconds = max(ahead, behind)
    if seconds > (_MASTER_SECONDS_MAX if is_master else _OTHER_SECONDS_MAX):
        way = "ahead of" if ahead > 0 else "behind"
        yield _finding(facts, f"the clock is at least {duration(int(seconds))} {way} {whose}")


def _finding(facts: Facts, problem: str) -> Finding:
    if {"CanNTP=yes", "NTP=no"} <= facts.time_settings:
        return Finding(problem, f"switch NTP on: `{_SET_NTP}`", False, _SET_NTP)
    if "NTP=yes" in facts.time_settings:
        return Finding(problem, "give its NTP client a server that it reaches", False)
    return Finding(problem, "run an NTP client, such as chrony or systemd-timesyncd", False)
