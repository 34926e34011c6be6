"""Names outside the cluster: resolvers, the cache, and stale answers."""

import itertools

import dns.flags
import dns.message
import pytest

from orchestra_agent.features.vpn.route_names import leads_to_proxy
from orchestra_agent.network.dns.cache import CACHE_BYTES_MAX, AnswerCache
from orchestra_agent.network.dns.messages import DnsQuestion, decode
from orchestra_agent.network.dns.proxy_link import RouteName
from tests.integration.agents.network.dns.stage import FIRST, SECOND, bound, query_for, short, staged
from tests.unit.agents.network.dns.samples import OWN, WEB, reply_with
from tests.waiting import until

NAME = "a.example"
ONE, TWO = ["192.0.2.1"], ["192.0.2.2"]
SOA = "SOA ns.example. root.example. 1 2 3 4 20"


async def later(stage, seconds):
    """The answer for NAME after this time, its TTLs, and how often the first resolver has been asked."""
    stage.now += seconds
    reply = await stage.ask(NAME)
    return short(reply), [each.ttl for each in reply.answer + reply.authority], stage.first.heard.qsize()


@pytest.mark.parametrize(
    "record",
    [
        "MX 10 mail.a.example.",
        'TXT "a" ""',
        r'CAA 0 issue "\255"',
        'HTTPS 1 . alpn="h2"',
        r"TYPE999 \# 2 c00c",
        "SRV 1 2 3 a.example.",
    ],
)
@staged()
async def test_records_pass_unchanged(stage, record):
    stage.first.says(record)
    type_, data = record.split(" ", 1)
    for tcp in (False, False, True):
        assert await stage.short(NAME, type_, tcp=tcp) == [data]
    assert stage.first.heard.qsize() == 1


@pytest.mark.parametrize(("usual", "expected"), [("192.168.1.5", "10.94.0.1"), ("192.0.2.1", "192.0.2.1")])
@staged()
async def test_only_a_vpn_client_gets_the_proxys_address_for_a_route(stage, usual, expected):
    laptop = "127.0.9.7"
    route = RouteName((bytes([10, 94, 0, 1]),), is_private=True)

    async def addresses_of(name, client, ask):
        return (
            route.addresses if await leads_to_proxy(name, route, stage.catalog.exposure.clients, ask) else ()
        )

    stage.server.set_route_clients(frozenset([laptop]), addresses_of)
    stage.first.says(f"A {usual}")
    # All clients share the cache of replies, which the second round would fill.
    for _ in range(3):
        assert await stage.short("shop.example.org") == [usual]
        assert await stage.short("shop.example.org", source=laptop) == [expected]


@staged()
async def test_the_target_of_an_external_name_is_resolved(stage):
    reply = await stage.ask("outside.shop.svc.k.test")
    assert list(map(str, reply.answer)) == [
        "outside.shop.svc.k.test. 5 IN CNAME a.example.",
        "a.example. 60 IN A 192.0.2.1",
    ]


@staged()
async def test_reverse_names_outside_the_cluster_are_forwarded(stage):
    stage.first.says("PTR a.example.")
    assert await stage.short("1.2.0.192.in-addr.arpa", "PTR") == ["a.example."]


@staged()
async def test_a_client_that_validates_gets_an_answer_of_its_own(stage):
    await stage.ask(NAME)
    await stage.first.heard.get()
    await stage.ask(NAME, want_dnssec=True, flags=dns.flags.CD)
    query, _ = stage.first.heard.get_nowait()
    assert (query.ednsflags, query.flags) == (dns.flags.DO, dns.flags.RD | dns.flags.CD)


@staged(reuse_s=0)
async def test_ttls_count_down(stage):
    assert await later(stage, 0) == (ONE, [60], 1)
    assert await later(stage, 20) == (ONE, [40], 1)
    assert await later(stage, 39) == (ONE, [1], 1)
    stage.first.says("A 192.0.2.2", ttl=10**6)
    assert await later(stage, 1) == (TWO, [3600], 2)


