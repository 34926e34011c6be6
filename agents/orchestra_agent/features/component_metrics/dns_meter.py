"""Measures the node's DNS server, under the metric names of CoreDNS.

`observe` runs for every query, so it reads the few fields that it needs from the encoded messages, and does
not parse them. The *cache* is the server's cache of encoded replies.

Source: CoreDNS' documentation of its plugins prometheus and cache; RFC 1035, section 4.1; RFC 6891.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra.base.histogram import Histogram, Histograms, exponential_bounds

_HEADER_BYTES: Final = 12
_SERVER: Final = "dns://:53"
# CoreDNS' usual configuration has one server block, for the root zone.
_ZONE: Final = "."
# CoreDNS' bounds begin at 0.25 ms. A cached reply takes far less, so there are four more below that.
_DURATION_BOUNDS_SECONDS: Final = exponential_bounds(0.00025 / 16, 2, 20)
_SIZE_BOUNDS: Final = (0, 100, 200, 300, 400, 511, 1023, 2047, 4095, 8291, 16000, 32000, 48000, 64000)
# By the two bytes of a question's type. Any other type is counted as "other".
_TYPES: Final = {
    number.to_bytes(2): name
    for number, name in {
        1: "A", 2: "NS", 5: "CNAME", 6: "SOA", 12: "PTR", 15: "MX", 16: "TXT", 28: "AAAA", 33: "SRV",
        65: "HTTPS", 255: "ANY",
    }.items()
}  # fmt: skip
_CODES: Final = ("NOERROR", "FORMERR", "SERVFAIL", "NXDOMAIN", "NOTIMP", "REFUSED")
# The start of an EDNS record: the root name, and the type OPT.
_OPT_RECORD: Final = b"\0\0\x29"


def _cache_type(reply_without_id: bytes) -> str:
    """Returns CoreDNS' name for the kind of a cached reply, which depends on whether it has an answer."""
    return "denial" if reply_without_id[4:6] == b"\0\0" else "success"


class DnsMeter:
    """The counters of the queries since this object was created."""

    def __init__(self) -> None:
        # By the protocol and the question's type.
        self._requests: Counter[tuple[str, str]] = Counter()
        # The queries that have the flag "DNSSEC OK".
        self._dnssec_requests = 0
        # By the response code.
        self._responses: Counter[int] = Counter()
        self._cache_hits = {"success": 0, "denial": 0}
        self._cache_misses = 0
        self._durations = Histogram(_DURATION_BOUNDS_SECONDS)
        # By the protocol.
        self._request_sizes: Histograms[str] = Histograms(_SIZE_BOUNDS)
        self._response_sizes: Histograms[str] = Histograms(_SIZE_BOUNDS)

    def observe(self, query: bytes, reply: bytes, is_tcp: bool, is_cached: bool, seconds: float) -> None:
        """Counts a query that has got a reply. The query may be malformed."""
        protocol = "tcp" if is_tcp else "udp"
        # A zero byte ends the question's name. Its type and its class follow, and then any EDNS record.
        name_end = query.find(0, _HEADER_BYTES) + 1
        question_type = _TYPES.get(query[name_end : name_end + 2], "other") if name_end else "other"
        self._requests[protocol, question_type] += 1
        record = query[name_end + 4 : name_end + 12]
        # The flag is the highest bit of the record's eighth byte.
        if len(record) == 8 and record.startswith(_OPT_RECORD) and record[7] & 0x80:
            self._dnssec_requests += 1
        self._responses[reply[3] & 0x0F] += 1
        if is_cached:
            self._cache_hits[_cache_type(reply[2:8])] += 1
        else:
            self._cache_misses += 1
        self._durations.observe(seconds)
        self._request_sizes[protocol].observe(len(query))
        self._response_sizes[protocol].observe(len(reply))

    def add_to(self, metrics: Metrics, cached_replies: Iterable[bytes]) -> None:
        """Adds the counters to a scrape. `cached_replies` are the cache's entries, which lack their ids."""
        labels = {"server": _SERVER, "zone": _ZONE}
        for (protocol, question_type), count in self._requests.items():
            metrics.counter(
                "coredns_dns_requests_total", "DNS queries that were answered.", count,
                **labels, proto=protocol, type=question_type,
            )  # fmt: skip
        metrics.counter(
            "coredns_dns_do_requests_total",
            "Queries with the flag DNSSEC OK.",
            self._dnssec_requests,
            **labels,
        )
        for code, count in self._responses.items():
            name = _CODES[code] if code < len(_CODES) else str(code)
            metrics.counter("coredns_dns_responses_total", "Replies, by code.", count, **labels, rcode=name)
        metrics.histogram(
            "coredns_dns_request_duration_seconds", "Time from reading a query until its reply is ready.",
            self._durations.bounds, self._durations.counts, self._durations.total, **labels,
        )  # fmt: skip
        for protocol, sizes in self._request_sizes.items():
            metrics.histogram(
                "coredns_dns_request_size_bytes", "The size of queries.",
                sizes.bounds, sizes.counts, sizes.total, **labels, proto=protocol,
            )  # fmt: skip
        for protocol, sizes in self._response_sizes.items():
            metrics.histogram(
                "coredns_dns_response_size_bytes", "The size of replies.",
                sizes.bounds, sizes.counts, sizes.total, **labels, proto=protocol,
            )  # fmt: skip
        self._add_cache(metrics, Counter(map(_cache_type, cached_replies)))

    def _add_cache(self, metrics: Metrics, entries: Counter[str]) -> None:
        labels = {"server": _SERVER, "zones": _ZONE}
        for kind, hits in self._cache_hits.items():
            metrics.gauge("coredns_cache_entries", "Cached replies.", entries[kind], **labels, type=kind)
            metrics.counter("coredns_cache_hits_total", "Replies from the cache.", hits, **labels, type=kind)
        metrics.counter(
            "coredns_cache_misses_total", "Replies that were built.", self._cache_misses, **labels
        )
