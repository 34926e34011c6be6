"""Fuzz targets for what the DNS server reads from clients and from resolvers. dnspython checks its replies."""

from contextlib import suppress
from ipaddress import ip_address

import dns.message

from orchestra_agent.network.dns import messages
from orchestra_agent.network.dns.cache import AnswerCache
from orchestra_agent.network.dns.exchange import decode_reply_to
from orchestra_agent.network.dns.zone import Zone
from tests.unit.agents.network.dns.samples import NETWORK, OWN, WEB, reply_with, shop

ZONE = Zone(shop(), NETWORK, OWN)
ASKED = dns.message.make_query("a.example", "A", id=1, use_edns=0)
ASKED_BYTES = ASKED.to_wire()


def dns_queries(data):
    """Each query gets a well-formed reply."""
    if not messages.is_query(data):
        return
    try:
        query = messages.decode(data)
    except messages.MalformedMessage:
        reply = messages.encode_rejection(data)
    else:
        answer, _ = ZONE.answer(query.question.name, query.question.type, 40)
        reply = messages.encode_reply(query, answer or messages.SERVFAIL, 512)
        dns.message.from_wire(messages.encode_query(query.question, 1, edns=True))
    assert len(reply) <= 512
    assert reply[:2] == data[:2]
    # dnspython has other rules for other opcodes.
    dns.message.from_wire(reply[:2] + b"\x80" + reply[3:])


def _records(data):
    return [(each.name, *each) for each in dns.message.from_wire(data, one_rr_per_rrset=True).answer]


def dns_replies(data):
    """The records of a well-formed reply reach the client as they were."""
    query, cache, reply = messages.decode(ASKED_BYTES), AnswerCache(), None
    with suppress(messages.MalformedMessage):
        reply = decode_reply_to(query.question, ASKED_BYTES, data)
    if reply is None or reply.truncated:
        return
    answer = cache.put(query.question, data, reply.answer, 0)
    messages.encode_reply(query, cache.stale_or_servfail(query.question, 5000), 512)
    passed = messages.encode_reply(query, cache.get(query.question, 0) or answer, messages.TCP_BYTES)
    records = messages.decode(passed).answer.records
    assert [(each.name, each.data) for each in records] == [
        (each.name, each.data) for each in reply.answer.records
    ]
    if data in REPLIES:
        assert _records(passed) == _records(data)


QUERIES = [
    dns.message.make_query(name, type_, id=1, use_edns=edns).to_wire()
    for name, type_ in (
        (WEB, "A"),
        ("_sql._tcp.db.shop.svc.k.test", "SRV"),
        ("1-2-3-4.a.pod.k.test", "ANY"),
        ("10.0.96.10.in-addr.arpa", "PTR"),
        (ip_address("fd96::a").reverse_pointer, "PTR"),
    )
    for edns in (-1, 0)
]
REPLIES = [
    reply_with(ASKED, "CNAME b.a.example.", "A 192.0.2.1", "MX 1 c.b.a.example.", 'TXT "a"'),
    reply_with(ASKED, "SRV 1 2 3 a.example.", "NS b.example.", "PTR b.example.", "RP a.example. b.example."),
    reply_with(ASKED, "SOA ns.example. root.example. 1 2 3 4 5", code="NXDOMAIN"),
]
