"""Sizes, malformed queries, TCP, and the limits that protect the agent."""

import asyncio
import socket
import struct
import subprocess
import sys

import dns.flags
import pytest

from orchestra_agent.network.dns.responder import REPLY_CACHE_BYTES
from orchestra_agent.network.dns.tcp import framed
from tests.integration.agents.network.dns.stage import SECOND, bound, query_for, short, staged
from tests.unit.agents.network.dns.samples import WEB, endpoint, slice_of

BIG = "down.shop.svc.k.test"
QUERY = query_for(WEB)
OPT = b"\0\0\x29\x10\0" + bytes(6)


def grow(stage, count):
    endpoints = (endpoint(f"10.244.{n >> 8}.{n & 255}", f"h{n}") for n in range(count))
    stage.catalog.set_slice(slice_of("down", *endpoints))


@pytest.mark.parametrize(("payload", "limit"), [(None, 512), (100, 512), (800, 800), (4096, 1232)])
@staged()
async def test_a_long_reply_is_truncated_and_complete_over_tcp(stage, payload, limit):
    grow(stage, 100)
    for _ in range(2):
        reply = await stage.ask(BIG, payload=payload)
        assert reply.flags & dns.flags.TC
        assert limit - 16 < len(reply.wire) <= limit
        assert reply.edns == (-1 if payload is None else 0)
        assert len(await stage.short(BIG, payload=payload, tcp=True)) == 100


@staged()
async def test_additional_records_that_do_not_fit_are_left_out(stage):
    grow(stage, 10)
    reply = await stage.ask(BIG, "SRV")
    assert (len(reply.answer), reply.additional, reply.flags & dns.flags.TC) == (10, [], 0)


@staged()
async def test_names_beyond_the_reach_of_a_pointer_are_written_out(stage):
    grow(stage, 400)
    stage.catalog.set_slice(slice_of("down", endpoint("fd44::9", "h9"), suffix="-v6"))
    reply = await stage.ask(BIG, "SRV", tcp=True)
    assert [str(each.name) for each in reply.additional].count(f"h9.{BIG}.") == 2


MALFORMED = {
    "cut": QUERY[:-1],
    "no question": QUERY[:4] + bytes(8),
    "two questions": QUERY[:5] + b"\2" + QUERY[6:] + QUERY[12:],
    "missing records": QUERY[:6] + b"\xff" * 6 + QUERY[12:],
    "pointer to itself": QUERY[:12] + b"\xc0\x0c\0\1\0\1",
    "circle of two pointers": QUERY[:12] + b"\2\xc0\x0c\xc0\x0d\0\1\0\1",
    "long label": QUERY[:12] + b"\x40" + b"a" * 64 + QUERY[12:],
    "long name": QUERY[:12] + b"\1a" * 120 + QUERY[12:],
    "two OPT": QUERY[:11] + b"\2" + QUERY[12:] + OPT * 2,
}


@pytest.mark.parametrize("case", MALFORMED)
@staged()
async def test_a_malformed_query_is_rejected(stage, case):
    reply = await stage.receive(stage.send(MALFORMED[case]))
    assert (reply.id, short(reply)) == (1, "FORMERR")


@staged()
async def test_what_is_no_query_gets_no_reply(stage):
    udp = stage.send(b"", b"a", QUERY[:11], (await stage.ask(WEB, id=1)).wire, query_for(WEB, 2))
    assert (await stage.receive(udp)).id == 2


@staged()
async def test_what_is_not_served(stage):
    assert await stage.short("k.test", "AXFR", tcp=True) == "REFUSED"
    assert await stage.short("version.bind", "TXT", rdclass="CH") == "REFUSED"
    assert await stage.short(WEB, use_edns=1) == "BADVERS"
    assert await stage.short(WEB, flags=2 << 11) == "NOTIMP"


@staged()
async def test_each_client_of_a_burst_gets_its_own_replies(stage):
    names = [WEB, "a.example.", "gone.k.test.", WEB, "plain.shop.svc.k.test."] * 8
    for _ in range(2):
        clients = [stage.send(query_for(name, id_), b"x") for id_, name in enumerate(names)]
        replies = [await stage.receive(udp) for udp in clients]
        assert [(each.id, str(each.question[0].name)) for each in replies] == list(enumerate(names))


