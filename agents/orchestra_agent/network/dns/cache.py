"""The cluster DNS server's cache of replies from upstream resolvers.

An expired reply stays in the cache as a *stale* answer, which clients get while no resolver answers. Failed
lookups are cached briefly too. `now` is always the current time, in seconds since the machine booted.

Source: RFC 2308 for negative answers, RFC 8767 for stale ones, RFC 9520 for failures.
"""

from collections import OrderedDict
from dataclasses import dataclass
from typing import Final

from dns.rcode import Rcode
from dns.rdatatype import RdataType
from dns.rdtypes.ANY.SOA import SOA

from orchestra_agent.network.dns.messages import SERVFAIL, DnsAnswer, DnsQuestion, Record, decode

CACHE_BYTES_MAX: Final = 768 << 10
TTL_MAX_S = 3600
NEGATIVE_TTL_MAX_S = 30
# The TTL that a stale answer is sent with, and how long after its expiry an answer may still be sent.
STALE_TTL_S = 30
STALE_MAX_S = 86_400
# How long a question is not forwarded again after its lookup has failed.
RETRY_DELAY_WITH_STALE_S = 30
RETRY_DELAY_WITHOUT_STALE_S = 1
# Python's approximate memory overhead for a cache entry, and for each DNS label.
_ENTRY_BYTES = 400
_LABEL_BYTES = 48


@dataclass(slots=True)
class _Entry:
    # The reply in wire format, which takes far less memory than decoded records. It is b"" in an entry that
    # only records a failed lookup.
    reply: bytes
    received_at: float
    expires_at: float
    # After a failed lookup, the question is not forwarded again before this time.
    retry_at: float = 0


class AnswerCache:
    """The cached replies, by question. Above CACHE_BYTES_MAX it evicts the least recently used replies."""

    def __init__(self) -> None:
        # Ordered from the least to the most recently used.
        self._entries: OrderedDict[DnsQuestion, _Entry] = OrderedDict()
        # The sum of `_entry_bytes` over all entries.
        self._size_bytes = 0

    def get(self, question: DnsQuestion, now: float) -> DnsAnswer | None:
        """Returns the cached answer with its remaining TTLs, or None if the caller must ask a resolver."""
        entry = self._entries.get(question)
        if entry is None:
            return None
        self._entries.move_to_end(question)
        if now >= entry.expires_at:
            return self.stale_or_servfail(question, now) if now < entry.retry_at else None
        age = now - entry.received_at
        return _normalized(decode(entry.reply).answer).with_ttls(lambda record: max(int(record.ttl - age), 0))

    def has_usable(self, question: DnsQuestion, now: float) -> bool:
        """Returns whether a reply is cached that is still valid, or expired less than STALE_MAX_S ago."""
        entry = self._entries.get(question)
        return entry is not None and bool(entry.reply) and now < entry.expires_at + STALE_MAX_S

    def stale_or_servfail(self, question: DnsQuestion, now: float) -> DnsAnswer:
        """Returns the answer for when no resolver answers: the stale answer, or else SERVFAIL."""
        if not self.has_usable(question, now):
            return SERVFAIL
        return _normalized(decode(self._entries[question].reply).answer).with_ttls(lambda _: STALE_TTL_S)

    def put(self, question: DnsQuestion, reply: bytes, answer: DnsAnswer, now: float) -> DnsAnswer:
        """Caches a reply with NOERROR or NXDOMAIN, and returns the answer to give to clients.

        `answer` is the decoded content of `reply`.
        """
        answer = _normalized(answer)
        self._remove(question)
        ttl = min((record.ttl for record in (*answer.records, *answer.authority)), default=0)
        is_positive = answer.code == Rcode.NOERROR and answer.records
        # A negative answer may be cached only if it has an SOA record, which gives its TTL.
        if ttl and (is_positive or any(record.type == RdataType.SOA for record in answer.authority)):
            self._add(question, _Entry(reply, now, now + ttl))
        return answer

    def record_failure(self, question: DnsQuestion, now: float) -> None:
        """Records that no resolver has answered, so that the question is not forwarded again for a while."""
        if self.has_usable(question, now):
            self._entries[question].retry_at = now + RETRY_DELAY_WITH_STALE_S
        else:
            self._remove(question)
            self._add(question, _Entry(b"", now, now, now + RETRY_DELAY_WITHOUT_STALE_S))

    def expire_all(self, now: float) -> None:
        """Marks every answer as expired. It is called when the list of upstream resolvers has changed."""
        for entry in self._entries.values():
            entry.expires_at = min(entry.expires_at, now)
            entry.retry_at = 0

    def _add(self, question: DnsQuestion, entry: _Entry) -> None:
        self._entries[question] = entry
        self._size_bytes += _entry_bytes(question, entry)
        while self._size_bytes > CACHE_BYTES_MAX:
            self._remove(next(iter(self._entries)))

    def _remove(self, question: DnsQuestion) -> None:
        if (entry := self._entries.pop(question, None)) is not None:
            self._size_bytes -= _entry_bytes(question, entry)


def _entry_bytes(question: DnsQuestion, entry: _Entry) -> int:
    return _ENTRY_BYTES + len(entry.reply) + sum(_LABEL_BYTES + len(label) for label in question.name)


def _normalized(answer: DnsAnswer) -> DnsAnswer:
    """Caps the TTLs, and removes the authority's NS records, which might make a reply too long for UDP."""
    authority = [_with_negative_ttl(record) for record in answer.authority if record.type != RdataType.NS]
    return answer._replace(authority=authority).with_ttls(lambda record: min(record.ttl, TTL_MAX_S))


def _with_negative_ttl(record: Record) -> Record:
    if not isinstance(record.data, SOA):
        return record
    return record._replace(ttl=min(record.ttl, record.data.minimum, NEGATIVE_TTL_MAX_S))
