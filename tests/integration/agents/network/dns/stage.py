"""A DNS server on loopback, resolvers for it to ask, and dnspython as its client."""

import asyncio
import errno
import functools
import inspect
import socket
import tempfile
from contextlib import AsyncExitStack, ExitStack, closing
from pathlib import Path

import dns.message
import dns.rcode
import dns.rrset
import uvloop

from orchestra_agent.network.dns.server import DnsServer
from orchestra_agent.network.dns.settings import DnsServerSettings
from orchestra_agent.network.dns.tcp import framed, read_framed
from tests.unit.agents.network.dns.samples import NETWORK, OWN, reply_with, shop

FIRST, SECOND = "127.0.9.2", "127.0.9.3"
# No timer fires unless a test shortens it.
PATIENT = dict.fromkeys(("retry_s", "lookup_s", "stale_after_s", "silent_wait_s", "reuse_s", "idle_s"), 3600)


def short(reply):
    """The data of the records, or the code of an error."""
    if reply.rcode():
        return dns.rcode.to_text(reply.rcode())
    return sorted(str(record) for records in reply.answer for record in records)


def bound(*hosts):
    """A UDP and a TCP socket for each host, all at one port."""
    while True:
        with ExitStack() as stack:
            pairs, port = [], 0
            try:
                for host in hosts:
                    family = socket.AF_INET6 if ":" in host else socket.AF_INET
                    tcp = stack.enter_context(socket.create_server((host, port), family=family))
                    port = tcp.getsockname()[1]
                    udp = stack.enter_context(socket.socket(family, socket.SOCK_DGRAM))
                    udp.bind((host, port))
                    pairs.append((udp, tcp))
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            else:
                stack.pop_all()
                return pairs


class Upstream(asyncio.DatagramProtocol):
    """A resolver. reply: the datagrams for a query. heard: (query, sender)."""

    def __init__(self, address):
        self.heard = asyncio.Queue()
        self.says(f"A {address}")
        self.reply_by_tcp = lambda query: b""

    def says(self, *records, **how):
        self.reply = lambda query: [reply_with(query, *records, **how)]

    def falls_silent(self):
        self.reply = lambda query: []

    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, sender):
        query = dns.message.from_wire(data)
        self.heard.put_nowait((query, sender))
        for each in self.reply(query):
            self.transport.sendto(each, sender)

    async def answer_next(self, record):
        query, sender = await self.heard.get()
        self.transport.sendto(reply_with(query, record), sender)

    async def converse(self, reader, writer):
        with closing(writer):
            writer.write(framed(self.reply_by_tcp(dns.message.from_wire(await read_framed(reader)))))


class Stage(AsyncExitStack):
    """now: the server's clock. first, second: resolvers, of which resolv.conf names the first."""

    async def start(self, settings):
        self.now, self.catalog = 1000.0, shop()
        self.first, self.second = Upstream("192.0.2.1"), Upstream("192.0.2.2")
        own, *others = bound(OWN, FIRST, SECOND)
        for upstream, (udp, tcp) in zip((self.first, self.second), others, strict=True):
            transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
                lambda made=upstream: made, sock=udp
            )
            self.callback(transport.close)
            self.callback((await asyncio.start_server(upstream.converse, sock=tcp)).close)
        self.resolv_conf = Path(self.enter_context(tempfile.TemporaryDirectory()), "resolv.conf")
        self.use(FIRST)
        chosen = DnsServerSettings(lambda: self.now, own[0].getsockname()[1], **PATIENT | settings)
        self.docker_pods = {}
        self.server = DnsServer(self.catalog, NETWORK, self.resolv_conf, chosen, self.docker_pods)
        await self.serve(*own)
        self.push_async_callback(self.stop)

    async def serve(self, udp, tcp):
        self.family, self.address = udp.family, udp.getsockname()[:2]
        self._serving = asyncio.create_task(self.server.serve(udp, tcp))
        await asyncio.sleep(0)

    async def stop(self):
        self._serving.cancel()
        await asyncio.wait([self._serving])
        assert self._serving.cancelled(), self._serving.exception()

    def use(self, *servers):
        self.resolv_conf.write_text("".join(f"nameserver {each}\n" for each in servers))

    def send(self, *datagrams, source=None):
        udp = self.enter_context(socket.socket(self.family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))
        udp.bind((source or self.address[0], 0))
        udp.connect(self.address)
        for each in datagrams:
            udp.send(each)
        return udp

    async def receive(self, where):
        if isinstance(where, socket.socket):
            data = await asyncio.get_running_loop().sock_recv(where, 65535)
        else:
            data = await read_framed(where)
        return dns.message.from_wire(data, one_rr_per_rrset=True)

    async def connect(self, source=None):
        reader, writer = await asyncio.open_connection(
            *self.address, local_addr=(source or self.address[0], 0)
        )
        self.callback(writer.transport.abort)
        return reader, writer

    async def ask(self, name, type_="A", *, tcp=False, source=None, **how):
        query = dns.message.make_query(name, type_, **how)
        if tcp:
            reader, writer = await self.connect(source)
            with closing(writer):
                writer.write(framed(query.to_wire()))
                reply = await self.receive(reader)
        else:
            with self.send(query.to_wire(), source=source) as udp:
                reply = await self.receive(udp)
        assert query.is_response(reply)
        return reply

    async def short(self, *question, **how):
        return short(await self.ask(*question, **how))


def query_for(name, id_=1):
    return dns.message.make_query(name, "A", id=id_).to_wire()


def staged(**settings):
    """Runs a test on uvloop, as an agent runs, with a Stage as its first argument."""

    def decorate(test):
        async def run(arguments):
            errors = []
            asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
            try:
                async with Stage() as stage, asyncio.timeout(120):
                    await stage.start(settings)
                    await test(stage, **arguments)
            finally:
                assert not errors

        @functools.wraps(test)
        def wrapper(**arguments):
            uvloop.run(run(arguments))

        wrapper.__signature__ = inspect.signature(functools.partial(test, None))
        return wrapper

    return decorate
