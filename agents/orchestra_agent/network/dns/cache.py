"""Caches the replies of the machine's resolvers, and keeps expired ones for times when no resolver answers.

The caller passes in the time, in seconds.

Source: RFC 2308 for negative answers, RFC 8767 for stale ones, RFC 9520 for failures.
"""

from collections import OrderedDict
from typing import Final

from dnslib import QTYPE, RCODE

from orchestra.base.records import dataclass
from orchestra_agent.network.dns.messages import FAILURE, Answer, Question, decode

SIZE_MAX: Final = 768 << 10
TTL_MAX_S = 3600
NEGATIVE_TTL_MAX_S = 30
STALE_TTL_S = 30
STALE_MAX_S = 86_400
# How long a question is not forwarded again after a failure: with a stale answer, and without one.
RECHECK_S = 30
FAILURE_S = 1
# About what Python needs for an entry and for each label of its name, beside the bytes.
_ENTRY_BYTES = 400
_LABEL_BYTES = 48


@dataclass(slots=True)
class _Entry:
    # The reply in wire format, which takes far less memory than decoded records. It is b"" after a failure.
    reply: bytes
    received: float
    expires: float
    # After a failure, the question is not forwarded again before this time.
    recheck: float = 0


class Cache:
    """The cached replies, by question. Above SIZE_MAX bytes it drops the least recently used ones."""

    def __init__(self) -> None:
        self._entries: OrderedDict[Question, _Entry] = OrderedDict()
        self._size = 0

    def get(self, question: Question, now: float) -> Answer | None:
        """Returns the cached answer, or None if it is time to ask a resolver."""
        entry = self._entries.get(question)
        if entry is None:
            return None
        self._entries.move_to_end(question)
        if now >= entry.expires:
            return self.stale(question, now) if now < entry.recheck else None
        answer = _trimmed(decode(entry.reply).answer)
        for record in (*answer.records, *answer.authority, *answer.additional):
            record.ttl = max(int(record.ttl - (now - entry.received)), 0)
        return answer

    def has_stale(self, question: Question, now: float) -> bool:
        """Whether `stale` has something better than a failure."""
        entry = self._entries.get(question)
        return entry is not None and bool(entry.reply) and now < entry.expires + STALE_MAX_S

    def stale(self, question: Question, now: float) -> Answer:
        """Returns the answer for when no resolver answers: an expired one if there is one, else SERVFAIL."""
        if not self.has_stale(question, now):
            return FAILURE
        answer = _trimmed(decode(self._entries[question].reply).answer)
        for record in (*answer.records, *answer.authority, *answer.additional):
            record.ttl = STALE_TTL_S
        return answer

    def put(self, question: Question, reply: bytes, answer: Answer, now: float) -> Answer:
        """Caches a reply with NOERROR or NXDOMAIN, and returns the answer to give to clients.

        `answer` is the decoded content of `reply`.
        """
        answer = _trimmed(answer)
        self._remove(question)
        ttl = min((record.ttl for record in (*answer.records, *answer.authority)), default=0)
        positive = answer.code == RCODE.NOERROR and answer.records
        if ttl and (positive or any(record.rtype == QTYPE.SOA for record in answer.authority)):
            self._add(question, _Entry(reply, now, now + ttl))
        return answer

    def failed(self, question: Question, now: float) -> None:
        """Records that no resolver has answered, so that the question is not forwarded again for a while."""
        if self.has_stale(question, now):
            self._entries[question].recheck = now + RECHECK_S
        else:
            self._remove(question)
            self._add(question, _Entry(b"", now, now, now + FAILURE_S))

    def expire(self, now: float) -> None:
        """Makes every answer stale."""
        for entry in self._entries.values():
            entry.expires = min(entry.expires, now)
            entry.recheck = 0

    def _add(self, question: Question, entry: _Entry) -> None:
        self._entries[question] = entry
        self._size += _size(question, entry)
        while self._size > SIZE_MAX:
            self._remove(next(iter(self._entries)))

    def _remove(self, question: Question) -> None:
        if (entry := self._entries.pop(question, None)) is not None:
            self._size -= _size(question, entry)


def _size(question: Question, entry: _Entry) -> int:
    return _ENTRY_BYTES + len(entry.reply) + sum(_LABEL_BYTES + len(label) for label in question.name)


def _trimmed(answer: Answer) -> Answer:
    """Limits the TTLs, and leaves out the zone's name servers, which would only cause truncation."""
    authority = [record for record in answer.authority if record.rtype != QTYPE.NS]
    for record in (*answer.records, *authority, *answer.additional):
        record.ttl = min(record.ttl, TTL_MAX_S)
    for record in authority:
        if record.rtype == QTYPE.SOA:
            record.ttl = min(record.ttl, record.rdata.times[-1], NEGATIVE_TTL_MAX_S)
    return answer._replace(authority=authority)
