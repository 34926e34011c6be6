"""Words the problems of scheduled backups, for `status`, `doctor`, the dashboard and notifications."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Final

from orchestra.features.backups.control.ledger.entries import (
    absent_disk,
    best_copies,
    is_emptied,
    last_good,
    name_of,
)
from orchestra.features.backups.control.ledger.mounts import looks_mistyped, looks_unmounted
from orchestra.features.backups.control.plan import Backup
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.problems import missing_data
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.objects.schedules import Schedule
from orchestra.pb.ledger_v1_pb2 import Activity, Destination, Ledger, Problem, Source

# A backup is overdue if it has not begun this long after its time, or has made no progress for this long.
_LATE_SECONDS: Final = 15 * 60
_STALLED_SECONDS: Final = 2 * 3600
# No attempt takes this long. So the attempts are cut short, for example by restarts of the master.
_NEVER_ENDING_SECONDS: Final = 2 * 86400
# How long a loss or a repair is reported.
REMEMBERED_SECONDS: Final = 7 * 86400
_CAUSES_MAX: Final = 3
_RUN_AGAIN: Final = "Remove the cause, and run `orchestra backup now`."
_ACCEPT_DESTINATION: Final = "Check it. If it is right, run `orchestra backup now --accept-destination`."


def find_problems(
    ledger: Ledger, activity: Activity | None, schedule: Schedule, now: int, *, with_sources: bool = True
) -> list[Problem]:
    """Returns all problems, the warnings last."""
    sources = ledger.sources if with_sources else ()
    found = [
        *_missed(ledger, activity, schedule, now),
        *_incomplete(ledger, sources, now),
        *_of_destination(ledger, now),
    ]
    inherited = {name_of(each.source) for each in ledger.inherited}
    for source in sources:
        found += _of_source(source, now, is_inherited=name_of(source) in inherited)
    # Two volumes of one claim have one name.
    return sorted({each.id: each for each in found}.values(), key=lambda each: each.is_warning)


def restore_command(source: Source) -> str:
    """Returns the command that restores a source from its last good backup, in backticks."""
    if source.type == "dump":
        return f"`orchestra backup restore {source.title} dump -n {source.namespace} --output .`"
    name = source.title if source.title.startswith((".", "/")) else source.claim
    return missing_data.restore_command(source.namespace, name)


def afresh_problems(ledger: Ledger, afresh: Mapping[str, bool]) -> Iterator[Problem]:
    """Yields the sources that lack their inherited data. `afresh` is from `inheritance.examine`."""
    for inherited in ledger.inherited:
        source = inherited.source
        name = name_of(source)
        if afresh.get(name):
            backup = Backup(inherited.taken, inherited.series).name
            accept = f"orchestra backup now --accept {name}"
            yield Problem(
                id=f"backups/afresh/{name}",
                text=f"In this cluster, {source.description} began empty. Its data is in {backup}.",
                remedy=f"Run {restore_command(source)}. To keep the new data instead, run `{accept}`.",
            )


def password_problems(ledger: Ledger) -> Iterator[Problem]:
    """Yields why an unfinished change of the password is stuck, if it is."""
    if why := ledger.failure or ledger.password_failure:
        text = f"The change of the backups' password is unfinished: {why}."
        remedy = f"Keep both passwords. {_RUN_AGAIN}"
        yield Problem(id="backups/password", text=text, remedy=remedy)


def time_text(time: int) -> str:
    """Formats a time as --at takes it."""
    return f"{datetime.fromtimestamp(time, UTC):%Y-%m-%dT%H:%M:%SZ}"


def shrinkage(source: Source) -> str:
    """Describes how much data an emptied source has left."""
    before = best_copies(source.copies)
    if not before or not source.copies[-1].size:
        return "came back empty"
    if disk := absent_disk(before[-1], source.copies[-1]):
        return f"lacks the disk that was mounted at {disk}"
    percent = 100 * source.copies[-1].size // max(before[-1].size, 1)
    return f"came back with {percent}% of its size" if percent else "came back nearly empty"


def _age(time: int, now: int) -> str:
    return human_duration(max(now - time, 0))


def _last_good_text(source: Source, now: int) -> str:
    good = last_good(source)
    return f"last good backup {_age(good.taken, now)} ago" if good else "no good backup"


def _missed(ledger: Ledger, activity: Activity | None, schedule: Schedule, now: int) -> Iterator[Problem]:
    last = ledger.backups[-1].round if ledger.backups else 0
    due = schedule.next_after(last) if last else None
    grace = _LATE_SECONDS if activity is None else _NEVER_ENDING_SECONDS
    remedy = "Check the destination, and the leading master's log."
    if ledger.failure:
        text = f"Backups fail: {ledger.failure}"
        remedy = _RUN_AGAIN
    elif activity is not None and now > activity.changed + _STALLED_SECONDS:
        text = f"The backup is overdue: it has been {activity.step} for {_age(activity.changed, now)}"
    elif due is not None and now > due + grace:
        text = f"The backup of {time_text(due)} is overdue"
    else:
        return
    before = f"The last backup was {_age(last, now)} ago" if last else "There is no backup yet"
    yield Problem(id="backups/missed", text=f"{text}. {before}.", remedy=remedy)


def _incomplete(ledger: Ledger, all_sources: Sequence[Source], now: int) -> Iterator[Problem]:
    """Yields one problem for what the master could not save, and one for each node's sources."""
    lacks = list(ledger.backups[-1].lacks) if ledger.backups else []
    by_node = defaultdict(list)
    with_same_cause = []
    for source in all_sources:
        if not source.error or source.is_unfinished or source.HasField("damage"):
            continue
        if any(each.endswith(source.error) for each in lacks):
            with_same_cause.append(source)
        else:
            by_node[source.node].append(source)
    if lacks:
        also = f" So it also lacks {_described(with_same_cause, now)}." if with_same_cause else ""
        text = f"The newest backup lacks {_joined(lacks)}.{also}"
        yield Problem(id="backups/incomplete", text=text, remedy=_RUN_AGAIN)
    for node, sources in by_node.items():
        by_error = defaultdict(list)
        for source in sources:
            by_error[_cause(source)].append(source)
        causes = [f"{_described(group, now)}: {error}" for error, group in by_error.items()]
        yield Problem(
            id=f"backups/incomplete/{node}",
            text=f"The newest backup lacks {_joined(causes)}.",
            remedy="It is tried again by itself: see `orchestra backup status`.",
        )


