"""Formats the result of a rehearsal: as a timeline with verdicts for a terminal, and as JSON."""

import math
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Final, NamedTuple

from orchestra.features.chaos.engine.health import summary_of
from orchestra.features.chaos.engine.turns import RehearsalResult, Turn, Verdict
from orchestra.objects.probe_traffic import Outage

WIDTH: Final = 80
_LABEL_WIDTH: Final = 26
_BAR_WIDTH: Final = 36


class Symbols(NamedTuple):
    away: str
    unavailable: str
    available: str


UNICODE: Final = Symbols("░", "█", "─")
ASCII: Final = Symbols("=", "#", "-")


def report_text(result: RehearsalResult, symbols: Symbols) -> str:
    """Returns the timeline, each application's verdict, and the overall result."""
    lines = [*_timeline(result, symbols), ""]
    for verdict in result.verdicts:
        lines += _verdict_lines(verdict, result)
    lines.append("")
    for turn in result.turns:
        for note in _notes(turn):
            lines += wrapped(note, rest="  ")
    lines += wrapped(_conclusion(result))
    return "\n".join(lines) + "\n"


def wrapped(text: str, first: str = "", rest: str = "") -> list[str]:
    """Wraps a text with these indentations. A `command` stays on one line, so that it can be copied."""
    parts = text.split("`")
    parts[1::2] = [part.replace(" ", "\0") for part in parts[1::2]]
    lines = textwrap.wrap(
        "`".join(parts),
        WIDTH,
        initial_indent=first,
        subsequent_indent=rest,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace("\0", " ") for line in lines]


def _short_name(key: str, result: RehearsalResult) -> str:
    return key.partition("/")[2] if result.settings.namespace else key


def _timeline(result: RehearsalResult, symbols: Symbols) -> Iterator[str]:
    """Yields a block for each turn. All blocks have one scale, and begin when their node goes away."""
    seconds = max(1, math.ceil(max(turn.finished for turn in result.turns)))
    end_label = f"{seconds} s"
    yield _row("", "0 s".ljust(_BAR_WIDTH - len(end_label)) + end_label, "")

    def bar(turn: Turn, spans: Sequence[Outage], symbol: str, background: str) -> str:
        cells = [background] * math.ceil(turn.finished / seconds * _BAR_WIDTH)
        for start, end in spans:
            first = min(int(start / seconds * _BAR_WIDTH), len(cells) - 1)
            last = min(max(first + 1, round(end / seconds * _BAR_WIDTH)), len(cells))
            cells[first:last] = symbol * (last - first)
        return "".join(cells)

    for turn in result.turns:
        if turn.skipped:
            yield _row(turn.node, "skipped", "")
            continue
        yield _row(
            turn.node, bar(turn, [Outage(0, turn.returned)], symbols.away, " "), f"away {turn.returned:.1f} s"
        )
        affected = {key: downtime for key, downtime in sorted(turn.downtimes.items()) if downtime.outages}
        for key, downtime in affected.items():
            length = (
                "until it returned"
                if turn.lasted_until_return(downtime)
                else f"down {downtime.longest:.1f} s"
            )
            cells = bar(turn, downtime.outages, symbols.unavailable, symbols.available)
            yield _row(_short_name(key, result), cells, length, indent="  ")
        if others := len(turn.downtimes) - len(affected):
            label = f"{others} {'other' if affected else 'application'}{'' if others == 1 else 's'}"
            yield _row(label, bar(turn, [], "", symbols.available), "no outage", indent="  ")


def _row(label: str, bar: str, remark: str, indent: str = "") -> str:
    room = _LABEL_WIDTH - len(indent) - 1
    # The end of a name tells more than its namespace and its kind.
    shown = label if len(label) <= room else "..." + label[3 - room :]
    return f"{indent + shown:<{_LABEL_WIDTH}}{bar:<{_BAR_WIDTH}} {remark}".rstrip()


def _verdict_lines(verdict: Verdict, result: RehearsalResult) -> Iterator[str]:
    key = verdict.application
    mark = "FAIL  " if not verdict.passed else "WEAK  " if verdict.weaknesses else "ok    "
    indent = " " * len(mark)
    yield from wrapped(
        f"{_short_name(key, result)}: {'; '.join(verdict.findings) or 'no outage'}", mark, indent
    )
    for weakness in verdict.weaknesses:
        yield from wrapped(weakness.problem, indent, indent)
        yield from wrapped(weakness.remedy, f"{indent}Fix: ", f"{indent}     ")
    if verdict.down_together and not verdict.weaknesses:
        others = ", ".join(_short_name(other, result) for other in verdict.down_together[:5])
        yield from wrapped(f"It may depend on what was down at the same time: {others}.", indent, indent)
    methods = dict.fromkeys(turn.downtimes[key].measured_by for turn in result.turns if key in turn.downtimes)
    if methods:
        yield from wrapped(f"Measured by {'; and by '.join(list(methods)[:2])}", indent, indent)


def _notes(turn: Turn) -> Iterator[str]:
    if turn.skipped:
        yield f"Node {turn.node} was skipped: {turn.skipped}"
    if turn.spares_master:
        yield f"The loss of the master on {turn.node} was not rehearsed, because the quorum needs it."
    if turn.unrecovered:
        yield f"No recovery after node {turn.node} returned: {summary_of(turn.unrecovered)}."
    yield from turn.notes


def _conclusion(result: RehearsalResult) -> str:
    failed = sum(not verdict.passed for verdict in result.verdicts)
    taken = sum(not turn.skipped for turn in result.turns)
    scope = f"{taken} of {len(result.turns)} nodes taken away, --max-gap={result.settings.max_gap:g}s"
    if failed:
        return f"FAILED: {failed} of {len(result.verdicts)} applications ({scope})."
    if not result.passed:
        return f"FAILED: {'the cluster has not recovered' if taken else 'nothing was tested'} ({scope})."
    if incomplete := sum(not verdict.is_complete for verdict in result.verdicts):
        count = f"{incomplete} of {len(result.verdicts)} applications"
        return f"PASSED, but {count} were not fully tested ({scope})."
    return f"PASSED ({scope})."


def report_json(result: RehearsalResult) -> dict[str, object]:
    """Returns the JSON value of `-o json`. The times of a turn count from when its node went away."""
    return {
        "passed": result.passed,
        "maxGapSeconds": result.settings.max_gap,
        "applications": [
            {
                "application": verdict.application,
                "passed": verdict.passed,
                "fullyTested": verdict.is_complete,
                "findings": list(verdict.findings),
                "weaknesses": [asdict(each) for each in verdict.weaknesses],
            }
            for verdict in result.verdicts
        ],
        "nodes": [_turn_json(turn) for turn in result.turns],
    }


def _turn_json(turn: Turn) -> dict[str, object]:
    return {
        "node": turn.node,
        "skipped": turn.skipped,
        "masterSpared": turn.spares_master,
        "awaySeconds": round(turn.returned, 2),
        "recoverySeconds": round(turn.finished - turn.returned, 2),
        "unrecovered": dict(turn.unrecovered),
        "notes": list(turn.notes),
        "applications": {
            key: {
                "measuredBy": downtime.measured_by,
                "longestOutageSeconds": round(downtime.longest, 2),
                "untilNodeReturned": turn.lasted_until_return(downtime),
                "outages": [[round(start, 2), round(end, 2)] for start, end in downtime.outages],
                "requests": downtime.requests,
                "failedRequests": downtime.failed_requests,
            }
            for key, downtime in turn.downtimes.items()
        },
    }