@pytest.mark.parametrize(("code", "wanted"), [("NXDOMAIN", "NXDOMAIN"), ("NOERROR", [])])
@staged(reuse_s=0)
async def test_a_negative_answer_lasts_as_long_as_its_soa_says(stage, code, wanted):
    stage.first.says(SOA, code=code)
    assert await later(stage, 0) == (wanted, [20], 1)
    assert await later(stage, 19) == (wanted, [1], 1)
    stage.first.says(code=code)
    assert await later(stage, 1) == (wanted, [], 2)
    assert await later(stage, 0) == (wanted, [], 3)


@staged(reuse_s=0)
async def test_stale_answers_while_the_resolver_fails(stage):
    await stage.ask(NAME)
    stage.first.says(code="SERVFAIL")
    assert await later(stage, 60) == (ONE, [30], 2)
    assert await later(stage, 29) == (ONE, [30], 2)
    assert await later(stage, 1) == (ONE, [30], 3)
    assert await later(stage, 86_400) == ("SERVFAIL", [], 4)
    assert await later(stage, 0) == ("SERVFAIL", [], 4)
    stage.first.says("A 192.0.2.2", ttl=0)
    assert await later(stage, 1) == (TWO, [0], 5)
    stage.first.says(code="SERVFAIL")
    assert await later(stage, 0) == ("SERVFAIL", [], 6)


@staged(reuse_s=0, stale_after_s=0.01)
async def test_a_slow_resolver_refreshes_the_answer_after_the_client_has_had_a_stale_one(stage):
    await stage.ask(NAME)
    await stage.first.heard.get()
    stage.first.falls_silent()
    assert (await later(stage, 60))[:2] == (ONE, [30])
    await stage.first.answer_next("A 192.0.2.2")
    found = await until(lambda: later(stage, 0), lambda found: found[0] != ONE)
    assert found == (TWO, [60], 0)


@pytest.mark.parametrize("server", [FIRST, OWN, "no-address"])
@staged()
async def test_without_a_resolver_the_failure_waits_for_no_timer(stage, server):
    stage.first.transport.abort()
    stage.use(server)
    assert await stage.short(NAME) == "SERVFAIL"


@staged(lookup_s=0.1, silent_wait_s=0)
async def test_clients_do_not_wait_for_silent_resolvers(stage, caplog):
    stage.first.falls_silent()
    names = (f"n{number}.example" for number in itertools.count())

    async def log_after_a_failure():
        assert await stage.short(next(names)) == "SERVFAIL"
        return caplog.text

    await until(log_after_a_failure, lambda text: "do not reply" in text)
    # This client has its failure before the reply is there.
    stage.first.says("A 192.0.2.1")
    assert await stage.short(NAME) == "SERVFAIL"
    await until(lambda: stage.short(next(names)), lambda answer: answer == ONE)


@pytest.mark.parametrize(
    "reply",
    [
        lambda query: [reply_with(query, code="REFUSED")],
        lambda query: [reply_with(query, "A 192.0.2.1")[:-20]],
        lambda query: [b"noise"] * 16,
    ],
)
@staged()
async def test_the_next_resolver_is_asked_when_one_fails(stage, reply):
    stage.use(FIRST, SECOND)
    stage.first.reply = reply
    assert await stage.short(NAME) == TWO


@staged(retry_s=0.02)
async def test_a_silent_resolver_is_asked_last_for_a_while(stage):
    stage.use(FIRST, SECOND)
    stage.first.falls_silent()
    assert await stage.short(NAME) == TWO
    stage.first.says("A 192.0.2.1")
    assert await stage.short("b.example") == TWO
    stage.now += 30
    assert await stage.short("c.example") == ONE


@staged(retry_s=0.01)
async def test_a_lost_datagram_is_sent_again(stage):
    stage.first.falls_silent()
    udp = stage.send(query_for(NAME))
    await stage.first.heard.get()
    await stage.first.answer_next("A 192.0.2.1")
    assert short(await stage.receive(udp)) == ONE


@staged(reuse_s=0)
async def test_resolv_conf_is_followed(stage):
    assert await stage.short(NAME) == ONE
    stage.use(SECOND)
    assert await stage.short(NAME) == TWO
    stage.resolv_conf.unlink()
    assert await stage.short("b.example") == TWO


@staged()
async def test_ids_and_ports_vary(stage):
    for number in range(20):
        await stage.ask(f"n{number}.example", id=1)
    heard = [stage.first.heard.get_nowait() for _ in range(20)]
    assert len({query.id for query, _ in heard}) > 10
    assert len({sender for _, sender in heard}) > 10


