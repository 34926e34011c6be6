"""Formats the leader's report on backups."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Final

from orchestra.cli.printing.sizes import size_text
from orchestra.cli.printing.tabs import printable
from orchestra.objects.printers.ages import human_duration
from orchestra.pb import ledger_v1_pb2 as pb

COLUMNS: Final = ("NAMESPACE", "NAME", "TYPE", "NODE", "LAST GOOD", "SIZE", "STATE")


def activity_text(activity: pb.Activity) -> str:
    """Returns the step of a running backup, with its progress."""
    text = printable(activity.step)
    if activity.total_bytes:
        return f"{text}: {size_text(activity.done_bytes)} of {size_text(activity.total_bytes)}"
    return f"{text}: {size_text(activity.done_bytes)}" if activity.done_bytes else text


def headline(report: pb.Report, now: int) -> str:
    """Returns where backups go, when the last was taken, and what comes next."""
    if not report.destination:
        return "off"
    if report.is_paused:
        return f"to {printable(report.destination)}, paused"
    last = f"last {_ago(report.last_time, now)}" if report.last_time else "none yet"
    if report.HasField("activity"):
        coming = f"now {activity_text(report.activity)}"
    else:
        coming = f"next in {human_duration(max(report.next_time - now, 0))}"
    return f"to {printable(report.destination)}, {last}, {coming}"


def _ago(time: int, now: int) -> str:
    return f"{human_duration(max(now - time, 0))} ago"


def source_row(source: pb.SourceReport, now: int) -> list[str]:
    """Returns the cells for COLUMNS."""
    good = (_ago(source.good_time, now), size_text(source.good_size)) if source.good_time else ("none", "")
    state = f"{source.state}: {source.reason}" if source.reason else source.state
    cells = source.namespace, source.title, source.type, source.node, *good, state
    return [printable(cell) or "-" for cell in cells]


def problem_lines(report: pb.Report) -> Iterator[str]:
    """Yields the problems and warnings, each with its remedy."""
    for problem in report.problems:
        yield printable(f"{'Warning' if problem.is_warning else 'Problem'}: {problem.text}")
        yield printable(f"  {problem.remedy}")


def note_lines(report: pb.Report) -> list[str]:
    """Returns the notes on the setup."""
    return [printable(f"Note: {note}") for note in report.notes]


def summary_data(report: pb.Report) -> dict[str, object]:
    """Returns a report without its sources and problems, for JSON and YAML."""
    activity = report.activity
    running = {"step": activity.step, "doneBytes": activity.done_bytes, "totalBytes": activity.total_bytes}
    return {
        "destination": report.destination or None,
        "paused": report.is_paused,
        "last": {"name": report.last_name, "taken": time_text(report.last_time)}
        if report.last_time
        else None,
        "next": time_text(report.next_time) if report.next_time else None,
        "running": running if report.HasField("activity") else None,
        "notes": list(report.notes),
    }


def report_data(report: pb.Report) -> dict[str, object]:
    """Returns a whole report, for JSON and YAML."""
    problems = [
        {"id": each.id, "text": each.text, "remedy": each.remedy, "warning": each.is_warning}
        for each in report.problems
    ]
    return {**summary_data(report), "problems": problems, "items": list(map(_source_data, report.sources))}


def _source_data(source: pb.SourceReport) -> dict[str, object]:
    good = {"name": source.good_name, "taken": time_text(source.good_time), "size": source.good_size}
    texts = ("namespace", "name", "title", "type", "description", "node", "state", "reason")
    return {**{name: getattr(source, name) for name in texts}, "lastGood": good if source.good_time else None}


def time_text(seconds: int) -> str:
    """Formats a time as --at takes it."""
    return f"{datetime.fromtimestamp(0, UTC) + timedelta(seconds=seconds):%Y-%m-%dT%H:%M:%SZ}"
