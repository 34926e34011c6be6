"""Parses the messages in HAProxy's ring buffer, whose formats `directives.py` defines.

A busy proxy writes tens of thousands of messages per second, and the agent has one thread. So regular
expressions and a `Counter` reduce a batch to its distinct records before any Python code loops over them.
"""

import re
from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from typing import Final, NamedTuple

from orchestra_agent.features.ingress.haproxy.request_log.labels import Label, parse_label

# The name of the ring buffer.
RING: Final = "requests"

# A message begins with its syslog level. In the format of RFC 5424, a version and five fields follow.
_HEADER: Final = rb"(?:1 \S+ \S+ \S+ \S+ - )"
_FIELDS: Final = rb"-?\d+ \S\S1? ms=-?\d+ body_ms=-?\d+ route="
_RECORD: Final = re.compile(rb"\n<\d>%b?(%b\S+)" % (_HEADER, _FIELDS))
# A message with the level `err` or `notice`. The groups are the header, the record, its label and the rest.
_LOGGED: Final = re.compile(rb"\n<[35]>(%b)?(%b(\S+) )(.*)" % (_HEADER, _FIELDS))
# HAProxy's notice of a full buffer. From version 3.0 on, it has the record of the next request in its header.
_DROPPED: Final = re.compile(
    rb"\n<\d+>(?:%b(?:-|%b\S+) )?(\d+) events? dropped\0*(?=\n|\Z)" % (_HEADER, _FIELDS)
)
# The termination states of a request whose client has left before the response began. HAProxy logs various
# statuses for these, including 5xx, although the application has not failed.
_ABANDONED: Final = (b"CR", b"CQ", b"CC", b"CH")
# nginx's status for such a request.
_CLIENT_CLOSED_REQUEST: Final = 499


class Requests(NamedTuple):
    """Some requests with the same outcome."""

    label: Label
    # The label as HAProxy has logged it, which includes the Service's port.
    label_text: str
    # The first digit of the status, from 1 to 5.
    status_class: int
    # The time from the request's first byte to the response's headers.
    latency_ms: int
    number: int
    # Whether the requests only tell a latency, and are counted elsewhere. See `sampling.py`.
    is_sample: bool = False


def requests_in(messages: bytes) -> Iterator[Requests]:
    """Yields the requests of a batch, in which a line break comes before each message."""
    for record, number in Counter(_RECORD.findall(messages)).items():
        status_text, state, total, body, label = record.split(b" ")
        status = int(status_text)
        if status < 100 or state[:2] in _ABANDONED:
            status = _CLIENT_CLOSED_REQUEST
        latency_ms = int(total.removeprefix(b"ms=")) - max(int(body.removeprefix(b"body_ms=")), 0)
        text = label.removeprefix(b"route=").decode()
        is_sample = state.endswith(b"1")
        yield Requests(parse_label(text), text, min(status // 100, 5), max(latency_ms, 0), number, is_sample)


def logged_lines(messages: bytes, now: datetime) -> Iterator[tuple[Label, bytes]]:
    """Yields each line of a batch that HAProxy has also written to its log, with the request's label.

    A line in the short format has no time of its own, and gets `now` before it, as in the pod's log.
    """
    for header, record, label, rest in _LOGGED.findall(messages):
        yield (
            parse_label(label.decode()),
            rest if header else b"%b %b%b" % (now.isoformat().encode(), record, rest),
        )


def without_notices(messages: bytes) -> tuple[bytes, int]:
    """Removes HAProxy's notices of a full ring buffer. Also returns how many messages it has dropped."""
    if b" dropped" not in messages:
        return messages, 0
    return _DROPPED.sub(b"", messages), sum(map(int, _DROPPED.findall(messages)))