@staged()
async def test_replies_to_other_queries_are_ignored(stage):
    def replies(query):
        others = [(NAME, "A", query.id ^ 1), ("b.example", "A", query.id), (NAME, "MX", query.id)]
        for name, type_, id_ in others:
            yield reply_with(dns.message.make_query(name, type_, id=id_), "A 192.0.2.66")
        yield query.to_wire()
        yield reply_with(query, "A 192.0.2.1")

    stage.first.reply = replies
    assert await stage.short(NAME) == ONE


@staged()
async def test_a_truncated_reply_is_fetched_over_tcp(stage):
    def whole(query):
        return reply_with(query, *(f"A 192.0.2.{n}" for n in range(100)))

    stage.first.reply = lambda query: [whole(query)[:2] + b"\x83" + whole(query)[3:512]]
    assert await stage.short("b.example") == "SERVFAIL"
    stage.first.reply_by_tcp = whole
    assert (await stage.ask(NAME)).flags & dns.flags.TC
    assert len(await stage.short(NAME, tcp=True)) == 100


@staged()
async def test_a_resolver_without_edns(stage):
    stage.first.reply = lambda query: [
        reply_with(query, "A 192.0.2.1") if query.edns < 0 else query.to_wire()[:2] + b"\x80\1" + bytes(8)
    ]
    assert await stage.short(NAME) == ONE


@staged(waiting_max=4)
async def test_equal_questions_share_a_lookup_and_each_client_has_a_limit(stage):
    stage.first.falls_silent()
    udp = stage.send(*(query_for(NAME, id_) for id_ in (1, 2, 3)))
    refused = await stage.receive(udp)
    assert (refused.id, short(refused)) == (3, "SERVFAIL")
    other = stage.send(query_for(NAME), source=SECOND)
    assert await stage.short(WEB) == ["10.96.0.10"]
    await stage.first.answer_next("A 192.0.2.1")
    assert [short(await stage.receive(each)) for each in (udp, udp, other)] == [ONE] * 3
    assert stage.first.heard.empty()
    stage.first.says("A 192.0.2.2")
    assert await stage.short("b.example") == TWO


def test_the_cache_drops_what_was_not_used_for_longest():
    reply = reply_with(dns.message.make_query(NAME, "TXT"), "TXT " + " ".join(["a" * 250] * 40))
    cache, questions = (
        AnswerCache(),
        [DnsQuestion((b"%d" % n,), 16) for n in range(CACHE_BYTES_MAX // len(reply) + 2)],
    )
    for question in questions:
        cache.put(question, reply, decode(reply).answer, 0)
        assert cache.get(questions[0], 0)
    assert cache.get(questions[1], 0) is None
    assert cache.get(questions[-1], 0)


@staged()
async def test_the_servers_own_address_is_not_asked_at_any_port(stage):
    await stage.stop()
    await stage.serve(*bound(FIRST)[0])
    stage.use(FIRST, SECOND)
    assert await stage.short(NAME) == TWO


@staged()
async def test_a_full_name_of_the_cluster_with_a_search_domain_is_not_forwarded(stage):
    stage.resolv_conf.write_text(f"nameserver {FIRST}\nsearch lan Home.Arpa.\n")
    for name in (f"{WEB}lan", f"{WEB}home.arpa", "10-244-0-2.shop.pod.k.test.lan"):
        assert await stage.short(name) == "NXDOMAIN"
    assert stage.first.heard.empty()
    assert await stage.short(f"{WEB}elsewhere") == ONE


@staged()
async def test_a_failure_does_not_end_a_search_for_a_name_that_is_known(stage):
    stage.resolv_conf.write_text(f"nameserver {FIRST}\nsearch lan\n")
    assert await stage.short(NAME) == ONE
    stage.now += 3600
    stage.first.says(code="SERVFAIL")
    for tcp in (False, True):
        assert await stage.short(f"{NAME}.lan", tcp=tcp) == "NXDOMAIN"
        assert await stage.short(f"{WEB}domain.of.a.pod", tcp=tcp) == "NXDOMAIN"
        assert await stage.short("printer.lan", tcp=tcp) == "SERVFAIL"
    assert await stage.short(NAME) == ONE
