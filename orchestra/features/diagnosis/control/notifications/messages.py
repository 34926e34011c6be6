"""The wording of messages, their shortening, and the removal of secrets from quoted errors."""

import html
import re
from collections.abc import Callable, Iterable, Sequence
from datetime import UTC, datetime
from typing import Final, Literal, NamedTuple

from orchestra.features.diagnosis.control.notifications.tracker import Batch, Entry, Occasion
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.problems.problem import Severity
from orchestra.objects.workloads.applications import ObjectName

_TEXT_CHARS_MAX: Final = 400
_HIDDEN: Final = "[hidden]"
_SECRET_PATTERNS: Final = (
    # The standard error of a backup's dump command follows, in the errors of `features/backups/api/dumps.py`.
    (r"(command (?:exited with code -?[0-9]+|printed nothing)): .*", r"\1."),
    # Of a URL, only the scheme and the host remain.
    (r"://\S*@", "://"),
    (r"(://[^\s/?#]*)[/?#]\S*[^\s.,:;)`'\"]", r"\1/..."),
    (r"[^\s:/]+:[^\s@]+@(?!sha256:)", f"{_HIDDEN}@"),
    (r"\b(Bearer|Basic) \S+", rf"\1 {_HIDDEN}"),
    (
        r"""(?i)((?:pass|pwd|secret|token|key|credential)\w*(?:=|": ?))("[^"]*"|'[^']*'|\S+)""",
        rf"\1{_HIDDEN}",
    ),
    # A long word with capitals and digits is no object's name.
    (r"\b(?=\w*[A-Z])(?=\w*[0-9])\w{20,}[\w+/=.-]*", _HIDDEN),
)


class Message(NamedTuple):
    # Apprise's notification type, which services show as a colour or an icon.
    type: Literal["info", "success", "warning", "failure"]
    title: str
    paragraphs: Sequence[str]


def without_secrets(text: str, secrets: Iterable[str] = ()) -> str:
    """Returns a text as one short line, without the given values and whatever looks like a credential."""
    for secret in sorted((each for each in secrets if each in text), key=len, reverse=True):
        text = text.replace(secret, _HIDDEN)
    text = _shorten(" ".join(text.split()), 2 * _TEXT_CHARS_MAX)
    for pattern, replacement in _SECRET_PATTERNS:
        text = re.sub(pattern, replacement, text)
    return _shorten("".join(filter(str.isprintable, text)), _TEXT_CHARS_MAX)


def _shorten(text: str, chars_max: int) -> str:
    """Cuts between words, because the patterns would not recognize half of a URL."""
    return text if len(text) <= chars_max else text[: chars_max - 3].rpartition(" ")[0] + " ..."


def headline(text: str) -> str:
    """Returns the statement of a problem without the details that follow it."""
    return re.split(r": | \(|; |\. |\.$", text, maxsplit=1)[0][:200]


def greeting(title: str, after_seconds: int) -> Message:
    text = (
        "Notifications work. You get a message here when a problem has lasted "
        f"{human_duration(after_seconds)}, daily while it lasts, and when it ends."
    )
    return Message("info", f"{title}: test message", [text])


def message_of(batch: Batch, title: str, now: int, why_idle: Callable[[ObjectName], str]) -> Message:
    first, *others = batch.entries
    about = first.report.name[:120] + (f" and {len(others)} more" if others else "")
    if batch.occasion is Occasion.ENDED:
        paragraphs = [_recovery(each, why_idle) for each in batch.entries]
        return Message("success", f"{title} resolved: {about}", paragraphs)
    word = "reminder" if batch.occasion is Occasion.LASTS else first.report.severity.name.lower()
    return Message(
        "failure" if first.report.severity is Severity.PROBLEM else "warning",
        f"{title} {word}: {about}",
        [_paragraph(each, now) for each in batch.entries],
    )


def _recovery(entry: Entry, why_idle: Callable[[ObjectName], str]) -> str:
    text = f"Resolved after {human_duration(entry.ended - entry.began)}: {entry.report.name}"
    why = why_idle(entry.report.subject) if entry.report.subject else ""
    return f"{text} ({why})" if why else text


def _paragraph(entry: Entry, now: int) -> str:
    began = datetime.fromtimestamp(entry.began, UTC).strftime("%Y-%m-%d %H:%M UTC")
    age = "has ended since" if entry.ended else f"{human_duration(max(0, now - entry.began))} ago"
    return f"{entry.report.text}\nFirst seen {began} ({age})."


def fit(paragraphs: Sequence[str], bytes_max: int) -> str:
    """Joins as many whole paragraphs as fit, also when escaped as HTML, and counts the others."""

    def body(shown: Sequence[str]) -> str:
        more = len(paragraphs) - len(shown)
        return "\n\n".join([*shown, f"... and {more} more: orchestra status"] if more else shown)

    def fits(shown: Sequence[str]) -> bool:
        return len(html.escape(body(shown)).replace("\n", "\r\n").encode()) <= bytes_max

    first = paragraphs[0]
    while first and not fits([first]):
        first = first.rpartition(" ")[0]
    shown = [first]
    for paragraph in paragraphs[1:]:
        if not fits([*shown, paragraph]):
            break
        shown.append(paragraph)
    return body(shown)
