"""Decides when each source is tried, and for how long.

A round's first backup gives each source a short turn, so that its file is stored soon. A source that needs
longer is continued by retries of its own. restic builds on what it has uploaded, but reads all files again,
so those turns are as long as the schedule allows.
"""

from collections.abc import Iterable
from typing import Final

from orchestra.features.backups.restic.locating import NO_RESTIC
from orchestra.pb import core
from orchestra.pb.ledger_v1_pb2 import Ledger, Source

_HOUR: Final = 3600
# The time for all sources of one job.
JOB_SECONDS: Final = 18 * _HOUR
_TURN_SECONDS_MAX: Final = 8 * _HOUR
_FIRST_RETRY_SECONDS: Final = 30
_RETRY_SECONDS_MAX: Final = 2 * _HOUR


def retry_delay(failures: int) -> int:
    """Returns the seconds to wait after a number of failed attempts, each of which may have paused pods."""
    return min(_FIRST_RETRY_SECONDS << min(max(failures - 1, 0), 16), _RETRY_SECONDS_MAX)


def retry_time(source: Source, now: int) -> int:
    """Returns when a source that has failed is tried again."""
    if source.is_unfinished or source.tried > now:
        return now
    return source.tried + retry_delay(source.failures)


def end_backoff(ledger: Ledger, node: core.Node, now: int) -> None:
    """Resets the back-off of the sources whose node has come back since their last attempt."""
    ready = (each for each in node.status.conditions if (each.type, each.status) == ("Ready", "True"))
    ready_since = max((each.lastTransitionTime.seconds for each in ready), default=0)
    for source in ledger.sources:
        if source.error and source.node == node.metadata.name and source.tried < ready_since <= now:
            source.failures = 1


def to_retry(ledger: Ledger, now: int, *, is_round_due: bool) -> list[Source]:
    """Returns the sources for a retry now: all quick ones that are due, or else one slow one."""
    due = [source for source in ledger.sources if source.error and retry_time(source, now) <= now]
    if is_round_due:
        # Rounds leave unfinished uploads out, so those get a turn between any two rounds.
        due = [source for source in due if source.is_unfinished and not ledger.last_was_retry]
    quick = [source for source in due if not source.timeouts]
    return quick or sorted(due, key=lambda source: source.tried)[:1]


def order(source: Source) -> tuple[bool, bool, bool, int]:
    """The sort key of turns: dumps first, since they may write to volumes, and then the quick sources."""
    return bool(source.timeouts), source.type != "dump", not source.copies, source.seconds


def turn_seconds(source: Source, *, can_resume: bool, until_next_round: int | None) -> int:
    """Returns the time limit of one attempt. `until_next_round` is None unless it is a retry."""
    if until_next_round is not None and source.timeouts:
        shortest = min(source.timeouts * _HOUR, _TURN_SECONDS_MAX) if can_resume else JOB_SECONDS
        return min(max(until_next_round, shortest), JOB_SECONDS)
    if not can_resume:
        return _TURN_SECONDS_MAX
    return _HOUR if source.timeouts else min(max(_HOUR, 2 * source.seconds), _TURN_SECONDS_MAX)


def foreseen_failure(source: Source, failed: Iterable[Source]) -> str:
    """Returns why a source gets no turn after these failures of the same job, or "".

    A node's attempt to download restic may take many minutes. A dump uses the master's restic.
    """
    if not source.node or source.type == "dump":
        return ""
    errors = (each.error for each in failed if each.node == source.node and each.type != "dump")
    return next((each for each in errors if NO_RESTIC in each), "")
