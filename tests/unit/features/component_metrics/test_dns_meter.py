"""The DNS server's metrics, which are read from encoded messages."""

import dns.message
import dns.rcode

from orchestra.aio.prometheus import Metrics
from orchestra_agent.features.component_metrics.dns_meter import DnsMeter
from tests.scrapes import Scrape


def scrape(meter: DnsMeter, *cached: bytes) -> Scrape:
    metrics = Metrics()
    meter.add_to(metrics, cached)
    return Scrape(metrics.text())


def test_types_codes_and_flags() -> None:
    meter = DnsMeter()
    for kind, options in (("AAAA", {"want_dnssec": True}), ("SRV", {"use_edns": 0}), ("CAA", {})):
        query = dns.message.make_query("a.example", kind, **options)
        reply = dns.message.make_response(query)
        reply.set_rcode(dns.rcode.NXDOMAIN)
        meter.observe(query.to_wire(), reply.to_wire(), kind == "SRV", kind == "CAA", 0.001)
    found = scrape(meter, reply.to_wire()[2:])
    assert found.values_of("coredns_dns_requests_total", "type") == {"AAAA", "SRV", "other"}
    assert found.total("coredns_dns_requests_total", proto="tcp", type="SRV") == 1
    assert found.total("coredns_dns_do_requests_total") == 1
    assert found.total("coredns_dns_responses_total", rcode="NXDOMAIN") == 3
    assert found.total("coredns_cache_hits_total", type="denial") == 1
    assert found.total("coredns_cache_misses_total") == 2
    assert found.total("coredns_cache_entries", type="denial") == 1


def test_a_cut_query_is_counted() -> None:
    meter = DnsMeter()
    whole = dns.message.make_query("a.example", "A", want_dnssec=True).to_wire()
    for length in range(12, len(whole)):
        meter.observe(whole[:length], b"\0\0\x80\x01" + bytes(8), False, False, 0)
    assert scrape(meter).total("coredns_dns_responses_total", rcode="FORMERR") == len(whole) - 12