@staged()
async def test_a_slow_query_holds_up_no_other_on_its_connection(stage):
    stage.first.falls_silent()
    reader, writer = await stage.connect()
    last = framed(query_for(WEB, 3))
    writer.write(framed(query_for("a.example", 1)) + framed(query_for(WEB, 2)) + last[:1])
    assert (await stage.receive(reader)).id == 2
    writer.write(last[1:])
    writer.write_eof()
    assert (await stage.receive(reader)).id == 3
    await stage.first.answer_next("A 192.0.2.9")
    assert short(await stage.receive(reader)) == ["192.0.2.9"]
    assert await reader.read() == b""


@staged()
async def test_a_long_pipeline_is_answered(stage):
    reader, writer = await stage.connect()
    writer.write(b"".join(framed(query_for(f"n{id_}.example", id_)) for id_ in range(300)))
    assert [short(await stage.receive(reader)) for _ in range(300)] == [["192.0.2.1"]] * 300


@staged(idle_s=0.01)
async def test_an_idle_connection_is_closed(stage):
    reader, _ = await stage.connect()
    assert await reader.read() == b""


@staged(idle_s=0.05)
async def test_a_client_that_does_not_read_is_disconnected(stage):
    grow(stage, 500)
    with socket.create_connection(stage.address) as tcp, pytest.raises(ConnectionError):
        await asyncio.to_thread(tcp.sendall, framed(query_for(BIG)) * 500_000)


@staged()
async def test_clients_that_reset_their_connections_do_no_harm(stage):
    for rounds in range(12):
        with socket.create_connection(stage.address) as tcp:
            tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            tcp.send(framed(QUERY) * 3 + framed(query_for(f"n{rounds}.example")))
            for _ in range(rounds):
                await asyncio.sleep(0)
    assert await stage.short("a.example", tcp=True) == ["192.0.2.1"]


@staged(connections_max=4)
async def test_one_client_cannot_take_all_connections(stage):
    (reader, writer), _, (refused, _) = [await stage.connect() for _ in range(3)]
    assert await refused.read() == b""
    assert await stage.short(WEB, tcp=True, source=SECOND) == ["10.96.0.10"]
    writer.write(framed(QUERY))
    assert short(await stage.receive(reader)) == ["10.96.0.10"]


@staged()
async def test_the_event_loop_goes_on_while_queries_wait(stage):
    udp = stage.send(*(query_for(f"n{n}.k.test") for n in range(150)))
    await stage.receive(udp)
    assert len(stage.server.replies.by_query) < 150
    for _ in range(149):
        await stage.receive(udp)


@staged()
async def test_kept_replies_are_bounded(stage):
    grow(stage, 70)
    for payload in range(2000, 2600):
        with stage.send(
            QUERY[:11] + b"\1" + query_for(BIG)[12:] + OPT[:3] + payload.to_bytes(2) + OPT[5:]
        ) as udp:
            assert len(await asyncio.get_running_loop().sock_recv(udp, 2000)) * 600 > REPLY_CACHE_BYTES
    assert sum(map(len, stage.server.replies.by_query.values())) < REPLY_CACHE_BYTES


@staged()
async def test_serving_again_on_other_sockets(stage):
    stage.first.falls_silent()
    reader, writer = await stage.connect()
    writer.write(framed(query_for("a.example")))
    await stage.first.heard.get()
    assert await stage.short(WEB) == ["10.96.0.10"]
    await stage.stop()
    assert await reader.read() == b""
    stage.catalog.remove_service("shop", "web")
    ((udp, tcp),) = bound("::1")
    await stage.serve(udp, tcp)
    assert [await stage.short(WEB, tcp=each) for each in (False, False, True)] == ["NXDOMAIN"] * 3
    await stage.stop()
    assert (udp.fileno(), tcp.fileno()) == (-1, -1)


def test_the_library_is_not_loaded_before_a_query():
    script = "import sys, orchestra_agent.network.dns.server; sys.exit('dns' in sys.modules)"
    subprocess.run([sys.executable, "-c", script], check=True)