def _cause(source: Source) -> str:
    """Returns a source's error without a dump command's output, which may have secrets."""
    return source.error.partition(": ")[0] if source.error.startswith("its command ") else source.error


def _described(sources: Sequence[Source], now: int) -> str:
    return abbreviate_names([f"{each.description} ({_last_good_text(each, now)})" for each in sources])


def _joined(causes: Sequence[str]) -> str:
    return "; ".join(causes[:_CAUSES_MAX]) + ("; and more" if len(causes) > _CAUSES_MAX else "")


def _doubt_about(destination: Destination, now: int) -> str:
    if destination.loss and now < destination.loss_time + REMEMBERED_SECONDS:
        return destination.loss
    if looks_unmounted(destination):
        return f"is on the root disk of master {destination.master}: no other disk is mounted there"
    if looks_mistyped(destination):
        return f"is a folder of master {destination.master}, although it looks like an address"
    return ""


def _of_destination(ledger: Ledger, now: int) -> Iterator[Problem]:
    if doubt := _doubt_about(ledger.destination, now):
        text = f"The backups' destination {ledger.destination.location} {doubt}."
        yield Problem(id="backups/destination", text=text, remedy=_ACCEPT_DESTINATION, is_warning=True)
    if unreadable := ledger.destination.unreadable:
        text = f"Old backups cannot be read, and so do not expire: {unreadable}."
        remedy = (
            "Make them readable, or delete them if you do not need them. Then run `orchestra backup now`."
        )
        yield Problem(id="backups/unreadable", text=text, remedy=remedy, is_warning=True)
    lacks = ledger.backups[-1].lacks if ledger.backups else ()
    # A master without restic or its password can neither save nor prune.
    has_known_cause = any(each.partition(": ")[2] in ledger.prune_failure for each in lacks)
    if ledger.prune_failure and not has_known_cause:
        text = f"Old backups are not deleted: {ledger.prune_failure}."
        yield Problem(id="backups/not-pruned", text=text, remedy=_RUN_AGAIN, is_warning=True)


def _of_source(source: Source, now: int, *, is_inherited: bool) -> Iterator[Problem]:
    name = name_of(source)
    subject = source.description

    def age() -> str:
        return _last_good_text(source, now)

    if source.HasField("damage"):
        yield _damaged(source, now)
    if source.gone_since:
        return
    if source.is_unfinished:
        text = f"The newest backup lacks {subject} ({age()}): {source.error}."
        remedy = "`orchestra backup status` shows the progress."
        yield Problem(id=f"backups/unfinished/{name}", text=text, remedy=remedy)
    if source.copies and source.copies[-1].flaw and not is_emptied(source):
        text = f"The newest backup of {subject} {source.copies[-1].flaw} ({age()})."
        yield Problem(id=f"backups/flawed/{name}", text=text, remedy=_RUN_AGAIN, is_warning=True)
    if is_emptied(source) and not is_inherited:
        remedy = f"If that is intended, run `orchestra backup now --accept {name}`."
        if best_copies(source.copies):
            remedy += f" Otherwise, {restore_command(source)} brings the data back."
        text = f"In the newest backup, {subject} {shrinkage(source)} ({age()})."
        yield Problem(id=f"backups/emptied/{name}", text=text, remedy=remedy, is_warning=True)


def _damaged(source: Source, now: int) -> Problem:
    is_saved_again = any(copy.taken > source.damage.until for copy in source.copies)
    subject = f"{'Older' if is_saved_again else 'The'} backups of {source.description}"
    text = f"{subject} are damaged ({_last_good_text(source, now)}): {source.damage.text}."
    if source.error and source.error != source.damage.text:
        text += f" Saving it again has failed: {_cause(source)}."
    if source.damage.files:
        remedy = "Put the file back from a copy, or repair the repository with restic."
    elif is_saved_again:
        remedy = "The warning ends when they have expired."
    else:
        remedy = "The next attempt saves the data again."
    return Problem(
        id=f"backups/damaged/{name_of(source)}",
        text=text,
        remedy=f"Check the destination's disk. {remedy}",
        is_warning=bool(source.gone_since) or (is_saved_again and not source.error),
    )
