"""The checks that find wrong clocks.

A wrong clock is only a warning: Raft does not use the time of day, and Orchestra's certificates are valid
from 1970 to 9999. The "local" clock is that of the computer that runs the command.
"""

from collections.abc import Iterator, Sequence
from statistics import median
from typing import Final

from orchestra.hosts.doctor.facts import ClockOffset, MachineFacts
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.problems.problem import Problem, Severity

# How far a clock may be off. The clocks of masters timestamp objects and start CronJobs. Those of other
# machines only timestamp logs.
_MASTER_SKEW_SECONDS_MAX: Final = 2
_OTHER_SKEW_SECONDS_MAX: Final = 30
# How far a clock may be behind the modification time of /etc/passwd. A wrong time zone can explain this much.
_BEHIND_FILES_SECONDS_MAX: Final = 86_400
_SET_NTP: Final = "timedatectl set-ntp true"


def own_clock_problems(facts: MachineFacts, is_master: bool) -> Iterator[Problem]:
    """Yields the problems of a machine's clock that are visible without comparing it with another clock."""
    if facts.system_age_seconds < -_BEHIND_FILES_SECONDS_MAX:
        behind = human_duration(-facts.system_age_seconds)
        yield _problem(facts, f"the clock is {behind} behind the date of the machine's own files")
    elif is_master and not facts.is_container and {"NTP=no", "NTPSynchronized=no"} <= facts.time_settings:
        yield _problem(facts, "nothing keeps the clock right, and masters' clocks should agree")


def median_offset(offsets: Sequence[ClockOffset]) -> ClockOffset:
    """Returns the range in which the median of the hosts' clock offsets lies.

    For an even number of hosts, the local clock (offset zero) is added, so that there is a middle value. For
    a single host, the result is the local clock, so that the host is not compared with itself.
    """
    local_clock = ClockOffset(min_seconds=0.0, max_seconds=0.0)
    if len(offsets) == 1:
        return local_clock
    odd_count_offsets = offsets if len(offsets) % 2 else [*offsets, local_clock]
    return ClockOffset(
        median(each.min_seconds for each in odd_count_offsets),
        median(each.max_seconds for each in odd_count_offsets),
    )


def clock_skew_problems(
    facts: MachineFacts, reference: ClockOffset, reference_name: str, is_master: bool
) -> Iterator[Problem]:
    """Yields a problem if a machine's clock is certainly too far from a reference clock.

    Both offsets are ranges, and only the gap between the ranges counts, so network delay raises no false
    alarm. `reference_name` names the reference clock in the message.
    """
    ahead = facts.clock.min_seconds - reference.max_seconds
    behind = reference.min_seconds - facts.clock.max_seconds
    seconds = max(ahead, behind)
    if seconds > (_MASTER_SKEW_SECONDS_MAX if is_master else _OTHER_SKEW_SECONDS_MAX):
        direction = "ahead of" if ahead > 0 else "behind"
        yield _problem(
            facts, f"the clock is at least {human_duration(int(seconds))} {direction} {reference_name}"
        )


def _problem(facts: MachineFacts, cause: str) -> Problem:
    """Returns a warning about a clock, with the remedy that suits the machine's NTP settings."""
    if facts.is_container:
        return Problem("machine/clock", Severity.WARNING, cause, "run an NTP client on the container's host")
    if {"CanNTP=yes", "NTP=no"} <= facts.time_settings:
        return Problem("machine/clock", Severity.WARNING, cause, f"switch NTP on: `{_SET_NTP}`", fix=_SET_NTP)
    if "NTP=yes" in facts.time_settings:
        return Problem(
            "machine/clock", Severity.WARNING, cause, "give its NTP client a server that it reaches"
        )
    return Problem(
        "machine/clock", Severity.WARNING, cause, "run an NTP client, such as chrony or systemd-timesyncd"
    )
